//! What an operator does to a cluster that has its majority. A fault hits each procedure.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::record::{Intent, KEPT, Verdict};
use super::world::{Theme, World};
use crate::message::Message;
use crate::server::SECOND;

pub(super) const NOT_A_HOLDER: Verdict = Verdict::Refused(10040);
pub(super) const NOT_A_MEMBER: Verdict = Verdict::Refused(10044);

impl World<'_> {
    /// Sends a request, with a fault in its work. Returns its number.
    pub(super) fn ask_with_fault(&mut self, intent: Intent) -> usize {
        self.burst();
        let member = self.any_remaining();
        let number = self.ask(member, intent);
        self.interrupt();
        let time = self.millis(&[10, 500, 500, 4000]);
        self.traffic(time);
        self.mend();
        number
    }

    /// Repeats a request until it succeeds, or is `refused` because an earlier one has.
    pub(super) fn complete(&mut self, number: usize, refused: Option<Verdict>) {
        if self.record(number).verdict != Verdict::Done {
            self.insist(&self.intents[number].0.clone(), refused);
        }
    }

    /// Returns the directories with this start on the remaining members, except reported strays.
    pub(super) fn directories(&self, start: &str) -> BTreeSet<(usize, String)> {
        let mut all = BTreeSet::new();
        for member in self.remaining() {
            let strays = self.cluster_report(member).strays;
            for path in self.members.machines[member].disk().files().keys() {
                let name = path.split('/').nth(1).unwrap_or_default();
                if name.starts_with(start) && !strays.iter().any(|it| it.ends_with(name)) {
                    all.insert((member, name.to_owned()));
                }
            }
        }
        all
    }

    /// Waits until `S` has as many directories as it should, and none on the `former` holder.
    pub(super) fn await_holders(&mut self, former: Option<usize>) {
        let count = self.replicas[0].min(self.members.all().len() - former.iter().len());
        self.await_that("a stream gets its new holders", |world| {
            let all = world.directories("A.S.");
            all.len() == count && all.iter().all(|it| Some(it.0) != former)
        });
        self.insist(&Intent::Publish(KEPT), None);
    }

    fn update_holders(&mut self) {
        let (name, subject) = self.first_stream();
        let update = self.ask_with_fault(Intent::Update(name, subject));
        if self.theme != Theme::Names {
            self.complete(update, None);
            self.await_holders(self.avoided);
        }
    }

    /// Chooses another number of replicas for the first stream.
    pub(super) fn change_count(&mut self) {
        let count = 1 + self.any_but(self.first_replicas() - 1);
        self.set_first_replicas(count);
    }

    /// Sometimes starts a move, which the next procedure meets.
    fn perhaps_start_move(&mut self) {
        if self.theme != Theme::Names && self.random.chance(35) {
            self.count("procedures during a move");
            self.change_count();
            self.insist(&Intent::Update("S", "s.*"), None);
        }
    }

    /// Runs some steps of a creation, or of a move between counts that survive a lost member.
    fn start_change_of_seats(&mut self) {
        let member = self.any();
        if self.theme == Theme::Names {
            self.request(member, Intent::Delete("X"));
            self.request(member, Intent::Delete("Y"));
            self.recover();
            self.ask(member, Intent::Create("X", "a"));
        } else if self.has_replicated_log() {
            let count = 2 + self.random.index(self.members.all().len() - 1);
            self.set_first_replicas(count);
            self.insist(&Intent::Update("S", "s.*"), None);
        }
        self.members.run_turns(self.random.below(600), SECOND);
    }

    /// Returns the configuration and the archive of `S`, if a backup is complete.
    fn download(&mut self, has_fault: bool) -> Option<(Value, Vec<u8>)> {
        let member = self.any();
        let number = self.ask(member, Intent::Backup);
        if has_fault {
            self.interrupt_within(60);
        }
        let (mut config, mut archive) = (Value::Null, Vec::new());
        let mut has_ended = false;
        for next in 0.. {
            // The chunks can overtake the answer.
            if has_ended && !config.is_null() {
                break;
            }
            self.members
                .run_until(2 * SECOND, |it| it.calls[number].answers.len() > next);
            let answer = self.members.calls[number].answers.get(next)?.clone();
            if answer.status() == "204" {
                has_ended = true;
            } else if !answer.status().is_empty() {
                return None;
            } else if answer.reply.is_empty() {
                config = answer.json().get("config")?.clone();
            } else {
                self.ask(member, Intent::Other(Message::new(&answer.reply, "")));
                archive.extend(answer.payload);
            }
        }
        Some((config, archive))
    }

    /// Restores `S`, perhaps with a fault at one of four steps. Returns whether it is confirmed.
    fn upload(&mut self, config: &Value, archive: &[u8], faulty_step: Option<usize>) -> bool {
        let member = self.any();
        let request = json!({"config": config}).to_string();
        let (first, second) = archive.split_at(archive.len() / 2);
        let mut subject = "$JS.API.STREAM.RESTORE.S".to_owned();
        for (step, payload) in [request.as_bytes(), first, second, &[]].iter().enumerate() {
            let number = self.ask(member, Intent::Other(Message::new(&subject, payload)));
            let may_lose_disk = step == 3 && self.fewest_replicas > 2;
            if faulty_step == Some(step) && may_lose_disk && self.random.chance(50) {
                self.empty_disk_in_growth();
            } else if faulty_step == Some(step) {
                self.interrupt_within([100, 20, 20, 600][step]);
            }
            self.publish();
            if !self.await_answer(number) {
                return false;
            } else if let Some(next) = self.record(number).body["deliver_subject"].as_str() {
                subject = next.to_owned();
            }
        }
        true
    }
}

pub(super) fn other_count(world: &mut World, _: usize) {
    world.perhaps_start_move();
    world.change_count();
    world.update_holders();
}

pub(super) fn other_placement(world: &mut World, leader: usize) {
    world.avoided = Some(leader);
    world.update_holders();
    world.avoided = None;
    let (name, subject) = world.first_stream();
    if world.theme != Theme::Names {
        world.insist(&Intent::Update(name, subject), None);
    }
}

pub(super) fn removal(call: &str, member: usize) -> Intent {
    Intent::Other(Message::api(call, &json!({"peer": format!("n{member}")})))
}

pub(super) fn removed_replica(world: &mut World, _: usize) {
    let holders = Vec::from_iter(world.directories("A.S."));
    let holder = world.random.pick(&holders).0;
    let request = world.ask_with_fault(removal("STREAM.PEER.REMOVE.S", holder));
    world.complete(request, Some(NOT_A_HOLDER));
    world.await_holders(Some(holder));
}

/// The member joins again at its next start, which the fault may cause at once.
pub(super) fn removed_running_member(world: &mut World, _: usize) {
    world.perhaps_start_move();
    let member = world.victim();
    world.removed.push(member);
    world.ask_with_fault(removal("SERVER.REMOVE", member));
    if world.cluster_report(member).is_removed && world.theme != Theme::Names {
        world.await_holders(Some(member));
    }
    world.recover();
}

/// The member may die at any step of a creation or of a move, and no stream may go on missing it.
pub(super) fn removed_dead_member(world: &mut World, _: usize) {
    for _ in 0..3 {
        let member = world.victim();
        world.start_change_of_seats();
        world.removed.push(member);
        world.lose(member);
        world.insist(&Intent::Names, None);
        let request = world.ask_with_fault(removal("SERVER.REMOVE", member));
        world.complete(request, Some(NOT_A_MEMBER));
        if world.has_replicated_log() {
            world.await_holders(Some(member));
        }
        if world.fewest_replicas > 1 {
            world.await_that("each stream has a leader", |world| {
                let is_led = |it: &usize| world.cluster_report(*it).leaderless.count == 0;
                world.remaining().iter().all(is_led)
            });
        }
        world.lost.clear();
        if world.fewest_replicas > 2 && world.random.chance(50) {
            world.empty_disk(member);
        }
        world.recover();
    }
}

pub(super) fn purged_account(world: &mut World, member: usize) {
    world.request(member, Intent::Create("Y", "b"));
    let before = world.directories("A.");
    let purge = world.ask_with_fault(Intent::PurgeAccount);
    world.complete(purge, None);
    world.await_that("a purged account loses its files", |it| {
        it.directories("A.").is_disjoint(&before)
    });
}

/// The judge is not told of the deletion, so the restored stream must continue the old one.
pub(super) fn backup_and_restore(world: &mut World, _: usize) {
    let backup = world.download(true);
    world.recover();
    let (mut config, archive) = backup
        .or_else(|| world.download(false))
        .expect("a backup without faults");
    let call = |name| Intent::Other(Message::api(name, &Value::Null));
    world.demand(call("STREAM.DELETE.S"));
    if world.random.chance(50) {
        world.change_count();
    }
    config["num_replicas"] = json!(world.replicas[0]);
    let step = world.random.pick(&[0, 1, 2, 3, 3, 3]);
    let is_confirmed = world.upload(&config, &archive, Some(step));
    world.recover();
    world.await_that("a restore succeeds", |it| {
        is_confirmed || it.request(0, call("STREAM.INFO.S")) || it.upload(&config, &archive, None)
    });
    world.await_holders(None);
    world.recover();
}
