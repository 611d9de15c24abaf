//! The streams in memory. Only the list of the cluster has them, so they keep their configuration
//! and their consumers, and start empty.

use super::{Choice, Volumes};
use crate::api::short_hash;
use crate::files::StreamDefinition;
use crate::go_format::import::go_stream::GoStream;

impl<'a> Volumes<'a> {
    /// Decides about a stream if the cluster had it in memory at its end. Files with its name then
    /// belong to a deleted stream.
    pub(super) fn choose_in_memory(&self, key: &'a str) -> Option<Choice<'a>> {
        let has_files = self.all.iter().any(|it| it.1.copies.contains_key(key));
        let list = self.newest.or(self.last_known.filter(|_| !has_files))?;
        let assignment = list.streams.get(key)?;
        let (config, warnings) = match assignment.config_in_memory()? {
            Ok(checked) => checked,
            Err(error) => return Some(self.without_copy(key, Some(&error.to_string()))),
        };
        let mut members = Vec::from_iter(self.all);
        // A member with an unused volume imports nothing, so it must not be the first holder.
        members.sort_by_key(|(member, volume, _)| {
            let is_peer = assignment.group.peers().any(|it| *it == short_hash(member));
            let lot = crc32fast::hash(format!("{member}{key}").as_bytes());
            (volume.digest() == 0, !is_peer, lot)
        });
        members.truncate(config.replicas());
        let doubt = "only a minority of the volumes lists it, so it may be deleted";
        let mut choice = Choice {
            key,
            holders: members.iter().map(|it| it.0.clone()).collect(),
            definition: StreamDefinition {
                account: GoStream::of_key(key).account,
                created: assignment.created,
                config,
                ..StreamDefinition::default()
            },
            doubt: self.newest.is_none().then(|| doubt.to_owned()),
            warnings: vec!["it was in memory, and starts empty".to_owned()],
            ..Choice::default()
        };
        choice
            .warnings
            .extend(warnings.into_iter().map(String::from));
        choice.add_consumers(&[], Some(assignment));
        Some(choice)
    }
}
