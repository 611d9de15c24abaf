//! The turns of a replica, which drives its stream. REPLICATION.md in this crate explains it.
//!
//! The stream has turns of its own only during a reign. At all other times, the replica changes its
//! contents directly. After any [`Setback`], it loads the last checkpoint and applies the log
//! again.
//!
//! | file | content |
//! | --- | --- |
//! | `first_voter.rs`, `loading.rs` | the start of a group, and recovery |
//! | `catch_up.rs`, `healing.rs` | getting a snapshot, and getting single records |
//! | `room.rs` | the space for a catch-up |
//! | `fetcher.rs`, `supplier.rs`, `mail.rs` | the requests and answers for both |
//! | `threshold.rs` | the waits before and after a reign |
//! | `handover.rs`, `succession.rs` | both sides of a planned handover |
//! | `open_pulls.rs` | the pulls of a leader that fails |
//! | `listing.rs` | a follower in its account |

mod catch_up;
mod fetcher;
mod first_voter;
pub(crate) mod fuzzing;
mod handover;
mod healing;
mod home;
mod listing;
mod loading;
mod mail;
mod open_pulls;
mod room;
mod succession;
mod supplier;
mod threshold;

use std::pin::pin;
use std::rc::Rc;

use bytes::Bytes;

use self::catch_up::CatchUp;
pub(crate) use self::first_voter::Conversion;
use self::handover::{Handover, TallyStart};
use self::healing::Healing;
use self::home::Home;
use self::listing::Listing;
use self::loading::Loading;
use self::mail::{Fetch, Mail, Purpose};
use self::open_pulls::OpenPulls;
use self::succession::{Offer, Succession};
use self::supplier::{Draft, Drafts};
use self::threshold::Threshold;
use crate::api::{Credit, SECOND, status};
use crate::consensus::{OwnerState, SharedGroup};
use crate::files::{Directory, staging};
use crate::format::{Journal, LogPosition, Runs};
use crate::interface::{Member, Nanos, Rule};
use crate::links::{self, protocol};
use crate::replicator::{Replicator, Setback};
use crate::runtime::{NEVER, catch_panic, until};
use crate::stream::{Command, Item, Stream, Timers};

/// Longest time for which a leader takes no input while it waits for a catch-up that loses ground.
const DELAY_MAX: Nanos = SECOND / 4;

/// Shortest time between two such delays.
const DELAY_PERIOD: Nanos = 4 * DELAY_MAX;

/// How far the contents of a replica can be used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The files must be read.
    Unloaded,
    /// The contents have what the files have, which may be nothing.
    Loaded,
    /// The files do not fit the log, so the contents are empty until a catch-up.
    Mismatched,
    /// The replica does nothing until the server restarts.
    Failed,
}

/// The owner of a [`Group`](crate::consensus::Group).
pub(crate) struct Replica {
    home: Home,
    state: State,
    loading: Loading,
    listing: Listing,
    threshold: Threshold,
    tally_start: Option<TallyStart>,
    handover: Option<Handover>,
    /// The offer of the last leader, until this replica begins a reign.
    offer: Option<Offer>,
    succession: Option<Succession>,
    open_pulls: OpenPulls,
    drafts: Drafts,
    healing: Option<Healing>,
    catch_up: Option<CatchUp>,
    /// The first sequence of the leader, if a catch-up has deleted the records before it.
    deleted_before: u64,
    /// Whether the directory may have staged segments.
    may_have_staged: bool,
    /// Time until which a leader takes no input, or 0.
    delayed_until: Nanos,
    next_delay_at: Nanos,
    timers: Timers,
    /// When the replica needs a turn without new input.
    timer: Nanos,
}

impl Replica {
    /// Makes a new stream with this directory the replica of a closed group.
    pub(crate) fn new(
        stream: &mut Stream,
        group: SharedGroup,
        directory: Directory,
        is_founder: bool,
    ) -> Self {
        let account = stream.account().clone();
        let described = group.clone();
        account.streams()[&stream.contents().config().name]
            .summary
            .borrow_mut()
            .group = Some(Rc::new(move || described.borrow().describe()));
        stream.replicate(Replicator::new(
            account.services().clone(),
            group.clone(),
            directory.salt(),
        ));
        Self {
            listing: Listing::new(&account, stream.contents().config()),
            threshold: Threshold::default(),
            tally_start: None,
            handover: None,
            offer: None,
            succession: None,
            open_pulls: OpenPulls::default(),
            drafts: Drafts::default(),
            home: Home {
                account,
                group,
                directory,
            },
            state: State::Unloaded,
            loading: Loading::new(is_founder),
            healing: None,
            catch_up: None,
            deleted_before: 0,
            may_have_staged: true,
            delayed_until: 0,
            next_delay_at: 0,
            timers: Timers::default(),
            timer: 0,
        }
    }

    pub(crate) fn next_timer(&self) -> Nanos {
        self.timer
    }

    /// Does all that is due as the leader or as a follower.
    pub(crate) async fn turn(&mut self, stream: &mut Stream) {
        self.timer = NEVER;
        let result = catch_panic(pin!(async {
            if let Err(setback) = self.work(stream).await {
                self.fall_back(setback, stream).await;
            }
        }))
        .await;
        if let Err(panic) = result {
            self.home.group.borrow_mut().fail(panic.to_string());
            stream.contain(panic);
        }
        let state = self.owner_state(stream);
        let mut group = self.home.group.borrow_mut();
        group.report(state);
        let failure = group.failure().map(str::to_owned);
        if stream.has_ended() {
            group.close();
        }
        drop(group);
        if stream.has_ended() || failure.is_some() {
            self.end_handover(stream);
        }
        if let Some(reason) = failure.filter(|_| self.state != State::Failed) {
            stream.resign(None);
            stream.go_offline(reason);
            self.forget(State::Failed, stream);
            self.timer = 0;
        }
        if self.handover.is_none() {
            let farewell_at = self.threshold.say_farewell(stream, &self.home);
            let pulls_at = self.open_pulls.end_abandoned(stream, &self.home);
            self.timer = self.timer.min(farewell_at).min(pulls_at);
        }
    }

    fn end_handover(&mut self, stream: &mut Stream) {
        if let Some(handover) = self.handover.take() {
            handover.end(stream, &self.home);
        }
    }

    /// Drops the input of a follower, or keeps it for a successor. Returns `false` if the server
    /// stops.
    fn drop_input(&mut self, stream: &mut Stream) -> bool {
        self.drop_input_of(self.home.now(), stream)
    }

    /// Like [`drop_input`](Self::drop_input), for input that had arrived by the time `now`.
    fn drop_input_of(&mut self, now: Nanos, stream: &mut Stream) -> bool {
        let mut items = stream.mailbox().take();
        for item in items.drain() {
            match (item, &mut self.handover) {
                (Item::Command(it), _) if matches!(*it, Command::Stop) => stream.end(),
                (Item::Command(it), None) if matches!(*it, Command::Drain) => {
                    stream.gate().send_farewells()
                }
                (Item::Command(it), Some(handover)) => handover.relay().hold_command(&it, now),
                (Item::Message(to, message), Some(handover)) => {
                    handover.relay().hold(to, message, now)
                }
                (Item::Message(to, pull), None) if to.purpose == links::Purpose::Pull => {
                    let credit = Credit::of(pull.payload).fields();
                    let out = stream.gate().events();
                    protocol::status(out, pull.reply, status::REQUEST_TIMEOUT, &credit);
                    stream.gate().keep_as_farewells();
                }
                _ => {}
            }
        }
        let kept = self.handover.as_mut().map(|it| it.relay().input_bytes());
        stream.mailbox().set_taken(kept.unwrap_or(0));
        !stream.has_ended()
    }

    /// Returns how far the contents have come.
    fn owner_state(&self, stream: &mut Stream) -> OwnerState {
        let (contents, replicator) = stream.replica_parts();
        let is_loaded = self.state == State::Loaded;
        let is_whole = is_loaded && replicator.holes().is_empty();
        let place = replicator.ledger().place();
        OwnerState {
            is_ready: is_whole
                && (self.home.account.is_enabled() || self.home.directory.is_catalogue()),
            applied: replicator.applied().filter(|_| is_whole),
            revision: contents.revision(),
            position: is_loaded.then_some(LogPosition {
                term: place.term,
                index: place.index,
            }),
            catch_up: self.catch_up.as_ref().map(|it| it.state(&self.home)),
            is_relaying: self.handover.is_some(),
        }
    }

    async fn work(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let view = self.home.view();
        if let Some(dismissal) = view.dismissal {
            self.end_handover(stream);
            stream.gate().give_up_answers();
            stream.dismiss(dismissal).await;
            self.home.close_log().await;
            until(|| (!self.home.runtime().has_running_jobs()).then_some(())).await;
            return Ok(());
        } else if stream.replicator().leads() {
            if view.rescue.is_some() {
                return Err(Setback::Outdated);
            }
            return self.lead(view.may_serve, stream).await;
        }
        if !self.drop_input(stream) || self.home.group.borrow().failure().is_some() {
            return Ok(());
        }
        if let Some(handover) = &mut self.handover {
            if handover.advance(stream, &self.home) {
                return Err(Setback::Outdated);
            }
            self.timer = self.home.now() + handover::POLL_PERIOD;
            return Ok(());
        }
        if self.state == State::Unloaded {
            if !view.may_open {
                return Ok(());
            } else if self.home.now() < self.loading.due() {
                self.timer = self.loading.due();
                return Ok(());
            }
            let (contents, replicator) = stream.replica_parts();
            self.loading.load(contents, replicator, &self.home).await?;
            self.state = State::Loaded;
        }
        self.follow(stream).await?;
        let state = self.owner_state(stream);
        self.home.group.borrow_mut().report(state);
        if let Some(era) = self.home.view().rescue {
            let (contents, replicator) = stream.replica_parts();
            return first_voter::rescue(era, contents, replicator, &self.home).await;
        }
        self.handle_mail(stream).await?;
        self.try_to_lead(stream).await?;
        if !stream.replicator().leads() {
            self.fetch(stream).await?;
        }
        Ok(())
    }

    /// Runs one turn of the stream as the leader, and stops serving if the leadership ends.
    async fn lead(&mut self, may_serve: bool, stream: &mut Stream) -> Result<(), Setback> {
        if self.succession.is_some() && !self.succeed(stream).await? {
            return Ok(());
        }
        // A leader that steps down leaves its input to the relay, which keeps its last round short.
        let is_due = match may_serve {
            true => self.delayed_until <= self.home.now(),
            false => !self.has_relay(),
        };
        if is_due {
            self.delayed_until = 0;
            stream.turn().await;
        }
        let announce_at = self.open_pulls.announce(stream, &self.home);
        if let Some(reason) = stream
            .health()
            .failure()
            .filter(|_| stream.replicator().leads())
        {
            // The stream has contained a panic.
            self.home.group.borrow_mut().fail(reason.to_owned());
            return Ok(());
        } else if !may_serve && stream.replicator().leads() && self.step_down(stream).await {
            return Ok(());
        }
        check_reign(stream)?;
        self.handle_mail(stream).await?;
        if let Some(draft) = self.drafts.advance(stream.contents(), &self.home).await? {
            self.supply(draft, stream).await?;
        }
        self.timer = if !self.drafts.is_empty() {
            0
        } else if self.delayed_until > 0 {
            self.delayed_until
        } else {
            stream.next_timer().min(announce_at)
        };
        Ok(())
    }

    /// Advances the [`Succession`] of a new leader. Returns `false` while its input must wait for
    /// that of the previous leader.
    async fn succeed(&mut self, stream: &mut Stream) -> Result<bool, Setback> {
        self.handle_mail(stream).await?;
        if let Some(succession) = &mut self.succession
            && self.home.view().reign != 0
        {
            match succession.advance(stream, &self.home) {
                Some(true) => self.open_pulls.forget(&[succession.reign()]),
                Some(false) => {}
                None => {
                    self.timer = succession.deadline(self.home.now());
                    return Ok(false);
                }
            }
        }
        self.succession = None;
        stream.relay_parts().set_tally(false);
        Ok(true)
    }

    /// Returns whether a stepdown passes the input on.
    fn has_relay(&self) -> bool {
        self.threshold.has_routes() && !self.home.directory.is_catalogue()
    }

    /// Commits all changes, and ends the reign. Returns whether a handover follows, or is awaited.
    async fn step_down(&mut self, stream: &mut Stream) -> bool {
        // Otherwise the contents may have uncommitted changes, and must be dropped at once.
        let hands_over = |it: &Self, stream: &Stream| {
            it.has_relay() && stream.replicator().leads() && it.home.view().reign != 0
        };
        if self.tally_start.is_none() {
            stream.contents().store_watchers();
            self.tally_start =
                hands_over(self, stream).then(|| TallyStart::new(stream, &self.home));
        }
        stream.commit_everything().await;
        self.delayed_until = 0;
        self.timer = 0;
        if !hands_over(self, stream) {
            stream.resign(None);
        } else if (self.tally_start.as_mut()).is_some_and(|it| !it.has_ended(&self.home)) {
            self.timer = self.home.now() + handover::POLL_PERIOD;
            return true;
        } else {
            self.handover = Some(Handover::start(stream, &self.home));
            // The successor has no copy of the input so far.
            self.drop_input_of(0, stream);
        }
        self.tally_start = None;
        self.handover.is_some()
    }

    /// Applies the committed entries.
    async fn follow(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let view = self.home.view();
        if view.is_closed || self.loading.has_old_clock(&self.home) {
            return Err(Setback::Outdated);
        } else if self.state == State::Mismatched && view.is_leader {
            return Err(std::io::Error::other("it is elected before its catch-up").into());
        }
        let (contents, replicator) = stream.replica_parts();
        let applied = replicator.applied();
        replicator.follow(contents).await?;
        if replicator.applied() != applied {
            self.timers.note_input(self.home.now());
        } else if self.timers.take_rest(self.home.now()) {
            contents.rest();
        }
        contents.forget_old_ids();
        contents.search().read_suspects().await?;
        contents.free_space(&self.home.account).await;
        self.listing
            .show(
                contents,
                &self.home.account,
                replicator.ledger().journal().consumers.len(),
            )
            .await?;
        self.timer = replicator
            .next_checkpoint(contents)
            .min(contents.next_id_timer())
            .min(self.timers.rest_at());
        if self.may_have_staged && self.catch_up.is_none() && view.has_appended {
            // Entries have ended the need for them, and no erasure would find them.
            self.home.on_disk(staging::discard).await?;
            self.may_have_staged = false;
        }
        Ok(())
    }

    /// Starts a reign if this replica is elected, and has each record that any replica has.
    async fn try_to_lead(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let (contents, replicator) = stream.replica_parts();
        let is_whole = replicator.holes().is_empty()
            || self
                .healing
                .as_ref()
                .is_some_and(|it| it.is_hopeless(&self.home));
        let is_new = replicator.ledger().lineage().revision().count <= 1;
        let may_serve = self.home.group.borrow().may_begin_reign(is_new);
        if is_whole
            && may_serve
            && self.threshold.may_enter(&self.home)
            && replicator.begin_reign(contents).await?
            && self.drop_input(stream)
        {
            self.healing = None;
            self.catch_up = None;
            // The stream counts its bytes by itself.
            self.listing.set_used(0);
            stream.gate().send_farewells();
            stream
                .mailbox()
                .set_late_fence(self.threshold.late_fence(&self.home));
            stream.lead();
            let fenced_at = self.threshold.entry_at();
            self.succession = (self.offer.take())
                .and_then(|it| Succession::start(it, fenced_at, stream, &self.home));
            if self.succession.is_some() {
                stream.relay_parts().set_tally(true);
            }
            self.timer = 0;
        }
        Ok(())
    }

    /// Asks other replicas for what this one lacks.
    async fn fetch(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let home = &self.home;
        let (contents, replicator) = stream.replica_parts();
        let view = home.view();
        if replicator.holes().is_empty() || view.is_leader {
            self.deleted_before = 0;
        }
        let holes = &replicator
            .holes()
            .without(&Runs::from(0..self.deleted_before));
        if holes.is_empty() {
            self.healing = None;
        } else {
            let healing = self.healing.get_or_insert_with(|| {
                home.runtime().reach(Rule::Hole);
                log::warn!(
                    "{} lacks {} message(s), and asks the other replicas",
                    contents.name(),
                    holes.count()
                );
                Healing::new(home)
            });
            self.timer = self.timer.min(healing.advance(holes, home));
        }
        let needs_snapshot = self.state == State::Mismatched || view.is_full || view.is_behind;
        if !needs_snapshot || !view.knows_leader {
            self.catch_up = None;
        } else if self.catch_up.is_none() {
            self.may_have_staged = true;
            self.catch_up = Some(CatchUp::start(contents.store().last(), home).await?);
        }
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.look_for_room(home).await;
            self.timer = self.timer.min(catch_up.advance(home));
        }
        Ok(())
    }

    async fn handle_mail(&mut self, stream: &mut Stream) -> Result<(), Setback> {
        let all = self.home.group.borrow_mut().take_mail();
        for (member, bytes) in all {
            let supply = match Mail::decode(&bytes) {
                Some(Mail::Supply(supply)) => supply,
                Some(Mail::Fetch(fetch)) => {
                    self.take_request(member, fetch, stream).await?;
                    continue;
                }
                Some(mail) => {
                    self.note_mail(member, mail, &bytes);
                    continue;
                }
                None => continue,
            };
            let (contents, replicator) = stream.replica_parts();
            match (supply.label.purpose, &mut self.healing, &mut self.catch_up) {
                (Purpose::Healing, Some(it), _) => {
                    it.receive(member, &supply, contents, replicator, &self.home)
                        .await?
                }
                (Purpose::CatchUp, _, Some(it)) => {
                    if let Some(first) = it
                        .receive(member, &supply, contents, replicator, &self.home)
                        .await?
                    {
                        self.deleted_before = first;
                        return Err(Setback::Outdated);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Handles mail about pulls and handovers, which is decoded from `bytes`.
    fn note_mail(&mut self, member: Member, mail: Mail, bytes: &Bytes) {
        match mail {
            Mail::Pulls(list) => self.open_pulls.receive(list),
            Mail::PullsEnded(reigns) => self.open_pulls.forget(&reigns),
            Mail::Offer(reign) => self.offer = Some(Offer { member, reign }),
            Mail::Claim(reign) => handover::refuse_claim(member, reign, &self.home),
            Mail::Relayed(reign, relayed) => {
                if let Some(it) = self.succession.as_mut().filter(|it| it.reign() == reign) {
                    it.receive(bytes.slice_ref(relayed), &self.home);
                }
            }
            Mail::Fetch(_) | Mail::Supply(_) => {}
        }
    }

    /// Answers a request for records, or leaves a large one to the next turns of a leader.
    async fn take_request(
        &mut self,
        member: Member,
        fetch: Fetch,
        stream: &mut Stream,
    ) -> Result<(), Setback> {
        let label = fetch.label;
        let draft = Draft::new(member, fetch, stream.replicator());
        if !(label.is_large && label.purpose == Purpose::CatchUp && stream.replicator().leads()) {
            return self.supply(draft, stream).await;
        }
        let now = self.home.now();
        if draft.fetch.is_losing
            && self.next_delay_at <= now
            && self
                .home
                .group
                .borrow_mut()
                .note_losing_follower(&draft.member)
        {
            self.home.runtime().reach(Rule::DelayedRounds);
            self.delayed_until = now + DELAY_MAX;
            self.next_delay_at = now + DELAY_PERIOD;
        }
        self.drafts.add(draft);
        Ok(())
    }

    /// Commits all changes, and sends the answer to a request.
    async fn supply(&mut self, draft: Draft, stream: &mut Stream) -> Result<(), Setback> {
        if !draft.fetch.wanted.is_empty() {
            stream.commit_everything().await;
            check_reign(stream)?;
        }
        let member = draft.member.clone();
        let (contents, replicator) = stream.replica_parts();
        if let Some(answer) = supplier::answer(draft, contents, replicator, &self.home).await? {
            self.home.group.borrow_mut().send_mail(member, answer);
        }
        Ok(())
    }

    /// Drops the contents in memory, and chooses between a reload from the files and a catch-up.
    pub(crate) async fn fall_back(&mut self, setback: Setback, stream: &mut Stream) {
        stream.resign(None);
        self.end_handover(stream);
        let state = OwnerState {
            is_ready: false,
            ..self.owner_state(stream)
        };
        self.home.group.borrow_mut().report(state);
        let (contents, replicator) = stream.replica_parts();
        replicator.take_setback();
        if self.state == State::Loaded {
            self.listing.set_used(contents.store().bytes());
        }
        // The files must be at rest before they are read, whatever becomes of the running jobs.
        while replicator.await_disk(contents).await.is_err() {}
        let mut state = State::Unloaded;
        match setback {
            Setback::Outdated => {}
            Setback::Fault(fault) => {
                log::error!("{} reads its files again: {fault}", contents.name());
                self.loading.note_fault(&fault, self.home.now());
            }
            Setback::Mismatch => {
                log::error!(
                    "{} differs from its leader, and fetches all messages again",
                    contents.name()
                );
                self.home.runtime().reach(Rule::Mismatch);
                state = State::Mismatched;
            }
            Setback::UnknownEntry => self
                .home
                .group
                .borrow_mut()
                .fail("its leader has sent an unknown entry".to_owned()),
        }
        self.forget(state, stream);
        self.timer = 0;
    }

    fn forget(&mut self, state: State, stream: &mut Stream) {
        let (contents, replicator) = stream.replica_parts();
        contents.forget_messages();
        replicator.resume(Journal::default(), contents);
        self.state = state;
        self.tally_start = None;
        self.succession = None;
        self.drafts = Drafts::default();
        self.healing = None;
        self.catch_up = None;
    }
}

/// Fails if the reign of the stream has just ended.
fn check_reign(stream: &mut Stream) -> Result<(), Setback> {
    stream.replica_parts().1.take_setback().map_or(Ok(()), Err)
}
