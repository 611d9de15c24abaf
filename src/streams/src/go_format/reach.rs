//! The streams of the cluster that a mirror or source can have as its origin.

use std::collections::BTreeSet;

use crate::api::Source;
use crate::files::StreamDefinition;
use crate::interface::Exporters;

/// The settings that decide to which accounts the `external` API of a source can lead.
#[derive(Default)]
pub(crate) struct Reach {
    /// The JetStream domain of the cluster.
    pub(crate) domain: String,
    /// The service imports of all accounts. With a resolver they are unknown, and any other account
    /// counts as reachable.
    pub(crate) exporters: Option<Exporters>,
}

impl Reach {
    /// Returns whether the `source` of a `stream` can read an `origin`.
    pub(super) fn includes(
        &self,
        stream: &StreamDefinition,
        source: &Source,
        origin: &StreamDefinition,
    ) -> bool {
        source.name == origin.config.name
            && match (&source.external, stream.account == origin.account) {
                (None, is_own) => is_own,
                (Some(it), true) => it.api == format!("$JS.{}.API", self.domain),
                (Some(_), false) => self.may_import(&stream.account, &origin.account),
            }
    }

    /// Returns whether a chain of service imports can lead from one account to another.
    fn may_import(&self, importer: &str, exporter: &str) -> bool {
        let Some(exporters) = &self.exporters else {
            return true;
        };
        let mut reached = BTreeSet::new();
        let mut open = vec![importer];
        while let Some(account) = open.pop() {
            let next = exporters.get(account).into_iter().flatten();
            open.extend(next.map(String::as_str).filter(|it| reached.insert(*it)));
        }
        reached.contains(exporter)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stream(account: &str) -> StreamDefinition {
        let mut stream = StreamDefinition {
            account: account.into(),
            ..StreamDefinition::default()
        };
        stream.config.name = "Q".into();
        stream
    }

    /// `A` imports from `B`, and `B` and `C` import from each other.
    #[test]
    fn source_reaches_only_its_own_account_or_its_exporters() {
        let exporters = [("A", "B"), ("B", "C"), ("C", "B")];
        let exporters = exporters.map(|it| (it.0.to_owned(), [it.1.to_owned()].into()));
        for (api, has_resolver, expected) in [
            (None, true, "A"),
            (Some("B.API"), false, "BC"),
            (Some("$JS.B.API"), false, "BC"),
            (Some("$JS.own.API"), false, "ABC"),
            (Some("B.API"), true, "BCD"),
        ] {
            let reach = Reach {
                domain: "own".into(),
                exporters: (!has_resolver).then(|| exporters.clone().into()),
            };
            let json = json!({"name": "Q", "external": api.map(|it| json!({"api": it}))});
            let source = serde_json::from_value(json).unwrap();
            let accounts = ["A", "B", "C", "D"].into_iter();
            let reached = accounts.filter(|it| reach.includes(&stream("A"), &source, &stream(it)));
            assert_eq!(String::from_iter(reached), expected, "{api:?}");
        }
    }
}
