//! Reads from a connection, and divides its input into operations. This is the first step on the
//! path of a PUB.

use super::mqtt::{self, FromDevice};
use super::publish::{Operation, handle_publish};
use super::translated::handle_translated;
use super::{Handled, links, operations, publish};
use crate::client::CloseReason;
use crate::engine::connections::{
    CatchUp, Farewell, INTERNAL_LIMITS, PARTIAL_INPUT_COPIED_BYTES_MAX, Protocol, Wait,
};
use crate::engine::deliver::Blocked;
use crate::engine::imports;
use crate::engine::output::confirm_input;
use crate::engine::output::flush_large;
use crate::engine::parts::{Parts, apply_interest};
use crate::engine::peers::FullLane;
use crate::engine::schedule::prices::{OPERATION_BYTE_WORK, READ_WORK, RECEIVED_BYTES_PER_WORK};
use crate::engine::schedule::{Class, Job};
use crate::engine::{Edge, Engine, Mutant, Received};
use crate::interest::ConnKey;
use crate::mqtt::End;
use crate::proto::{self, Op, ParseError, ParseLimits, Parsed, encode};

/// Returns whether `held` bytes are enough to parse an operation of `needed` bytes again. A wrong
/// end of the payload can be found one byte early.
#[inline]
fn may_be_complete(held: usize, needed: usize) -> bool {
    held + 1 >= needed
}

/// Closes a client whose `input`, which follows `offset` handled bytes, cannot be parsed.
#[cold]
fn refuse_input(
    parts: &mut Parts,
    key: ConnKey,
    (input, offset): (&[u8], usize),
    limits: &ParseLimits,
    mut error: ParseError,
) -> Handled {
    publish::check_unterminated(parts, key, input, limits);
    if let ParseError::UnknownOperation { at, .. } = &mut error {
        *at += offset;
    }
    parts.connections.refuse_input(&mut parts.cx, key, &error);
    Handled::Done(0)
}

/// Lets a connection wait until a lane has room.
fn await_room(parts: &mut Parts, key: ConnKey, lane: FullLane) {
    let connection = &mut parts.connections[key];
    connection.stall(&parts.cx, Wait::Room);
    parts.cx.stats.lane_stalls += 1;
    (parts.peers).take_ticket(connection.id(), &mut connection.ticket, lane);
}

impl Engine {
    /// Reads at most `bytes_max` bytes from a connection and handles its input. Queues it again if
    /// it may have more. Returns the number of received bytes.
    pub(in crate::engine) fn serve(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        bytes_max: usize,
    ) -> usize {
        let start = self.parts.cx.quota.spent();
        let (received, has_more) = self.read(edge, key, bytes_max);
        if self.parts.cx.is_cluster_shard && received > 0 {
            confirm_input(&mut self.parts, key, received);
        }
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        if let turns @ 1.. = cx.quota.debt(start)
            && connections[key].is_open()
        {
            connections[key].wait(Wait::Debt);
            cx.jobs.push(Job::Repay(connections[key].id(), turns));
        } else if has_more {
            connections[key].mark_ready(cx, Class::Busy);
        }
        received
    }

    /// Returns the number of received bytes, and whether there may be more input.
    #[inline(always)]
    fn read(&mut self, edge: &mut impl Edge, key: ConnKey, bytes_max: usize) -> (usize, bool) {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        let connection = &connections[key];
        if !connection.is_active() {
            return (0, connections.discard_input(cx, edge, key));
        }
        if connection.catch_up == CatchUp::Ended {
            connections.end(cx, key, CloseReason::ClientClosed, Farewell::Flush);
            return (0, false);
        }
        if connection.is_watched() && connection.is_device() && !self.serve_session(edge, key) {
            return (0, self.parts.connections[key].is_active());
        }
        let (connection, buffers) = self.parts.connections.with_input(key);
        if connection.has_backlog {
            let input = buffers.take(&mut connection.input);
            self.handle_owned_input(edge, key, input);
            let connection = &self.parts.connections[key];
            if connection.has_backlog || !connection.is_active() {
                return (0, connection.is_active());
            }
        }
        let (received, asked) = self.receive(edge, key, bytes_max);
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        cx.quota.charge(READ_WORK + edge.take_read_overhead());
        let connection = &mut connections[key];
        connection.record_read(cx.now);
        match received {
            Received::Bytes(n) => {
                connection.has_new_input = true;
                cx.quota.charge(n / RECEIVED_BYTES_PER_WORK);
                let has_more = n == asked || connection.has_backlog || edge.has_more_input();
                if connection.is_active() && !has_more {
                    edge.arm_read(key);
                }
                return (n, connection.is_active() && has_more);
            }
            Received::Blocked => edge.arm_read(key),
            _ => self.end_input(edge, key, received),
        }
        (0, false)
    }

    /// Ends a connection whose input has ended or failed.
    #[cold]
    fn end_input(&mut self, edge: &mut impl Edge, key: ConnKey, received: Received) {
        if self.parts.connections[key].is_device() && !self.leave_session(edge, key) {
            return;
        }
        let (reason, how) = match received {
            // The client may have closed only its write side, and still expect earlier messages.
            Received::Eof if !self.catch_up(edge, key, CatchUp::Ended) => return,
            Received::Eof => (CloseReason::ClientClosed, Farewell::Flush),
            Received::Invalid => (CloseReason::ReadError, Farewell::Linger),
            _ => (CloseReason::ReadError, Farewell::AtOnce),
        };
        (self.parts.connections).end(&mut self.parts.cx, key, reason, how);
    }

    /// Reads once and handles the input. Returns the result and the number of bytes that were asked
    /// for.
    #[inline(always)]
    fn receive(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        bytes_max: usize,
    ) -> (Received, usize) {
        let (connection, buffers) = self.parts.connections.with_input(key);
        let (held, asked) = (connection.input.len(), buffers.read_bytes(bytes_max));
        connection.catch_up = CatchUp::Behind;
        if connection.input_needed.max(held) > PARTIAL_INPUT_COPIED_BYTES_MAX {
            return self.receive_large(edge, key, asked);
        }
        let mut buffer = buffers.lend_shared();
        if held > 0 {
            buffer[..held].copy_from_slice(&connection.input);
        }
        let received = edge.receive(key, &mut buffer[held..held + asked]);
        if let Received::Bytes(n) = received {
            buffers.discard(&mut connection.input);
            self.prepare_input(edge);
            let input = &buffer[..held + n];
            self.parts
                .cx
                .quota
                .advance_pick(n / RECEIVED_BYTES_PER_WORK);
            let handled = self.handle_input(edge, key, input);
            self.parts.cx.quota.end_advance(n / RECEIVED_BYTES_PER_WORK);
            if let rest @ [_, ..] = &input[handled..] {
                self.parts
                    .connections
                    .keep_input(&mut self.parts.cx, key, rest);
            }
        }
        self.parts.connections.input_mut().return_shared(buffer);
        (received, asked)
    }

    /// Like [`receive`](Self::receive), for an operation that has a buffer of its own.
    #[inline(never)]
    fn receive_large(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        bytes_max: usize,
    ) -> (Received, usize) {
        let (received, asked) = self.parts.connections.receive_large(edge, key, bytes_max);
        let (connection, buffers) = self.parts.connections.with_input(key);
        if matches!(received, Received::Bytes(_))
            && may_be_complete(connection.input.len(), connection.input_needed)
        {
            let input = buffers.take(&mut connection.input);
            self.prepare_input(edge);
            self.handle_owned_input(edge, key, input);
        }
        (received, asked)
    }

    /// Applies the options and the interest that a client may have known when it sent its input
    /// (rule K3).
    #[inline(always)]
    fn prepare_input(&mut self, edge: &mut impl Edge) {
        if !self.parts.cx.is_mutant(Mutant::LateOptions) {
            self.poll_config(edge, self.parts.cx.now);
        }
        if !self.parts.cx.is_mutant(Mutant::UnseenInterest) {
            apply_interest(&mut self.parts, edge);
        }
    }

    /// Handles input in a buffer of its own.
    ///
    /// If nothing was handled, the connection keeps the buffer. If it contains a large message, the
    /// receivers may keep it.
    #[inline(never)]
    fn handle_owned_input(&mut self, edge: &mut impl Edge, key: ConnKey, input: Vec<u8>) {
        let handle = |engine: &mut Engine, edge: &mut _, input: &[u8]| {
            let at = engine.handle_input(edge, key, input);
            if (1..input.len()).contains(&at) {
                engine
                    .parts
                    .connections
                    .keep_input(&mut engine.parts.cx, key, &input[at..]);
            }
            at
        };
        let (at, input) = if input.len() >= self.parts.cx.config.limits.large_message_bytes {
            let input = self.parts.connections.input_mut().begin_sharing(input);
            let at = handle(self, edge, &input);
            let Some(input) = self
                .parts
                .connections
                .input_mut()
                .end_sharing(input, at == 0)
            else {
                return;
            };
            (at, input)
        } else {
            (handle(self, edge, &input), input)
        };
        let connections = &mut self.parts.connections;
        if at == 0 && !input.is_empty() {
            connections[key].input = connections.input_mut().hold_buffer(input);
        } else {
            connections.recycle_input(input);
        }
    }

    /// Handles operations until `input` has no complete one, the connection must wait, or its share
    /// ends. Returns the number of bytes that are no longer needed.
    fn handle_input(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) -> usize {
        let connection = &self.parts.connections[key];
        let (at, stop) = if (connection.had_early_pong | self.parts.connections.is_reloading())
            && !self.admit_input(edge, key, input)
        {
            (0, Handled::Blocked(Blocked::Waiting))
        } else if let needed = self.parts.connections[key].input_needed
            && !may_be_complete(input.len(), needed)
        {
            (0, Handled::Incomplete(needed))
        } else {
            self.handle_operations(edge, key, input)
        };
        let connection = &mut self.parts.connections[key];
        if !connection.is_open() {
            return input.len();
        }
        (connection.input_needed, connection.has_backlog) = match stop {
            Handled::Incomplete(needed) => (needed, false),
            _ => (0, at < input.len()),
        };
        if at > 0 {
            // The connection has been served, so its next wait starts at the end of the queue.
            connection.ticket = 0;
        }
        if let Handled::Blocked(Blocked::Room(lane)) = stop {
            await_room(&mut self.parts, key, lane);
        }
        at
    }

    /// Delivers the messages that an early PONG has overtaken, and applies new options to a client.
    /// Returns whether its input can be handled now.
    #[cold]
    fn admit_input(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) -> bool {
        if input != encode::PING && std::mem::take(&mut self.parts.connections[key].had_early_pong)
        {
            self.catch_up(edge, key, CatchUp::Done);
        }
        let Parts {
            cx,
            connections,
            interest,
            ..
        } = &mut self.parts;
        connections.update_client(cx, interest, edge, key);
        connections[key].is_active()
    }

    /// Returns the number of handled bytes, and the result of the last operation.
    #[inline(always)]
    fn handle_operations(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> (usize, Handled) {
        let (mut at, mut handled) = (0, Handled::Plain(0));
        let (mut limits, mut may_publish) = self.parser_state(key);
        let needs_preload = self.parts.interest.needs_preload();
        let mut preloaded = if needs_preload { 0 } else { usize::MAX };
        while at < input.len() {
            let rest = &input[at..];
            if at >= preloaded {
                preloaded = at + publish::preload(&self.parts, key, rest, &limits);
            }
            handled = if may_publish
                && let Some((publish, len)) = proto::parse_publish(rest, &limits)
                && !imports::is_special(publish.subject)
            {
                let op = Operation {
                    publish,
                    len,
                    input: rest,
                    limits: &limits,
                };
                handle_publish(&mut self.deliveries, &mut self.parts, edge, key, op)
            } else {
                self.handle_general(edge, key, rest, at, &limits)
            };
            let (Handled::Plain(len) | Handled::Done(len)) = handled else {
                break;
            };
            at += len;
            if flush_large(&mut self.parts, edge) | matches!(handled, Handled::Done(_)) {
                if !self.parts.connections[key].is_active() {
                    break;
                }
                if at < input.len() {
                    (limits, may_publish) = self.parser_state(key);
                }
            }
            if self.parts.cx.quota.is_spent(edge) {
                break;
            }
        }
        (at, handled)
    }

    /// Returns the limits for the parser, and whether the connection is a client that has logged
    /// in and whose messages stay as they are. A CONNECT can change both.
    #[inline(always)]
    fn parser_state(&self, key: ConnKey) -> (ParseLimits, bool) {
        let (cx, connection) = (&self.parts.cx, &self.parts.connections[key]);
        if connection.is_internal() {
            return (
                INTERNAL_LIMITS,
                !(connection.is_link() | connection.is_translated()),
            );
        }
        let limits = ParseLimits {
            control_line_bytes_max: cx.config.limits.control_line_bytes_max,
            payload_bytes_max: connection.payload_bytes_max(&cx.config.limits),
            headers: connection.client.headers,
            schedules: !connection.has_permissions(),
            checks_totals: connection.client.has_denials,
        };
        (
            limits,
            connection.has_login()
                & !cx.is_cluster_shard
                & !connection.is_translated()
                & !connection.is_device()
                // At another server, any prefix can lead to JetStream.
                & !(connection.client.has_denials && cx.config.has_other_servers()),
        )
    }

    /// Handles any operation at the start of `input`, which follows `offset` handled bytes.
    #[inline(never)]
    fn handle_general(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
        offset: usize,
        limits: &ParseLimits,
    ) -> Handled {
        let parts = &mut self.parts;
        if !parts.connections[key].has_login()
            && !parts
                .connections
                .admit(&mut parts.cx, &mut parts.interest, key, input[0])
        {
            return Handled::Done(0);
        }
        match parts.connections[key].peer.protocol() {
            Protocol::Client => {}
            Protocol::Mqtt => return self.handle_device_input(edge, key, input),
            Protocol::Route => return self.handle_route_operation(edge, key, input),
            Protocol::Leaf => return self.handle_leaf_operation(edge, key, input),
            Protocol::Gateway => return self.handle_gateway_operation(edge, key, input),
        }
        let (imports, deliveries) = (&mut self.imports, &mut self.deliveries);
        if parts.connections[key].is_link()
            && let Some(handled) = links::publish(imports, deliveries, parts, edge, key, input)
        {
            return handled;
        }
        match proto::parse(input, limits) {
            Ok(Parsed::Op(Op::Publish(publish), len)) if publish.has_line_break() => {
                publish::refuse_invalid(parts, key, &publish);
                Handled::Done(len)
            }
            Ok(Parsed::Op(Op::Publish(publish), len)) => {
                let op = Operation {
                    publish,
                    len,
                    input,
                    limits,
                };
                let owners = (imports, &mut *deliveries);
                let may_be_translated = parts.connections[key].is_translated()
                    || imports::is_special(publish.subject)
                    || publish.is_traced()
                    || parts.connections[key].restricts_headers(publish.subject, &publish);
                match may_be_translated.then(|| handle_translated(owners, parts, edge, key, op)) {
                    Some(Some(handled)) => handled,
                    _ => handle_publish(deliveries, parts, edge, key, op),
                }
            }
            Ok(Parsed::Op(op, len)) => {
                if !self.catch_up_before(edge, key, &op, len == input.len()) {
                    return Handled::Blocked(Blocked::Waiting);
                }
                self.parts.cx.quota.charge(len * OPERATION_BYTE_WORK);
                match operations::handle(&mut self.parts, edge, key, &op) {
                    Ok(()) => Handled::Done(len),
                    Err(lane) => Handled::Blocked(lane.into()),
                }
            }
            Ok(Parsed::More) => Handled::Incomplete(0),
            Ok(Parsed::Body { subject, needed }) => {
                publish::check_partial(parts, key, subject);
                Handled::Incomplete(needed)
            }
            Err(error) => refuse_input(parts, key, (input, offset), limits, error),
        }
    }

    /// Handles the packet at the start of the input of a device.
    #[inline(never)]
    fn handle_device_input(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) -> Handled {
        // Rule K3.
        if !mqtt::is_about_a_message(input) && !self.catch_up(edge, key, CatchUp::Done) {
            return Handled::Blocked(Blocked::Waiting);
        }
        self.for_device().handle_input(edge, key, input)
    }

    fn for_device(&mut self) -> FromDevice<'_> {
        FromDevice {
            parts: &mut self.parts,
            imports: &mut self.imports,
            deliveries: &mut self.deliveries,
            op: &mut self.device_op,
        }
    }

    /// Runs the commands that messages and timers have caused in the session of a device. Returns
    /// whether its input may follow.
    #[inline(never)]
    fn serve_session(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        let session = self.parts.connections[key].device().session();
        if !session.is_some_and(|it| it.has_work()) {
            return true;
        }
        self.prepare_input(edge);
        if self.parts.connections.is_reloading() && !self.admit_input(edge, key, &[]) {
            return false;
        }
        let result = self.for_device().run_commands(edge, key);
        let connection = &mut self.parts.connections[key];
        match result {
            Ok(_) => connection.ticket = 0,
            Err(Blocked::Room(lane)) => await_room(&mut self.parts, key, lane),
            Err(Blocked::Waiting) => {}
        }
        result == Ok(true)
    }

    /// Ends the session of a device whose socket has ended. Returns whether the connection can
    /// end, too. Otherwise the session does that when its messages are stored.
    #[cold]
    fn leave_session(&mut self, edge: &mut impl Edge, key: ConnKey) -> bool {
        let Parts {
            cx, connections, ..
        } = &mut self.parts;
        connections.finish_session(cx, key, End::Disconnected);
        // The device is queued, so a command that must wait does that at its next attempt.
        let _ = self.for_device().run_last_commands(edge, key);
        let session = self.parts.connections[key].device().session();
        session.is_none_or(|it| it.end().is_some())
    }
}
