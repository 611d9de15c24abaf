//! The list `certs` in a `tls` block.

use gnatsd_access::tls::{KeyFiles, TlsOptions};

use crate::block::{Effect, Opt};
use crate::conf::{Entry, Located};
use crate::entries::{self, Unknown};
use crate::error::{Reason, TlsError};
use crate::findings::Findings;
use crate::values::{self, text};

/// Keys in an item of the list.
const PAIR: &[Opt<KeyFiles>] = &[
    Opt {
        keys: &["cert_file"],
        effect: Effect::Set(|pair, value| text(value).map(|path| pair.cert_file = path.to_owned())),
        ..Opt::NEW
    },
    Opt {
        keys: &["key_file"],
        effect: Effect::Set(|pair, value| text(value).map(|path| pair.key_file = path.to_owned())),
        ..Opt::NEW
    },
];

/// Reads the list. Invalid items are reported and skipped.
pub(super) fn read(tls: &mut TlsOptions, entry: &Entry, findings: &mut Findings) {
    let items = values::array(
        &entry.value.value,
        "a list of blocks with cert_file and key_file",
    );
    let has_blocks = |items: &&[Located]| items.iter().any(|item| values::map(&item.value).is_ok());
    // In `certs: "/etc/server.pem"; cert_file: $certs`, the variable is not meant as the list.
    if entry.is_variable && !items.as_ref().is_ok_and(has_blocks) {
        return;
    }
    if let Some(items) = findings.take(&entry.value.position, items) {
        tls.certs = items
            .iter()
            .filter_map(|item| read_pair(item, findings))
            .collect();
    }
}

fn read_pair(item: &Located, findings: &mut Findings) -> Option<KeyFiles> {
    let map = findings.take(&item.position, values::map(&item.value))?;
    let (mut pair, errors) = (KeyFiles::default(), findings.errors.len());
    let unknown = Unknown::Refuse(|key| Reason::Tls(TlsError::Field(key.to_owned())));
    entries::apply(&[PAIR], unknown, map, &mut pair, findings);
    if (pair.cert_file.is_empty() || pair.key_file.is_empty()) && findings.errors.len() == errors {
        let text = "error parsing certificates config: both 'cert_file' and 'key_file' options are required";
        findings.refuse(
            &item.position,
            Reason::Tls(TlsError::Other(text.to_owned())),
        );
    }
    Some(pair)
}
