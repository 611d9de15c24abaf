//! The names under which the journal has the progress of a mirror or source.

use std::collections::BTreeMap;

use super::names::short_hash;
use super::{Source, StreamConfig};

/// Returns the *key* of a source: its name with its filters and destinations.
///
/// The key equals that of nats-server, so an imported stream goes on where it was.
pub(crate) fn source_key(source: &Source) -> String {
    let mut key = source.name.clone();
    if let Some(external) = &source.external {
        key.push(':');
        key.push_str(&short_hash(&external.api));
    }
    if let Some([name, _]) = source.named_consumer() {
        key.push_str(":C=");
        key.push_str(&short_hash(name));
    }
    format!(
        "{key} {}",
        source.identity().splitn(3, ' ').last().unwrap_or_default()
    )
}

/// Returns what the key in the header of a copy can mean. Its last word can be a subject that
/// closes the braces which a destination has left open.
pub(crate) fn readings(key: &str) -> impl Iterator<Item = &str> {
    std::iter::once(key).chain(key.rsplit_once(' ').map(|it| it.0))
}

/// The keys of the sources with a blank in a destination. A nats-server stores only the part before
/// that blank, which several sources can share.
pub(crate) struct CutKeys(BTreeMap<String, Vec<String>>);

impl CutKeys {
    pub(crate) fn new(config: &StreamConfig) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for key in config.sources.iter().map(source_key) {
            if let Some((end, _)) = key.match_indices(' ').nth(2) {
                all.entry(key[..end].to_owned()).or_default().push(key);
            }
        }
        Self(all)
    }

    /// Returns the keys that a cut one can stand for.
    pub(crate) fn whole(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Moves values to their only whole keys. One that is there already is newer, and stays.
    pub(crate) fn complete<T>(&self, values: &mut BTreeMap<String, T>) {
        for (cut, whole) in &self.0 {
            if let (Some(value), [whole]) = (values.remove(cut), &whole[..]) {
                values.entry(whole.clone()).or_insert(value);
            }
        }
    }
}

/// Whether `opt_start_seq` applies to a position below it. A nats-server can move a start back to
/// the end of the origin, and ignores one that is set later.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartRule {
    Binding = 1,
    /// Only a stored position has this number. It counts like no rule.
    Undecided = 2,
    Void = 3,
}

impl StartRule {
    pub(crate) fn from_number(number: u64) -> Option<Self> {
        [Self::Binding, Self::Undecided, Self::Void]
            .into_iter()
            .find(|it| *it as u64 == number)
    }
}

/// Returns a `Nats-Stream-Identity` with 7 bits for each character, if it has the usual form.
pub(crate) fn identity_number(identity: &[u8]) -> Option<u64> {
    let is_usual = identity.len() == 8 && identity.iter().all(u8::is_ascii_alphanumeric);
    is_usual.then(|| {
        identity
            .iter()
            .fold(0, |bits, &it| bits << 7 | u64::from(it))
    })
}

/// The kind of durable consumer that nats-server may have had on the origin of an imported copy.
/// The copy must go on with it, or the origin would keep all messages for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum GoConsumer {
    /// The origin has said that it has none.
    Missing = 0,
    Mirror = 1,
    Source = 2,
    /// The consumer of one of several sources with the same name.
    Namesake = 3,
}

impl GoConsumer {
    pub(crate) fn of(source: &Source, config: &StreamConfig) -> Self {
        match config
            .sources
            .iter()
            .filter(|it| it.name == source.name)
            .count()
        {
            0 => Self::Mirror,
            1 => Self::Source,
            _ => Self::Namesake,
        }
    }

    /// Decodes the stored number. A missing consumer gives `None`.
    pub(crate) fn from_number(number: u64) -> Option<Self> {
        [Self::Mirror, Self::Source, Self::Namesake]
            .into_iter()
            .find(|it| *it as u64 == number)
    }

    /// Returns the name that nats-server gives the consumer for the source `key` of a stream.
    pub(crate) fn name(
        self,
        stream: &str,
        account: &str,
        domain: &str,
        key: &str,
    ) -> Option<String> {
        let owner = short_hash(format!("{stream} {account} {domain}").trim_end());
        Some(match self {
            Self::Missing => return None,
            Self::Mirror => format!("JS_MIRROR_{owner}"),
            Self::Source => format!("JS_SRC_{}", short_hash(&owner)),
            Self::Namesake => format!("JS_SRC_{}", short_hash(&format!("{owner} {key}"))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_has_the_name_that_nats_server_2_15_gives_it() {
        let name = GoConsumer::Source.name("Cworkqueue", "A", "edge", "");
        assert_eq!(name.unwrap(), "JS_SRC_1KEyWKkf");
    }
}
