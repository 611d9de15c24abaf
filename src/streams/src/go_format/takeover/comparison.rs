//! What one member finds in its copies once it knows where the others differ from them.
//!
//! Servers that have lost their last writes use sequences again, so equal sequences can have
//! different messages. Checksums over the shared sequences show that.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::lasting::{Lasting, Sequels, Suspicions};
use super::volume::{Checksum, GoCopy, Volume};
use crate::go_format::content::Sink;
use crate::go_format::import::go_stream::GoStream;
use crate::go_format::import::progress::ImportProgress;
use crate::interface::{Disk, Member, Nanos};

/// The findings of one member, by the keys of the streams.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// For each member that has only a part of the copy, the checksum over that part.
    checksums: BTreeMap<String, BTreeMap<Member, Checksum>>,
    /// The lasting messages, if the copies have different gaps and the logs are known.
    pub(super) lasting: BTreeMap<String, Lasting>,
}

impl Comparison {
    /// Reads those copies of a `member` of which another one has only a part. `all` includes that
    /// member, and `now` is the time of day.
    pub(crate) fn read(
        disk: &dyn Disk,
        member: &Member,
        all: &[(&Member, &Volume, &Sequels)],
        now: Nanos,
        progress: &ImportProgress,
    ) -> io::Result<Self> {
        let own = all.iter().find(|it| it.0 == member);
        let own = own.expect("the own volume").1;
        let mut comparison = Self::default();
        for (key, copy) in own.readable_copies() {
            let stream = GoStream::of_key(key);
            let read = |sink: Sink| {
                progress.begin(format!("compares {:?}", stream.path()));
                stream.read_messages(disk, progress, sink)
            };
            let mut suspicions = Suspicions::read(disk, key, member, own, all, &read, now)?;
            let mut others = Vec::from_iter(all.iter().filter_map(|(member, volume, _)| {
                let held = &volume.copy(key)?.held;
                let is_partial = !copy.held.without(held).is_empty();
                is_partial.then(|| (*member, held.tester(), Checksum::default()))
            }));
            if !others.is_empty() {
                read(&mut |record| {
                    suspicions.iter_mut().for_each(|it| it.pass(&record));
                    for (_, is_shared, checksum) in &mut others {
                        if is_shared(record.sequence) {
                            checksum.add(&record);
                        }
                    }
                    Ok(())
                })?;
                let checksums = others.iter().map(|it| (it.0.clone(), it.2)).collect();
                comparison.checksums.insert(key.clone(), checksums);
            }
            let lasting = suspicions.map(|it| (key.clone(), it.finish()));
            comparison.lasting.extend(lasting);
        }
        Ok(comparison)
    }

    /// Returns the checksum over the part of the own `copy` that another `member` has, too.
    pub(super) fn checksum(&self, key: &str, copy: &GoCopy, member: &Member) -> Checksum {
        let partial = self.checksums.get(key).and_then(|it| it.get(member));
        partial.copied().unwrap_or(copy.checksum)
    }
}
