//! The form of a *wrapped* reply subject: `_GR_.<cluster>.<server>.<subject>`.
//!
//! A request and the interest in its inbox take different connections, so a reply can be ready
//! before that interest has arrived. The wrapping names the server that has sent the request.

use crate::proto::gateway::{NameHash, name_hash};

const PREFIX: &[u8] = b"_GR_.";

/// Returns what a server puts in front of the reply subjects that it wraps.
pub(crate) fn wrapping_of(cluster: &str, server_id: &str) -> Vec<u8> {
    [
        PREFIX,
        &name_hash(cluster),
        b".",
        &name_hash(server_id),
        b".",
    ]
    .concat()
}

/// Returns a subject without its wrapping, if it has one.
pub fn unwrapped(subject: &[u8]) -> &[u8] {
    Wrapped::parse(subject).map_or(subject, |it| it.plain)
}

/// The parts of a wrapped subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wrapped<'a> {
    pub(crate) cluster: &'a NameHash,
    pub(crate) server: &'a NameHash,
    /// All that precedes `plain`.
    pub(crate) wrapping: &'a [u8],
    pub(crate) plain: &'a [u8],
}

impl<'a> Wrapped<'a> {
    /// Returns `None` if `subject` is not wrapped.
    #[inline]
    pub(crate) fn parse(subject: &'a [u8]) -> Option<Self> {
        let (cluster, rest) = subject.strip_prefix(PREFIX)?.split_first_chunk()?;
        let (server, rest) = rest.strip_prefix(b".")?.split_first_chunk()?;
        let plain = rest.strip_prefix(b".").filter(|it| !it.is_empty())?;
        Some(Wrapped {
            cluster,
            server,
            wrapping: &subject[..subject.len() - plain.len()],
            plain,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapping_has_the_hashes_of_nats_server() {
        let wrapping = wrapping_of("EAST", "id");
        let subject = [&wrapping[..], b"a.b"].concat();
        let wrapped = Wrapped::parse(&subject).unwrap();
        assert_eq!((wrapped.cluster, wrapped.plain), (b"36IaNN", &b"a.b"[..]));
        assert_eq!(wrapped.wrapping, wrapping);
        assert_eq!(Wrapped::parse(&wrapping), None);
        assert_eq!(Wrapped::parse(b"_GR_.a.b.subject.of.some.length"), None);
    }
}
