//! Divides the input of a connection into operations and handles them.
//!
//! This is step 2 (parse) of the PUB path, see ARCHITECTURE.md.

use super::amounts::{OPERATION_BYTE_WORK, STORED_BYTES_PER_WORK};
use super::connection::{LoginGate, Pause};
use super::deliver::Input;
use super::flow::{Flow, Wait};
use super::input_buffers::PARTIAL_INPUT_COPIED_BYTES_MAX;
use super::login::Admission;
use super::shared_message::is_large;
use super::{Edge, Engine, Mutant};
use crate::client::outbox::MESSAGE_BUFFER_BYTES_MAX;
use crate::interest::ConnKey;
use crate::proto::{self, Op, ParseError, ParseLimits, Parsed, Publish};

/// Unprocessed remainder of a connection's input.
pub(super) struct Rest {
    /// Offset of the first unprocessed operation in the input.
    pub(super) at: usize,
    /// Number of bytes that must be buffered before parsing is retried.
    pub(super) needed: usize,
    /// Whether the unprocessed input may contain complete operations.
    pub(super) has_backlog: bool,
}

/// Outcome of parsing and handling one protocol operation.
enum Handled {
    /// The operation was complete. Holds its length in bytes and what to do next.
    Complete(usize, Flow),
    /// The operation is incomplete. Holds the total number of bytes needed before parsing is
    /// retried.
    Incomplete(usize),
    /// The operation must wait for in-flight messages from other shards.
    Postponed,
    /// The operation was invalid, and the connection has been closed.
    Invalid,
}

impl Engine {
    /// Handles all complete operations at the start of `input`. The rest is stored in the
    /// connection.
    pub(super) fn handle_input(&mut self, edge: &mut impl Edge, key: ConnKey, input: &[u8]) {
        if self.is_cluster_shard() {
            return self.handle_route_input(edge, key, input);
        }
        if self.connections.find(key).is_some_and(|c| c.had_early_pong)
            && !self.catch_up_after_early_pong(edge, key, input)
        {
            return;
        }
        let is_reconfiguring = self.is_reconfiguring();
        if is_reconfiguring && !self.update_before_input(edge, key, input) {
            return;
        }
        let Some(connection) = self.connections.find_mut(key) else {
            return;
        };
        let needed = connection.input_needed;
        let rest = if may_be_complete(input.len(), needed) {
            let needs_admission = connection.gate != LoginGate::Open || is_reconfiguring;
            let Some(rest) = self.handle_operations(edge, key, input, needs_admission) else {
                return;
            };
            rest
        } else {
            Rest {
                at: 0,
                needed,
                has_backlog: false,
            }
        };
        self.keep_rest(key, input, &rest);
    }

    /// Like [`handle_input`](Self::handle_input), for input in a buffer of its own. Returns the
    /// buffer if it can be reused.
    ///
    /// If all of its content is still needed, the connection keeps the buffer. If it contains a
    /// large message, the receivers may keep it.
    pub(super) fn handle_owned_input(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: Vec<u8>,
    ) -> Option<Vec<u8>> {
        self.input.offer_buffer(input.len());
        let input = if is_large(input.len(), &self.config.limits) {
            let input = self.input.begin_sharing(input);
            self.handle_input(edge, key, &input);
            self.input.end_sharing(input)
        } else {
            self.handle_input(edge, key, &input);
            Some(input)
        };
        let is_claimed = self.input.end_offer();
        debug_assert!(input.is_some() || !is_claimed, "unhandled input is shared");
        let input = input?;
        if is_claimed
            && let Some(connection) = self.connections.find_mut(key).filter(|c| c.is_open())
        {
            connection.input = self.input.hold_buffer(input);
            None
        } else if input.capacity() > MESSAGE_BUFFER_BYTES_MAX {
            self.pool.retire(input);
            None
        } else {
            Some(input)
        }
    }

    /// Saves the unhandled part of `input` in the connection's buffer.
    #[inline]
    pub(super) fn keep_rest(&mut self, key: ConnKey, input: &[u8], rest: &Rest) {
        let keeps_ticket = self.is_mutant(Mutant::KeptTicket);
        let Some(connection) = self.connections.find_mut(key).filter(|c| c.is_open()) else {
            return;
        };
        connection.has_backlog = rest.has_backlog;
        connection.input_needed = rest.needed;
        if connection.ticket != 0
            && rest.at > 0
            && !keeps_ticket
            && !matches!(connection.pause, Some(Pause::Room { .. }))
        {
            // The connection has been served, so its next pause starts at the end of the queue.
            connection.ticket = 0;
        }
        let len = input.len() - rest.at;
        if len > 0 && !self.input.claim_buffer(len) {
            self.budget.charge(len / STORED_BYTES_PER_WORK);
            if len > PARTIAL_INPUT_COPIED_BYTES_MAX && rest.needed > len {
                // The rest of this large operation will be appended.
                self.input.refill_spare(&mut self.pool, rest.needed);
                connection.input = self.input.hold_parts([&input[rest.at..], &[]]);
            } else {
                self.input.hold(&mut connection.input, &input[rest.at..]);
            }
        }
    }

    /// Handles operations until `input` contains no complete operation or the connection is paused.
    /// Returns `None` if the connection has ended.
    #[inline(always)]
    fn handle_operations(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
        mut needs_admission: bool,
    ) -> Option<Rest> {
        let (mut at, mut needed, mut has_backlog) = (0, 0, false);
        let mut limits = self.parse_limits(key);
        let mut check_at = self.budget.next_input_check();
        while at < input.len() {
            if needs_admission {
                match self.admit_operation(edge, key, &input[at..], &limits) {
                    Admission::Admitted => needs_admission = self.needs_admission(key),
                    Admission::Postponed => {
                        has_backlog = true;
                        break;
                    }
                    Admission::Refused => return None,
                }
            }
            let (len, flow) =
                if let Some((publish, len)) = proto::parse_publish(&input[at..], &limits) {
                    self.publish_at(edge, key, &publish, &input[at..], len, &limits)
                } else {
                    match self.handle_general(edge, key, input, at, &limits) {
                        Handled::Complete(len, flow) => {
                            // CONNECT may have enabled headers.
                            limits = self.parse_limits(key);
                            (len, flow)
                        }
                        Handled::Incomplete(all) => {
                            needed = all;
                            break;
                        }
                        Handled::Postponed => {
                            has_backlog = true;
                            break;
                        }
                        Handled::Invalid => return None,
                    }
                };
            if let Flow::Wait(wait) = flow {
                if let Wait::Room { shard, lane } = wait {
                    self.wait_for_room(key, shard, lane, at > 0);
                }
                has_backlog = true;
                break;
            }
            at += len;
            let may_have_ended = self.flush_large(edge);
            if flow == Flow::Closed || (may_have_ended && !self.is_open(key)) {
                return None;
            }
            if flow == Flow::Pause || self.budget.spent() >= check_at {
                if flow == Flow::Pause || self.budget.must_stop(edge, self.budget.input_max()) {
                    has_backlog = at < input.len();
                    break;
                }
                check_at = self.budget.next_input_check();
            }
        }
        Some(Rest {
            at,
            needed,
            has_backlog,
        })
    }

    /// Parses and handles the operation at offset `at` in `input`, using the general-purpose
    /// parser.
    #[inline]
    fn handle_general(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
        at: usize,
        limits: &ParseLimits,
    ) -> Handled {
        let rest = &input[at..];
        match proto::parse(rest, limits) {
            Ok(Parsed::Op(Op::Publish(publish), len)) if publish.has_line_break() => {
                self.drop_invalid_publish(key, &publish);
                Handled::Complete(len, Flow::Continue)
            }
            Ok(Parsed::Op(Op::Publish(publish), len)) => {
                let (len, flow) = self.publish_at(edge, key, &publish, rest, len, limits);
                Handled::Complete(len, flow)
            }
            Ok(Parsed::Op(op, len)) => {
                if self.catch_up_before(edge, key, &op, len == rest.len()) {
                    self.budget.charge(len * OPERATION_BYTE_WORK);
                    Handled::Complete(len, self.handle_op(edge, key, &op))
                } else {
                    Handled::Postponed
                }
            }
            Ok(Parsed::More) => Handled::Incomplete(0),
            Ok(Parsed::Body { subject, needed }) => {
                self.check_partial_publish(key, subject);
                Handled::Incomplete(needed)
            }
            Err(mut error) => {
                self.check_invalid_publish(key, rest, limits);
                if let ParseError::UnknownOperation { at: offset, .. } = &mut error {
                    *offset += at;
                }
                self.end_with_parse_error(edge, key, &error);
                Handled::Invalid
            }
        }
    }

    /// Handles the publish in the first `len` bytes of `input`, and any that follow with the same
    /// subject. Returns the number of bytes consumed and what to do next.
    #[inline]
    fn publish_at(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        publish: &Publish<'_>,
        input: &[u8],
        len: usize,
        limits: &ParseLimits,
    ) -> (usize, Flow) {
        let (op, rest) = input.split_at(len);
        let (run_len, flow) = self.handle_publish(edge, key, publish, Input { op, rest }, limits);
        (len + run_len, flow)
    }

    /// Validates the subject of a publish whose payload is incorrectly terminated. This ensures
    /// that the client gets the same errors however its data is split into packets.
    ///
    /// # Cost
    /// Linear in the length of the protocol line.
    #[cold]
    fn check_invalid_publish(&mut self, key: ConnKey, input: &[u8], limits: &ParseLimits) {
        let Some(line_end) = input.iter().position(|&b| b == b'\n') else {
            return;
        };
        if let Ok(Parsed::Body { subject, .. }) = proto::parse(&input[..=line_end], limits) {
            self.check_partial_publish(key, subject);
        }
    }

    fn parse_limits(&self, key: ConnKey) -> ParseLimits {
        ParseLimits {
            control_line_bytes_max: self.config.limits.control_line_bytes_max,
            payload_bytes_max: self.config.limits.payload_bytes_max,
            headers: self.connections.find(key).is_some_and(|c| c.client.headers),
        }
    }
}

/// Returns whether enough bytes are buffered to retry parsing an operation of length `needed`.
///
/// Parsing is retried one byte early, since a bad payload terminator can already be detected at
/// that point.
#[inline]
pub(super) fn may_be_complete(held: usize, needed: usize) -> bool {
    held + 1 >= needed
}
