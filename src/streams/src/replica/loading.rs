//! Reading the files of a replica: at the start, and again after each setback.

use super::home::Home;
use crate::api::{MILLISECOND, SECOND};
use crate::consensus::LogFile;
use crate::contents::Contents;
use crate::files;
use crate::format::Runs;
use crate::interface::Nanos;
use crate::replicator::{Replicator, Setback};
use crate::store::Fault;

/// Time before the files are read after an error of the disk. It doubles while errors go on.
const DELAY_MIN: Nanos = 100 * MILLISECOND;

/// Longest time between two attempts.
const DELAY_MAX: Nanos = 5 * SECOND;

/// When and how the files of a replica are read next.
#[derive(Default)]
pub(super) struct Loading {
    /// Whether the replica creates its stream if it finds none.
    is_founder: bool,
    due: Nanos,
    delay: Nanos,
    is_after_fault: bool,
    /// Number of steps of the clock before the last load.
    clock_steps: u64,
    /// Messages whose records were found damaged.
    damaged: Runs,
}

impl Loading {
    pub(super) fn new(is_founder: bool) -> Self {
        Self {
            is_founder,
            ..Self::default()
        }
    }

    pub(super) fn due(&self) -> Nanos {
        self.due
    }

    /// Returns whether the clock has been set since the load. A wrong one may have dropped message
    /// ids.
    pub(super) fn has_old_clock(&self, home: &Home) -> bool {
        self.clock_steps != home.runtime().clock_steps()
    }

    /// Notes the error that has made the contents useless.
    pub(super) fn note_fault(&mut self, fault: &Fault, now: Nanos) {
        self.is_after_fault = true;
        self.delay = match fault {
            Fault::Damaged(sequence) => {
                self.damaged = self.damaged.union(&Runs::from(*sequence..sequence + 1));
                DELAY_MIN
            }
            _ if now > self.due + DELAY_MAX => DELAY_MIN,
            _ => (2 * self.delay).clamp(DELAY_MIN, DELAY_MAX),
        };
        self.due = now + self.delay;
    }

    /// Loads the last checkpoint into the contents and the replicator. Opens the log if it is
    /// closed.
    pub(super) async fn load(
        &mut self,
        contents: &mut Contents,
        replicator: &mut Replicator,
        home: &Home,
    ) -> Result<(), Setback> {
        if self.is_founder {
            super::first_voter::found(contents, home).await?;
            self.is_founder = false;
        }
        self.clock_steps = home.runtime().clock_steps();
        let damaged = self.damaged.clone();
        let found = home
            .on_disk(move |disk, directory| files::replica::open(disk, directory, &damaged))
            .await?;
        self.damaged = Runs::default();
        let checkpoint = found
            .as_ref()
            .map(|it| it.journal.notes.checkpoint.clone())
            .unwrap_or_default();
        // The log comes first, so that the replica votes and appends while it reads its segments.
        home.group.borrow_mut().note_checkpoint(&checkpoint);
        if home.group.borrow().is_closed() {
            home.close_log().await;
            let content = home.on_disk(files::log::read).await?;
            let mut group = home.group.borrow_mut();
            group.open(
                LogFile::new(home.directory.salt(), home.runtime()),
                &content,
                &checkpoint,
            )?;
            if group.replica() != checkpoint.replica
                && (checkpoint.index > 0 || !content.is_empty())
            {
                let name = contents.name();
                match group.has_era_after(checkpoint.term) {
                    true => log::info!(
                        "{name} joins its group again, which goes on from another replica"
                    ),
                    false => log::warn!(
                        "{name} has no log that fits its files, and joins its group as a learner"
                    ),
                }
            }
        }
        if let Some(found) = found {
            let journal = contents
                .load_checkpoint(&home.directory, found, self.is_after_fault)
                .await?;
            replicator.resume(journal, contents);
        }
        self.is_after_fault = false;
        Ok(())
    }
}
