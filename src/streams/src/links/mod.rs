//! Output to the links, with its limits, and questions about interest.

mod barrier;
mod fences;
pub(crate) mod protocol;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use gnatsd_core::link::members::LATE_MARK;

pub(crate) use self::barrier::{Barrier, Flush};
use self::fences::Fences;
use crate::interface::{
    LinkCommand, LinkId, Pacing, Question, Receivers, RouteCommand, TAKEN_BYTES_UNREPORTED_MAX,
};
use crate::runtime::{Guarded, IdMap, Runtime, TaskId};

/// Bytes that may wait for the link of one consumer.
const WINDOW_BYTES: usize = 256 << 10;

/// Limit for the unsent bytes of all consumers. Beyond it, each consumer gets the smallest window
/// that cannot stall.
const ALL_WINDOWS_BYTES: usize = 64 << 20;

/// Bytes of answers beyond which the links are *congested*, and requests wait or are refused.
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// Kind of the messages that a subscription receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Api,
    Publish,
    DirectGet,
    Pull,
    Acknowledgement,
    FlowControl,
    /// Deliveries from a mirrored stream or a source.
    Source,
    /// The answer to the request with which a mirror or source creates its consumer.
    SourceAnswer,
    /// Acknowledgements for the chunks of a backup.
    Backup,
    /// The chunks of a restore.
    Restore,
    /// Acknowledgements whose subjects name the domain and the account.
    LongAcknowledgement,
    /// Answers for flow control whose subjects name the domain and the account.
    LongFlowControl,
    /// Second copies of published messages, which a handover counts.
    Tally,
}

impl Purpose {
    /// All values in their order.
    pub(crate) const ALL: [Self; 13] = [
        Self::Api,
        Self::Publish,
        Self::DirectGet,
        Self::Pull,
        Self::Acknowledgement,
        Self::FlowControl,
        Self::Source,
        Self::SourceAnswer,
        Self::Backup,
        Self::Restore,
        Self::LongAcknowledgement,
        Self::LongFlowControl,
        Self::Tally,
    ];
}

/// Destination of the messages of a subscription. It is the sid, so no table is needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub(crate) purpose: Purpose,
    pub(crate) task: TaskId,
    /// Id of the consumer, of the attempt of a source, or of a backup. Otherwise it only makes the
    /// sid unique.
    pub(crate) id: u64,
}

impl Address {
    pub(crate) const API: Self = Self {
        purpose: Purpose::Api,
        task: 0,
        id: 0,
    };

    /// Address of the messages from the registrars of other clusters.
    pub(crate) const CLUSTERS: Self = Self { id: 1, ..Self::API };

    fn sid(self) -> String {
        format!(
            "{}{}.{}",
            char::from(b'a' + self.purpose as u8),
            self.task,
            self.id
        )
    }

    #[inline]
    pub(crate) fn parse(sid: &[u8]) -> Option<Self> {
        let (letter, numbers) = sid.split_first()?;
        let mut numbers = numbers.split(|byte| *byte == b'.').map(protocol::number);
        Some(Self {
            purpose: *Purpose::ALL.get(usize::from(letter.wrapping_sub(b'a')))?,
            task: numbers.next()??,
            id: numbers.next()??,
        })
    }
}

/// A PING on a link, by its number. Its PONG confirms all earlier changes of subscriptions.
#[derive(Clone, Copy)]
pub(crate) struct Ping(LinkId, u64);

impl Ping {
    pub(crate) fn link(self) -> LinkId {
        self.0
    }
}

/// Place for the answer to a question, and for the interest version for which it holds.
pub(crate) type PendingAnswer = Rc<Cell<Option<(bool, u64)>>>;

/// A subscription for the messages of a stream, whose publishers can be held.
pub(crate) struct Inlet {
    pub(crate) link: LinkId,
    pub(crate) account: String,
    pub(crate) subject: String,
}

#[derive(Default)]
struct Link {
    is_throttled: bool,
    is_pausable: bool,
    /// Bytes that are sent or held back, and that the server has not taken yet.
    charged: usize,
    pings: u64,
    pongs: u64,
}

/// Sums of the charged bytes of all links.
#[derive(Default)]
struct Charged {
    /// Bytes of the links that are not throttled.
    answers: usize,
    /// Bytes of the throttled links, which belong to consumers and backups.
    deliveries: usize,
}

impl Charged {
    fn of(&mut self, link: &Link) -> &mut usize {
        match link.is_throttled {
            false => &mut self.answers,
            true => &mut self.deliveries,
        }
    }
}

#[derive(Default)]
struct State {
    links: IdMap<LinkId, Link>,
    commands: Vec<LinkCommand>,
    charged: Charged,
    waiting_for_room: BTreeSet<TaskId>,
    waiting_for_pongs: Vec<(Vec<Ping>, LinkId, Vec<u8>)>,
    questions: IdMap<u64, (TaskId, PendingAnswer)>,
    /// The links on which each task has subscribed.
    subscribers: IdMap<TaskId, Vec<LinkId>>,
    /// The inlets of a member, by the tasks and ids of their addresses.
    inlets: BTreeMap<(TaskId, u64), Rc<Inlet>>,
}

/// The [links](crate::interface::LinkCommand) of all accounts and consumers, with their unsent
/// commands.
pub(crate) struct Links {
    runtime: Rc<Runtime>,
    state: Guarded<State>,
    interest_version: Cell<u64>,
    /// Only a member has fences.
    fences: Option<RefCell<Fences>>,
}

impl Links {
    pub(crate) fn new(runtime: Rc<Runtime>, is_clustered: bool) -> Self {
        Self {
            fences: is_clustered.then(RefCell::default),
            runtime,
            state: Guarded::default(),
            interest_version: Cell::new(0),
        }
    }

    /// Returns whether no panic has interrupted a change of the links.
    pub(crate) fn is_intact(&self) -> bool {
        self.state.is_intact()
    }

    pub(crate) fn command(&self, command: LinkCommand) {
        self.state.change(|state| state.commands.push(command));
    }

    /// Moves the commands so far to `commands`.
    pub(crate) fn take_commands(&self, commands: &mut Vec<LinkCommand>) {
        self.state
            .change(|state| commands.append(&mut state.commands));
    }

    pub(crate) fn open(&self, account: &str, pacing: Pacing) -> LinkId {
        let link = LinkId(self.runtime.next_id());
        self.state.change(|state| {
            state.links.insert(
                link,
                Link {
                    is_throttled: pacing != Pacing::Never,
                    ..Link::default()
                },
            );
        });
        self.command(LinkCommand::Open {
            link,
            account: account.to_owned(),
            pacing,
        });
        link
    }

    /// Opens a link for the messages of streams in files.
    pub(crate) fn open_pausable(&self, account: &str) -> LinkId {
        let link = self.open(account, Pacing::Never);
        self.state.change(|state| {
            state
                .links
                .entry(link)
                .and_modify(|link| link.is_pausable = true);
        });
        link
    }

    pub(crate) fn is_pausable(&self, link: LinkId) -> bool {
        self.state
            .get()
            .links
            .get(&link)
            .is_some_and(|link| link.is_pausable)
    }

    /// Forgets all links, because the server has stopped. All questions get the answer "no".
    pub(crate) fn end(&self) {
        self.state
            .change(std::mem::take)
            .questions
            .values()
            .for_each(|(_, answer)| answer.set(Some((false, self.interest_version()))));
    }

    pub(crate) fn is_open(&self, link: LinkId) -> bool {
        self.state.get().links.contains_key(&link)
    }

    pub(crate) fn close(&self, link: LinkId) {
        self.refund(link, usize::MAX);
        if self
            .state
            .change(|state| state.links.remove(&link))
            .is_some()
        {
            self.command(LinkCommand::Close(link));
        }
    }

    /// Counts bytes against the room of a link.
    pub(crate) fn charge(&self, link: LinkId, bytes: usize) {
        self.state.change(|state| {
            if let Some(link) = state.links.get_mut(&link) {
                link.charged += bytes;
                *state.charged.of(link) += bytes;
            }
        });
    }

    /// Gives back the room of bytes that have been taken or dropped.
    pub(crate) fn refund(&self, link: LinkId, bytes: usize) {
        self.state.change(|state| {
            if let Some(link) = state.links.get_mut(&link) {
                *state.charged.of(link) -= bytes.min(link.charged);
                link.charged = link.charged.saturating_sub(bytes);
            }
        });
    }

    pub(crate) fn send(&self, link: LinkId, bytes: Vec<u8>) {
        /// Length up to which a copy is cheaper than another command.
        const MERGED_BYTES_MAX: usize = 1024;
        if bytes.is_empty() || !self.is_open(link) {
            return;
        }
        self.charge(link, bytes.len());
        self.state
            .change(|State { commands, .. }| match commands.last_mut() {
                Some(LinkCommand::Send(last, before))
                    if *last == link && bytes.len() <= MERGED_BYTES_MAX =>
                {
                    before.extend(bytes)
                }
                _ => commands.push(LinkCommand::Send(link, bytes)),
            });
    }

    /// Returns how many bytes a consumer may add to its link. Its last message may exceed this.
    pub(crate) fn room(&self, link: Option<LinkId>) -> usize {
        let state = self.state.get();
        let window = if state.charged.deliveries < ALL_WINDOWS_BYTES {
            WINDOW_BYTES
        } else {
            TAKEN_BYTES_UNREPORTED_MAX
        };
        window.saturating_sub(
            link.and_then(|link| state.links.get(&link))
                .map_or(0, |link| link.charged),
        )
    }

    /// Returns whether the link of a consumer holds so much that no request may add a status.
    pub(crate) fn is_backed_up(&self, link: Option<LinkId>) -> bool {
        link.and_then(|link| Some(self.state.get().links.get(&link)?.charged))
            > Some(ALL_WINDOWS_BYTES)
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.state.get().charged.answers > ANSWER_BYTES_MAX
    }

    /// Returns whether a further answer has room. If not, the current task is woken when it may.
    #[inline]
    pub(crate) fn has_room_or_wakes(&self) -> bool {
        let is_congested = self.is_congested();
        if is_congested {
            self.wake_on_room();
        }
        !is_congested
    }

    /// Lets the current task be woken when any link has more room, or a fence ends.
    pub(crate) fn wake_on_room(&self) {
        self.state.change(|state| {
            state.waiting_for_room.insert(self.runtime.task());
        });
    }

    /// Returns the tasks that have called [`wake_on_room`](Self::wake_on_room), and forgets them.
    pub(crate) fn take_waiting_tasks(&self) -> BTreeSet<TaskId> {
        self.state
            .change(|state| std::mem::take(&mut state.waiting_for_room))
    }

    pub(crate) fn subscribe(&self, link: LinkId, subject: &str, queue: &str, address: Address) {
        if protocol::has_separator(subject.as_bytes()) || protocol::has_separator(queue.as_bytes())
        {
            return;
        }
        self.add_subscriber(address.task, link);
        let blank = if queue.is_empty() { "" } else { " " };
        self.send(
            link,
            format!("SUB {subject}{blank}{queue} {}\r\n", address.sid()).into(),
        );
    }

    /// Sets or removes the name that traces show for the subscription of a stream.
    pub(crate) fn name_stream(&self, address: Address, name: Option<&str>) {
        self.command(LinkCommand::NameStream(address.sid(), name.map(Box::from)));
    }

    fn add_subscriber(&self, task: TaskId, link: LinkId) {
        self.state.change(|state| {
            let own = state.subscribers.entry(task).or_default();
            own.retain(|other| *other != link && state.links.contains_key(other));
            own.push(link);
        });
    }

    /// Returns whether a task has ever subscribed on an open link. Returns `None` if it has no
    /// subscriptions at all.
    #[inline]
    pub(crate) fn has_subscribed(&self, task: TaskId, link: LinkId) -> Option<bool> {
        Some(self.state.get().subscribers.get(&task)?.contains(&link))
    }

    /// Forgets the subscriptions of a task that has ended.
    pub(crate) fn forget_subscriber(&self, task: TaskId) {
        self.state.change(|state| {
            state.subscribers.remove(&task);
            let own = (task, 0)..=(task, u64::MAX);
            state.inlets.extract_if(own, |_, _| true).for_each(drop);
        });
    }

    /// Adds or removes the inlet of a subscription.
    pub(crate) fn set_inlet(&self, address: Address, inlet: Option<Inlet>) {
        let key = (address.task, address.id);
        self.state.change(|state| match inlet {
            Some(inlet) => drop(state.inlets.insert(key, inlet.into())),
            None => drop(state.inlets.remove(&key)),
        });
    }

    pub(crate) fn inlet(&self, task: TaskId, id: u64) -> Option<Rc<Inlet>> {
        self.state.get().inlets.get(&(task, id)).cloned()
    }

    pub(crate) fn unsubscribe(&self, link: LinkId, address: Address) {
        self.send(link, format!("UNSUB {}\r\n", address.sid()).into());
    }

    pub(crate) fn ping(&self, link: LinkId) -> Ping {
        self.send(link, b"PING\r\n".into());
        let count = |link: &mut Link| {
            link.pings += 1;
            link.pings
        };
        Ping(
            link,
            self.state
                .change(|state| state.links.get_mut(&link).map_or(0, count)),
        )
    }

    pub(crate) fn note_pong(&self, link: LinkId) {
        match &self.fences {
            Some(fences) => fences.borrow_mut().hold_pong(link),
            None => self.count_pong(link),
        }
    }

    /// Plans the fence of a new leader and returns its number, if the server has routes.
    pub(crate) fn plan_fence(&self, is_for_leader: bool) -> Option<u64> {
        Some(self.fences.as_ref()?.borrow_mut().plan(is_for_leader))
    }

    pub(crate) fn is_fenced(&self, number: u64) -> bool {
        self.fences.iter().all(|it| it.borrow().has_ended(number))
    }

    /// Returns whether a route was late for the fence with this number, or for a later one.
    fn has_late_route(&self, number: u64) -> bool {
        self.fences
            .iter()
            .any(|it| it.borrow().has_late_route(number))
    }

    /// Splits the sid of a late message into its address and the number of its fence.
    pub(crate) fn parse_late(&self, sid: &[u8]) -> Option<(Address, u64)> {
        let at = memchr::memchr(LATE_MARK, sid)?;
        let mark = u32::try_from(protocol::number(&sid[at + 1..])?).ok()?;
        let fence = self.fences.as_ref()?.borrow().complete(mark);
        Some((Address::parse(&sid[..at])?, fence))
    }

    /// Returns the command for the next fence, if that is due.
    pub(crate) fn start_fence(&self) -> Option<RouteCommand> {
        self.fences.as_ref()?.borrow_mut().start()
    }

    /// Counts the PONGs that have waited for a fence, and sends what they confirm.
    pub(crate) fn end_fence(&self, number: u64, has_late_route: bool) {
        if let Some(fence) = self
            .fences
            .as_ref()
            .and_then(|it| it.borrow_mut().end(number, has_late_route))
        {
            fence
                .pongs
                .into_iter()
                .for_each(|link| self.count_pong(link));
            self.send_confirmed();
        }
    }

    fn count_pong(&self, link: LinkId) {
        self.state.change(|state| {
            state.links.entry(link).and_modify(|link| link.pongs += 1);
        });
    }

    /// Returns whether the PONG has arrived, or never will.
    pub(crate) fn is_confirmed(&self, Ping(link, number): Ping) -> bool {
        self.state
            .get()
            .links
            .get(&link)
            .is_none_or(|link| link.pongs >= number)
    }

    /// Returns whether every PING has its PONG.
    pub(crate) fn are_all_confirmed(&self) -> bool {
        self.state
            .get()
            .links
            .values()
            .all(|link| link.pongs >= link.pings)
    }

    /// Sends bytes as soon as `pings` are confirmed.
    pub(crate) fn send_after(&self, pings: Vec<Ping>, link: LinkId, bytes: Vec<u8>) {
        if pings.iter().all(|ping| self.is_confirmed(*ping)) {
            self.send(link, bytes);
        } else {
            self.charge(link, bytes.len());
            self.state
                .change(|state| state.waiting_for_pongs.push((pings, link, bytes)));
        }
    }

    /// Sends the bytes whose PINGs have all been answered.
    pub(crate) fn send_confirmed(&self) {
        let waiting = self
            .state
            .change(|state| std::mem::take(&mut state.waiting_for_pongs));
        for (pings, link, bytes) in waiting {
            self.refund(link, bytes.len());
            self.send_after(pings, link, bytes);
        }
    }

    pub(crate) fn interest_version(&self) -> u64 {
        self.interest_version.get()
    }

    pub(crate) fn set_interest_version(&self, version: u64) {
        self.interest_version.set(version);
    }

    /// Asks whether a subject has receivers. The answer wakes the current task.
    pub(crate) fn ask(&self, link: LinkId, subject: &[u8], receivers: Receivers) -> PendingAnswer {
        if !self.is_open(link) {
            return Rc::new(Cell::new(Some((false, self.interest_version()))));
        }
        self.await_answer(|id| {
            LinkCommand::Ask(Question {
                id,
                link,
                subject: subject.into(),
                receivers,
            })
        })
    }

    /// Sends a command with the id of its answer, which wakes the current task.
    fn await_answer(&self, command: impl FnOnce(u64) -> LinkCommand) -> PendingAnswer {
        let id = self.runtime.next_id();
        let answer = PendingAnswer::default();
        self.state.change(|state| {
            state
                .questions
                .insert(id, (self.runtime.task(), answer.clone()));
        });
        self.command(command(id));
        answer
    }

    /// Stores the answer to a question, and returns the task to wake.
    pub(crate) fn note_answer(&self, id: u64, has_receivers: bool) -> Option<TaskId> {
        let (task, answer) = self.state.change(|state| state.questions.remove(&id))?;
        answer.set(Some((has_receivers, self.interest_version())));
        Some(task)
    }
}
