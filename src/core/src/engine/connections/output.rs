//! Memory of the outboxes, and the queues of the connections that have data to write.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::mem;

use super::{Connection, Connections, Peer};
use crate::client::ChunkPool;
use crate::engine::Level;
use crate::engine::context::Context;
use crate::engine::interface::log::Log;
use crate::engine::refs::ConnRef;
use crate::engine::schedule::policy::early_flush_bytes;
use crate::engine::schedule::prices::FLUSH_WORK;
use crate::interest::ConnKey;
use crate::proto::encode;
use crate::proto::info::AccountInfo;
use crate::quote::Printable;

/// Whether a connection is queued for the writes at the end of the turn, which it can be only once.
#[derive(Debug, Default)]
pub(super) struct DirtyMark(bool);

impl DirtyMark {
    pub(super) fn is_set(&self) -> bool {
        self.0
    }
}

/// Appends `conn` to `list`. Returns `false` and does nothing if it is already the last one.
#[inline]
fn push_once(list: &mut VecDeque<ConnRef>, conn: ConnRef) -> bool {
    let is_new = list.back() != Some(&conn);
    if is_new {
        list.push_back(conn);
    }
    is_new
}

/// Pending data of all connections.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pool: ChunkPool,
    /// Connections to write at the end of the turn, oldest first.
    dirty: VecDeque<ConnRef>,
    /// Connections that return to `dirty` in the next turn.
    postponed: VecDeque<ConnRef>,
    /// Connections with a PONG. They are written first, so that a large fan-out does not delay it.
    urgent: VecDeque<ConnRef>,
    /// Connections with enough pending data to be written at once.
    large: VecDeque<ConnRef>,
    /// Connections that exceed `max_pending` and must be closed as slow consumers.
    overfull: VecDeque<ConnRef>,
    /// Number of messages that links have not got, because they were full or a route was late.
    dropped_by_links: u64,
}

impl Output {
    /// Returns the memory from which outboxes take their chunks.
    #[inline]
    pub(crate) fn pool(&mut self) -> &mut ChunkPool {
        &mut self.pool
    }

    /// Returns the memory of all outboxes in bytes.
    #[inline]
    pub(crate) fn lent_bytes(&self) -> usize {
        self.pool.lent_bytes()
    }

    /// Queues a connection for the end of the turn. Returns `false` if it was already queued.
    #[inline]
    pub(crate) fn mark_dirty(&mut self, connection: &mut Connection) -> bool {
        if connection.dirty.0 {
            return false;
        }
        connection.dirty.0 = true;
        self.dirty.push_back(connection.id);
        true
    }

    /// Queues a connection that was just taken from the queue for the next turn.
    pub(crate) fn postpone(&mut self, connection: &mut Connection) {
        connection.dirty.0 = true;
        self.postponed.push_back(connection.id);
    }

    /// Makes the postponed connections part of the next flush.
    #[inline]
    pub(crate) fn resume_postponed(&mut self) {
        if !self.postponed.is_empty() {
            self.dirty.append(&mut self.postponed);
        }
    }

    /// Takes the connections that `is_wanted` refuses out of all queues.
    ///
    /// # Cost
    /// Linear in the length of the queues.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(ConnRef) -> bool) {
        let (early, late) = (
            [&mut self.urgent, &mut self.large],
            [&mut self.dirty, &mut self.postponed],
        );
        for queue in early.into_iter().chain(late) {
            queue.retain(|&conn| is_wanted(conn));
        }
    }

    /// Queues a connection for a write after the current operation.
    pub(crate) fn mark_large(&mut self, conn: ConnRef) {
        push_once(&mut self.large, conn);
    }

    /// Queues a connection to be closed as a slow consumer.
    #[cold]
    pub(crate) fn mark_overfull(&mut self, conn: ConnRef) {
        push_once(&mut self.overfull, conn);
    }

    /// Records that `count` messages were not copied, because a connection is full.
    #[cold]
    pub(crate) fn skip_overfull(&mut self, connection: &Connection, count: u64) {
        match connection.is_link() {
            true => self.dropped_by_links += count,
            false => self.mark_overfull(connection.id),
        }
    }

    pub(crate) fn dropped_by_links(&self) -> u64 {
        self.dropped_by_links
    }

    /// Begins the writes at the end of a turn, which replace the early ones. Returns their number.
    #[inline]
    pub(crate) fn begin_flush(&mut self) -> usize {
        self.large.clear();
        self.dirty.len()
    }

    #[inline]
    pub(crate) fn pop_urgent(&mut self) -> Option<ConnRef> {
        self.urgent.pop_front()
    }

    #[inline]
    pub(crate) fn pop_large(&mut self) -> Option<ConnRef> {
        self.large.pop_front()
    }

    #[inline]
    pub(super) fn pop_overfull(&mut self) -> Option<ConnRef> {
        self.overfull.pop_front()
    }

    /// Returns whether connections other than the postponed ones wait for a write.
    #[inline]
    pub(crate) fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Returns the connection at a position in the queue for the end of the turn.
    #[inline]
    pub(crate) fn dirty_at(&self, at: usize) -> Option<ConnRef> {
        self.dirty.get(at).copied()
    }

    #[inline]
    pub(crate) fn has_urgent(&self) -> bool {
        !self.urgent.is_empty()
    }

    #[inline]
    pub(crate) fn has_large(&self) -> bool {
        !self.large.is_empty()
    }

    #[inline]
    pub(crate) fn has_overfull(&self) -> bool {
        !self.overfull.is_empty()
    }

    /// Returns whether no connection waits for a write, not even in the next turn.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.postponed.is_empty()
    }

    /// Returns the connections that wait for a write.
    pub(super) fn queued(&self) -> impl Iterator<Item = ConnRef> {
        self.dirty.iter().chain(&self.postponed).copied()
    }
}

impl Connections {
    /// Takes the connection that has waited longest for a write. Returns `None` if there is none,
    /// or if it has been released.
    #[inline]
    pub(crate) fn pop_dirty(&mut self) -> Option<ConnKey> {
        let connection = self.table.find_mut(self.output.dirty.pop_front()?)?;
        connection.dirty.0 = false;
        Some(connection.id.key())
    }

    /// Appends protocol lines to the outbox of a connection, unless it has ended or is a device.
    pub(crate) fn send(&mut self, cx: &mut Context, key: ConnKey, lines: &[u8]) {
        let connection = &self[key];
        if connection.is_device() {
            return;
        } else if connection.is_traced && connection.is_open() {
            trace_sent(&mut cx.log, &connection.peer, lines);
        }
        self.send_bytes(cx, key, lines);
    }

    /// Appends lines or packets to the outbox of a connection, unless it has ended.
    #[inline(always)]
    pub(crate) fn send_bytes(&mut self, cx: &mut Context, key: ConnKey, lines: &[u8]) {
        let (connection, output) = self.with_output(key);
        if !connection.is_open() {
            return;
        }
        connection.outbox.push(&mut output.pool, lines, &[]);
        cx.quota.charge(lines.len());
        let (pending, limits) = (connection.outbox.pending_bytes(), &cx.config.limits);

        if pending > limits.pending_bytes_max && connection.takes_no_lines(cx) {
            output.mark_overfull(connection.id);
        } else if pending >= early_flush_bytes(limits) && !connection.is_blocked {
            output.mark_large(connection.id);
        }
        output.mark_dirty(connection);
    }

    /// Sends `-ERR '<text>'` without closing the connection. An internal client gets no errors.
    pub(crate) fn send_error(&mut self, cx: &mut Context, key: ConnKey, text: &str) {
        if !self[key].is_internal() {
            self.send(cx, key, &encode::error_line(text));
        }
    }

    /// Sends `+OK` if the client is verbose.
    pub(crate) fn confirm(&mut self, cx: &mut Context, key: ConnKey) {
        if self[key].client.verbose {
            self.send(cx, key, encode::OK);
        }
    }

    pub(crate) fn send_info(&mut self, cx: &mut Context, key: ConnKey) {
        self.send_info_with(cx, key, false);
    }

    /// Sends INFO. With `is_lame_duck`, it asks the client to move to another server.
    pub(crate) fn send_info_with(&mut self, cx: &mut Context, key: ConnKey, is_lame_duck: bool) {
        let (connection, accounts) = (&self[key], &cx.config.accounts);
        let Connection { peer, nonce, .. } = connection;
        let has_own_info = accounts.is_configured() || connection.terms().is_some();
        let mut info = Cow::Borrowed(cx.config.info_for(peer.kind));
        if let Some(account) = connection.home().filter(|_| has_own_info) {
            let info = info.to_mut();
            info.max_payload = connection.payload_bytes_max(&cx.config.limits);
            info.account = Some(AccountInfo {
                connect_info: true,
                remote_account: account.name().to_string(),
                acc_is_sys: accounts.system().is_some_and(|it| it.id() == account.id()),
            });
        }
        if is_lame_duck {
            info.to_mut().ldm = true;
        }
        let line = info.line(peer.cid, peer.ip, nonce.as_deref());
        self.send(cx, key, &line);
    }

    /// Answers the PING of a client, ahead of the data for other connections.
    pub(crate) fn send_pong(&mut self, cx: &mut Context, key: ConnKey) {
        let (connection, output) = self.with_output(key);
        let client = &mut connection.client;
        let is_first = client.is_connected && !client.had_first_pong;
        client.had_first_pong |= is_first;
        let missed_info =
            is_first && client.protocol >= 1 && mem::take(&mut connection.misses_info);
        if push_once(&mut output.urgent, connection.id) {
            cx.quota.charge(FLUSH_WORK);
        }
        self.send(cx, key, encode::PONG);
        if missed_info {
            self.send_info(cx, key);
        }
        if is_first {
            self.plan_first_ping(cx, key);
        }
    }
}

impl Connection {
    /// Logs protocol lines that are sent to this connection, if it is traced.
    pub(crate) fn trace_sent(&self, cx: &mut Context, lines: &[u8]) {
        if self.is_traced {
            trace_sent(&mut cx.log, &self.peer, lines);
        }
    }
}

/// Logs lines that the server sends, for example `<<- [PONG]`. For a client, only the first line is
/// logged. INFO is never logged, and neither is CONNECT, which contains a password.
///
/// # Cost
/// Linear in the length of `lines`, which were charged when they were sent.
#[cold]
fn trace_sent(log: &mut Log, peer: &Peer, lines: &[u8]) {
    let is_server = !peer.kind.has_clients();
    let count = if is_server { usize::MAX } else { 1 };
    for line in lines.split(|&byte| byte == b'\n').take(count) {
        let line = line.trim_ascii_end();
        if line.is_empty() || line.starts_with(b"INFO ") || line.starts_with(b"CONNECT ") {
            continue;
        }
        let text = match is_server {
            true => Printable(line).to_string(),
            false => {
                let line = line.strip_prefix(b"+").unwrap_or(line);
                Printable(line).to_string().replace('\'', "")
            }
        };
        log.add(Level::Trace, peer, format_args!("<<- [{text}]"));
    }
}
