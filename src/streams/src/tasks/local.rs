//! Starting the tasks of streams and replicas.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;

use gnatsd_core::quote::Printable;

use super::groups::Groups;
use super::table::Tasks;
use super::worker::{Driver, Worker};
use crate::api::StreamConfig;
use crate::consensus::SharedGroup;
use crate::files::{Directory, StreamDefinition};
use crate::replica::Replica;
use crate::runtime::{TaskId, catch_panic};
use crate::services::Accounts;
use crate::services::{Account, Services};
use crate::stream::{Stream, open_first};

/// Most streams that are loaded at the same time. This bounds the memory for the indexes of their
/// segments.
pub(crate) const LOADING_MAX: usize = 32;

/// The streams of this server.
pub(crate) struct Local<'a> {
    pub(crate) services: &'a Rc<Services>,
    pub(crate) accounts: &'a Accounts,
    pub(crate) tasks: &'a mut Tasks,
    pub(crate) groups: &'a mut Groups,
}

impl Local<'_> {
    pub(crate) fn account(&self, name: &str) -> Rc<Account> {
        self.accounts.find_or_add(name, self.services)
    }

    /// Starts the task of a stream that reads no files by itself. `prepare` may return its driver.
    pub(crate) fn spawn(
        &mut self,
        account: Rc<Account>,
        definition: StreamDefinition,
        directory: Option<Directory>,
        prepare: impl FnOnce(&mut Stream, &mut Groups) -> Option<Driver>,
    ) -> TaskId {
        let task = self.services.runtime().next_id();
        self.tasks.spawn(task, |mailbox| {
            let mut stream = Stream::new(mailbox, account, definition, directory);
            let driver = prepare(&mut stream, self.groups);
            Worker::new(stream, driver).turn()
        });
        task
    }

    /// Starts the group and the task of a replica. A founder creates the stream unless it has
    /// files.
    pub(crate) fn spawn_replica(
        &mut self,
        account: Rc<Account>,
        definition: StreamDefinition,
        directory: Directory,
        is_founder: bool,
        drive: impl FnOnce(Replica, SharedGroup) -> Driver,
    ) -> TaskId {
        let task = self.spawn(
            account,
            definition,
            Some(directory.clone()),
            |stream, groups| {
                let group = groups.add(
                    directory.id(),
                    stream.task(),
                    directory.clone(),
                    stream.account().services(),
                );
                Some(drive(
                    Replica::new(stream, group.clone(), directory, is_founder),
                    group,
                ))
            },
        );
        self.tasks.mark_replica(task);
        task
    }

    /// Starts the task of a stored stream. If its journal is unreadable, it has the `expected`
    /// definition, or else the names in its directory.
    pub(crate) fn load(
        &mut self,
        directory: Directory,
        expected: Option<StreamDefinition>,
        running: Rc<Cell<usize>>,
    ) -> TaskId {
        let services = self.services.clone();
        let accounts = self.accounts.clone();
        let task = self.services.runtime().next_id();
        let load = async move |mailbox| {
            let opened = open_first(&services, directory.clone());
            let found = catch_panic(pin!(opened)).await;

            let definition = found
                .as_ref()
                .ok()
                .and_then(|found| found.as_ref().ok())
                .map(|found| found.definition.clone())
                .or(expected)
                .unwrap_or_else(|| {
                    let (account, name) = directory.names();
                    StreamDefinition {
                        account,

                        config: StreamConfig {
                            name,
                            ..StreamConfig::default()
                        },
                        ..StreamDefinition::default()
                    }
                });
            let account = accounts.find_or_add(&definition.account, &services);
            if account.streams().contains_key(&definition.config.name) {
                log::error!(
                    "JetStream ignores {}, because another directory has the same stream",
                    Printable(directory.path().as_bytes())
                );
                return None;
            }
            let mut stream = Stream::new(mailbox, account, definition, Some(directory.clone()));
            super::first_turn::load(&mut stream, directory, found).await;
            Worker::new(stream, None).turn().await
        };
        running.set(running.get() + 1);
        self.tasks.spawn(task, |mailbox| {
            Box::pin(async move {
                let stream = load(mailbox).await;
                running.set(running.get() - 1);
                stream
            })
        });
        task
    }
}
