//! Starting the replicas of a member, passing their input on, and reporting their state.

use gnatsd_core::quote::Printable;

use super::Streams;
use crate::api::StreamConfig;
use crate::consensus::{self, group_of};
use crate::files::Directory;
use crate::interface::{Assignment, GroupInput, Phase, ReplicaStatus, RouteEvent, Rule};
use crate::stream::Stream;
use crate::tasks::Driver;

impl Streams {
    pub(super) fn handle_group_input(&mut self, input: GroupInput) {
        match input {
            GroupInput::Assign(assignment) => {
                if self.groups.find(assignment.group).is_none()
                    && let Err(reason) = self.add_replica(&assignment)
                {
                    log::error!(
                        "JetStream cannot keep a replica of the group {:016x}: {}",
                        assignment.group,
                        Printable(reason.as_bytes())
                    );
                }
                let members = assignment.members;
                self.groups.change(assignment.group, |it| {
                    it.assign(consensus::Assignment {
                        members,
                        ..Default::default()
                    })
                });
            }
            GroupInput::StepDown(id, preferred) => self
                .groups
                .change(id, |it| _ = it.step_down(preferred.as_deref())),
        }
    }

    pub(super) fn handle_route_event(&mut self, event: RouteEvent) {
        match event {
            RouteEvent::Frame(frame) => match group_of(&frame.bytes) {
                Some(id)
                    if self
                        .agent
                        .as_ref()
                        .is_some_and(|it| !it.admits(&frame.member, id)) => {}
                Some(id @ 1..) => self.groups.change(id, |it| it.receive(&frame)),
                _ if self.groups.receive_beat(&frame, self.services.runtime()) => {}
                _ => drop(self.with_agent(|agent, local| agent.receive(frame, local))),
            },
            RouteEvent::Fenced {
                number,
                has_late_route,
            } => {
                let links = self.services.links();
                links.end_fence(number, has_late_route);
                links
                    .take_waiting_tasks()
                    .into_iter()
                    .for_each(|task| self.tasks.wake(task));
            }
            RouteEvent::View(view) => {
                self.with_agent(|agent, local| agent.set_view(view, local.groups));
            }
        }
    }

    fn add_replica(&mut self, assignment: &Assignment) -> Result<(), String> {
        if self.phase > Phase::Running || !self.start.has_loaded() || self.start.has_failed() {
            return Err("the streams are not running".to_owned());
        }
        let config: StreamConfig =
            serde_json::from_value(assignment.config.clone()).map_err(|it| it.to_string())?;
        let account = self
            .accounts
            .find_or_add(&assignment.account, &self.services);
        if account.streams().contains_key(&config.name) {
            return Err(format!("another stream has the name {}", config.name));
        }
        let directory = Directory::of_replica(account.name(), &config.name, assignment.group);
        let definition = account.new_definition(config);
        self.local().spawn_replica(
            account,
            definition,
            directory,
            assignment.is_founder,
            |it, _| Driver::Replica(it.into()),
        );
        Ok(())
    }

    /// Returns the state of this member's replica of a group.
    pub fn replica(&self, group: u64) -> Option<ReplicaStatus> {
        let (task, group) = self.groups.find(group)?;
        let mut status = group.borrow().status();
        if let Some(replicator) = self.tasks.stream(task).map(Stream::replicator) {
            status.applied = replicator
                .applied()
                .filter(|_| replicator.holes().is_empty());
        }
        Some(status)
    }

    /// Returns a checksum of a replica's state without its records. It is equal on all members with
    /// the same [`ReplicaStatus::applied`].
    pub fn replica_digest(&self, group: u64) -> Option<u32> {
        Some(
            self.tasks
                .stream(self.groups.find(group)?.0)?
                .replicator()
                .ledger()
                .digest(),
        )
    }

    /// Returns how often the groups of this member have had an event since the start.
    pub fn reached(&self, rule: Rule) -> u64 {
        self.services.runtime().reached(rule)
    }
}
