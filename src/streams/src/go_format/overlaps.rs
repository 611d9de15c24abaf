//! Checksums over the sequences that two copies of a stream share.
//!
//! Servers that have lost their last writes use sequences again, so equal sequences can have
//! different messages. A member knows what it shares only when it has all volumes.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::go_stream::GoStream;
use super::progress::ImportProgress;
use super::volume::{Checksum, GoCopy, Volume};
use crate::interface::{Disk, Member};

/// The checksums of one member, by the key of the stream and by the other member.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Overlaps(pub(super) BTreeMap<String, BTreeMap<Member, Checksum>>);

impl Overlaps {
    /// Reads those copies on the `own` volume of which another one has only a part.
    pub(crate) fn read(
        disk: &dyn Disk,
        own: &Volume,
        volumes: &[(Member, &Volume)],
        progress: &ImportProgress,
    ) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        for (key, copy) in own.copies.keys().filter_map(|it| Some((it, own.copy(it)?))) {
            let mut others = Vec::from_iter(volumes.iter().filter_map(|(member, volume)| {
                let held = &volume.copy(key)?.held;
                let is_partial = !copy.held.without(held).is_empty();
                is_partial.then(|| (member, held.tester(), Checksum::default()))
            }));
            if others.is_empty() {
                continue;
            }
            let stream = GoStream::of_key(key);
            let path = stream.path();
            progress.begin(format!("compares {path:?}"));
            let result = stream.open(disk).and_then(|reader| {
                reader.read(&mut |record| {
                    progress.add(&record);
                    for (_, is_shared, checksum) in &mut others {
                        if is_shared(record.sequence) {
                            checksum.add(&record);
                        }
                    }
                    Ok(())
                })
            });
            result
                .map_err(|error| io::Error::other(format!("it cannot read {path:?}: {error}")))?;
            all.insert(
                key.clone(),
                others.iter().map(|it| (it.0.clone(), it.2)).collect(),
            );
        }
        Ok(Self(all))
    }

    /// Returns the checksum over the part of the own `copy` that another `member` has, too.
    pub(super) fn checksum(&self, key: &str, copy: &GoCopy, member: &Member) -> Checksum {
        let partial = self.0.get(key).and_then(|it| it.get(member));
        partial.copied().unwrap_or(copy.checksum)
    }
}
