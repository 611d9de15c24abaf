//! The part of the turn that only a cluster needs: revisions, dismissals, and the reigns of a replica.

use super::Stream;
use super::publish::Intake;
use super::sources::Sources;
use super::stage::Stage;
use crate::api::StreamConfig;
use crate::consensus::Dismissal;
use crate::contents::Contents;
use crate::links::Ping;
use crate::replicator::Replicator;
use crate::store::Fault;

impl Stream {
    /// Applies a configuration unless the stream has a later one, and confirms it after its commit.
    pub(super) async fn revise(
        &mut self,
        revision: u64,
        config: &StreamConfig,
    ) -> Result<(), Fault> {
        if !self.is_serving() || self.health().check_changeable().is_err() {
            return Ok(());
        }
        if self.contents.raise_revision(revision) {
            self.update(config.clone())
                .await
                .or_else(|it| it.split().1)?;
        }
        self.committer
            .show_revision(self.contents.revision(), &self.contents.unwritten());
        Ok(())
    }

    /// Ends all writing, because the files now belong to a replica.
    pub(crate) fn abandon_files(&mut self) {
        self.committer.close();
    }

    /// Ends the stream, but leaves its files. A replica needs no round for that.
    pub(crate) async fn dismiss(&mut self, dismissal: Dismissal) {
        match self.is_replica() {
            true => self.writer.replicator_mut().end_reign(None),
            false => self.come_to_rest().await,
        }
        if dismissal == Dismissal::Deleted {
            self.committer.resign();
            self.sources.leave(self.committer.gate());
        } else {
            self.consumers().resign();
        }
        self.end();
        self.committer.gate().send_farewells();
    }

    /// Ends the subscriptions of a leader that steps down. No message follows the PONG.
    pub(crate) fn stop_listening(&mut self) -> Option<Ping> {
        self.unsubscribe();
        let link = self.account.links()?.files;
        Some(self.account.services().links().ping(link))
    }

    /// Makes a new stream a follower, which has no turns until it [leads](Self::lead).
    pub(crate) fn replicate(&mut self, replicator: Replicator) {
        self.writer.replicate(replicator);
        self.resign(None);
    }

    pub(super) fn is_replica(&self) -> bool {
        self.writer.replicator().is_some()
    }

    /// Returns the parts of a replica that its driver works with.
    pub(crate) fn replica_parts(&mut self) -> (&mut Contents, &mut Replicator) {
        (&mut self.contents, self.writer.replicator_mut())
    }

    pub(crate) fn replicator(&self) -> &Replicator {
        self.writer.replicator().expect("the stream is a replica")
    }

    /// Returns whether a replica has changes that are not committed.
    pub(crate) fn is_ahead(&self) -> bool {
        self.writer.is_ahead(&self.contents, &self.committer)
    }

    /// Starts to serve, because a reign has begun.
    pub(crate) fn lead(&mut self) {
        self.committer.lead(self.contents.store().last());
        self.apply_config();
        self.attach();
    }

    /// Commits all changes of a leader, unless its reign ends first.
    pub(crate) async fn commit_everything(&mut self) {
        while self.is_ahead() {
            if self.committer.has_changes(&self.contents.unwritten()) {
                self.committer.demand_journal();
            }
            self.commit_or_recover().await;
        }
    }

    /// Stops serving, and drops all that lasts only for a reign.
    pub(crate) fn resign(&mut self, fault: Option<Fault>) {
        self.writer.replicator_mut().end_reign(fault);
        self.backups.abort(&self.contents, self.committer.gate());
        self.consumers().resign();

        std::mem::replace(&mut self.sources, Sources::new(self.account.clone())).stop();
        self.intake = Intake::new(self.account.clone(), self.contents.config());
        self.unsubscribe();
        if !self.has_ended() {
            self.stage = Stage::Detached;
        }
    }
}
