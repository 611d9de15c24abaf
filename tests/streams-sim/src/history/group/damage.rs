//! Faults that change the files of replicas.

use gnatsd_streams::interface::Disk;
use gnatsd_streams::simulated::SimulatedDisk;

use super::world::{World, find};
use crate::history::faults::is_packed;
use crate::server::{MILLISECOND, SECOND};

impl World {
    /// Empties the disk of a fragile member, or damages one of its files.
    pub(super) fn damage_minority(&mut self) {
        let member = self.cluster.random.pick(&self.fragile);
        self.cluster.watch.harmed.insert(member);
        let ending = self.pick(&["/log", "/log", "/journal", ".seg", ".seg", ".idx", "all"]);
        if ending != ".seg" || self.cluster.random.chance(50) {
            self.cluster.cut_power(member);
        }
        let random = &mut self.cluster.random;
        let server = &mut self.cluster.machines[member].server;
        let files = Vec::from_iter(
            server
                .disk()
                .files()
                .into_iter()
                .filter(|it| it.0.ends_with(ending) && !it.1.is_empty()),
        );
        if ending == "all" {
            server.replace_disk(SimulatedDisk::new(random.number()));
        } else if let Some((path, mut file)) = files.get(random.index(files.len())).cloned() {
            let used = Vec::from_iter((0..file.len()).filter(|it| file[*it] != 0));
            let place = used.get(random.index(used.len())).copied().unwrap_or(0);
            let kind = random.below(6);
            server.note(format_args!(
                "damage of the kind {kind} in {path} at {place}"
            ));
            match kind {
                0 => file.truncate(place),
                1 => file
                    .chunks_mut(512)
                    .nth(place / 512)
                    .expect("a sector")
                    .fill(0),
                _ => file[place] ^= 1,
            }
            match kind {
                2 => drop(server.disk().remove(&path)),
                3 => drop(
                    server
                        .disk()
                        .set_unreadable(&path, place as u64..place as u64 + 1),
                ),
                _ => server.disk().put(&path, &file),
            }
        }
        self.cluster.start(member);
        if ending == "/log" {
            // A log survives one fault, and must be rewritten before the next one.
            self.mend();
            self.pass(SECOND);
        }
    }

    /// Damages one message on all members but one. In rare cases, that one loses it, too.
    pub(super) fn damage_majority(&mut self) {
        self.mend();
        self.cluster.await_health();
        let sequence = 1 + self.cluster.random.below(self.clients.last());
        let Some(tag) = self.clients.tag_of(sequence) else {
            return;
        };
        // The spared member follows from the sequence, which may be damaged more than once.
        let spared = self
            .cluster
            .random
            .chance(80)
            .then_some(sequence as usize % self.cluster.machines.len());
        if spared.is_none() {
            self.cluster.watch.may_lose = true;
            self.clients.excuse(sequence);
        }
        for member in self.cluster.members().filter(|it| Some(*it) != spared) {
            self.cluster.watch.harmed.insert(member);
            self.cluster.cut_power(member);
            let disk = self.cluster.server(member).disk();
            for (path, mut file) in disk.files().into_iter().filter(|it| it.0.ends_with(".seg")) {
                // The text in a compressed segment may belong to its dictionary.
                if let Some(place) = find(&file, &tag).filter(|_| !is_packed(&file)) {
                    file[place] ^= 1;
                    disk.put(&path, &file);
                }
            }
            self.cluster.start(member);
        }
        if let Some(spared) = spared.filter(|_| self.cluster.random.chance(50)) {
            self.cluster.isolate(spared);
        }
    }

    /// Puts an older copy of one volume back. It may form a majority with members that have missed
    /// as much.
    pub(super) fn restore_volume(&mut self) {
        self.mend();
        let leader = self.cluster.await_health();
        self.pass(SECOND);
        let count = self.cluster.machines.len();
        let [restored, late] = [1, 2].map(|it| (leader + it) % count);
        let copy = self.cluster.server(restored).disk().clone();
        copy.revive();
        self.cluster.isolate(late);
        if self.cluster.random.chance(50) {
            self.cluster.step_down(restored);
            self.pass(SECOND);
        }
        let messages = self.pick(&[1, 5, 20]);
        self.flood(messages, 50 * MILLISECOND);
        self.cluster.kill(restored);
        self.pass(100 * MILLISECOND);
        self.cluster.watch.may_diverge = true;
        self.cluster.server(restored).replace_disk(copy);
        self.cluster.network.cuts.clear();
        if self.cluster.random.chance(75) {
            self.cluster.isolate(leader);
        }
        self.cluster.start(restored);
        self.pass(5 * SECOND);
        let messages = self.pick(&[1, 5, 30]);
        self.flood(messages, 50 * MILLISECOND);
    }
}
