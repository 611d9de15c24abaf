//! Names of the directories and files of streams.

use std::fmt::Write;
use std::sync::Arc;

use crate::format::Salt;
pub(crate) use crate::interface::STORE_DIRECTORY as ROOT;

/// Ending of a file or directory that is being written or deleted. Recovery removes it.
pub(super) const TEMPORARY: &str = ".tmp";

/// Ending of the directory of a replica. No server takes such a name for a stream of its own.
const REPLICA: &str = ".replica";

/// Account of the catalogue. Its directory has the name of its member in place of a stream.
pub(crate) const CATALOGUE_ACCOUNT: &str = "$CLUSTER";

/// Length after which an escaped name is cut, so that two of them fit into a file name.
const NAME_BYTES_MAX: usize = 108;

/// Directory of one stream, named `<account>.<stream>.<random id>`.
///
/// The id keeps all streams apart, and contains the salt. The names are only for operators and for
/// a stream whose journal cannot be read.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    path: Arc<str>,
    salt: Salt,
    /// Whether another directory may have the same stream, and the start could not compare them.
    pub(super) is_contested: bool,
}

/// Name of a segment and of its index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentName {
    /// Lower bound for the sequences of the records in the segment.
    pub(crate) first: u64,
    /// Counter of the stream's files. A rewritten segment has a higher one than those it replaces.
    pub(crate) number: u64,
}

impl SegmentName {
    /// Parses a file name without its ending.
    pub(super) fn parse(stem: &str) -> Option<Self> {
        let (first, number) = stem
            .split_once('-')
            .filter(|(first, _)| first.len() == 20)?;
        Some(Self {
            first: first.parse().ok()?,
            number: number.parse().ok()?,
        })
    }
}

fn escape(name: &str) -> String {
    let mut escaped = String::new();
    for byte in name.bytes() {
        if escaped.len() >= NAME_BYTES_MAX {
            escaped.push('~');
            break;
        } else if byte.is_ascii_alphanumeric() || b"_-$".contains(&byte) {
            escaped.push(byte.into());
        } else {
            let _ = write!(escaped, "%{byte:02X}");
        }
    }
    escaped
}

fn unescape(name: &str) -> String {
    let mut parts = name.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(digits, 16));
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

impl Directory {
    pub(crate) fn new(account: &str, stream: &str, id: u64) -> Self {
        Self {
            path: format!("{ROOT}/{}.{}.{id:016x}", escape(account), escape(stream)).into(),
            salt: Salt(id as u32),
            is_contested: false,
        }
    }

    /// Returns the directory of a replica. All replicas of a group have one salt.
    pub(crate) fn of_replica(account: &str, stream: &str, group: u64) -> Self {
        let single = Self::new(account, stream, group);
        Self {
            path: format!("{}{REPLICA}", single.path).into(),
            ..single
        }
    }

    /// Returns the directory of the log that all streams share.
    pub(crate) fn of_shared_log() -> Self {
        Self {
            path: format!("{ROOT}/shared").into(),
            salt: Salt(0),
            is_contested: false,
        }
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.path.ends_with(REPLICA)
    }

    pub(crate) fn is_catalogue(&self) -> bool {
        self.is_replica()
            && self.path[ROOT.len() + 1..].split('.').next() == Some(CATALOGUE_ACCOUNT)
    }

    /// Returns the random id in the name.
    pub(crate) fn id(&self) -> u64 {
        self.path
            .split('.')
            .nth(2)
            .and_then(|it| u64::from_str_radix(it, 16).ok())
            .unwrap_or(0)
    }

    /// Parses the name of a replica in [`ROOT`].
    pub(super) fn parse_replica(name: &str) -> Option<Self> {
        Some(Self {
            path: format!("{ROOT}/{name}").into(),
            ..Self::parse(name.strip_suffix(REPLICA)?)?
        })
    }

    /// Parses a name in [`ROOT`].
    pub(super) fn parse(name: &str) -> Option<Self> {
        let id = name.splitn(3, '.').nth(2).filter(|id| id.len() == 16)?;
        Some(Self {
            path: format!("{ROOT}/{name}").into(),
            salt: Salt(u64::from_str_radix(id, 16).ok()? as u32),
            is_contested: false,
        })
    }

    /// Returns the names of the account and of the stream. Very long names are cut.
    pub(crate) fn names(&self) -> (String, String) {
        let mut names = self.path[ROOT.len() + 1..].split('.').map(unescape);
        (
            names.next().unwrap_or_default(),
            names.next().unwrap_or_default(),
        )
    }

    /// Returns the directory under the name that it has in another account. The salt stays.
    pub(super) fn in_account(&self, account: &str) -> Self {
        let name = &self.path[ROOT.len() + 1..];
        let rest = name.split_once('.').map_or(name, |(_, rest)| rest);
        Self {
            path: format!("{ROOT}/{}.{rest}", escape(account)).into(),
            ..*self
        }
    }

    /// Returns the directory under the name that it has while it is written or deleted.
    pub(crate) fn temporary(&self) -> Self {
        Self {
            path: format!("{}{TEMPORARY}", self.path).into(),
            ..*self
        }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn salt(&self) -> Salt {
        self.salt
    }

    pub(super) fn log(&self) -> String {
        format!("{}/log", self.path)
    }

    /// Returns the file that the directory always has.
    pub(super) fn main_file(&self) -> String {
        if self.path == Self::of_shared_log().path {
            self.log()
        } else {
            self.journal()
        }
    }

    pub(super) fn journal(&self) -> String {
        format!("{}/journal", self.path)
    }

    pub(crate) fn segment(&self, name: SegmentName) -> String {
        format!("{}/{:020}-{}.seg", self.path, name.first, name.number)
    }

    pub(super) fn index(&self, name: SegmentName) -> String {
        format!("{}/{:020}-{}.idx", self.path, name.first, name.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_leaves_the_root() {
        let directory = Directory::new("../a.b", "/é%", 1);
        assert_eq!(
            directory.path(),
            "streams-gnatsd/%2E%2E%2Fa%2Eb.%2F%C3%A9%25.0000000000000001"
        );
        assert_eq!(directory.names(), ("../a.b".into(), "/é%".into()));
    }

    #[test]
    fn longest_names_fit_into_a_file_name() {
        let name = format!("ab{}", "é".repeat(200));
        assert!(
            Directory::of_replica(&name, &name, 1)
                .temporary()
                .path()
                .len()
                - ROOT.len()
                <= 255
        );
    }
}
