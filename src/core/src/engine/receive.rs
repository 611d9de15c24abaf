//! Reads from the sockets, and keeps the input that has not been handled. This is step 1 (receive)
//! of the PUB path, see ARCHITECTURE.md.

use super::input::may_be_complete;
use super::input_buffers::PARTIAL_INPUT_COPIED_BYTES_MAX;
use super::{Edge, Engine, Mutant, Received};
use crate::interest::ConnKey;

impl Engine {
    /// Reads once from a connection and handles the input. Returns the result of the read and the
    /// number of bytes requested.
    pub(super) fn receive(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        budget: usize,
    ) -> (Received, usize) {
        let budget = self.input.read_bytes(budget);
        let Some(connection) = self.connections.find_mut(key) else {
            return (Received::Blocked, 0);
        };
        let held = connection.input.len();
        if connection.input_needed.max(held) > PARTIAL_INPUT_COPIED_BYTES_MAX {
            return self.receive_large(edge, key, budget);
        }
        let mut buffer = self.input.lend_shared();
        if held > 0 {
            buffer[..held].copy_from_slice(&connection.input);
        }
        let received = edge.receive(key, &mut buffer[held..held + budget]);
        if let Received::Bytes(n) = received {
            self.input.discard(&mut connection.input);
            self.catch_up_before_input(edge);
            self.handle_input(edge, key, &buffer[..held + n]);
        }
        self.input.return_shared(buffer);
        (received, budget)
    }

    /// Reads more of a large operation into the connection's own buffer. Never reads past the end
    /// of the operation.
    fn receive_large(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        budget: usize,
    ) -> (Received, usize) {
        let Some(connection) = self.connections.find_mut(key) else {
            return (Received::Blocked, 0);
        };
        let needed = connection.input_needed;
        let asked = match needed.saturating_sub(connection.input.len()) {
            0 => budget,
            missing => budget.min(missing),
        };
        let received = edge.receive(key, self.input.shared(asked));
        let Received::Bytes(n) = received else {
            return (received, asked);
        };
        if connection.input.capacity() < needed {
            self.input.refill_spare(&mut self.pool, needed);
        }
        self.input.append_received(&mut connection.input, n, needed);
        if may_be_complete(connection.input.len(), needed) {
            let input = self.input.take(&mut connection.input);
            self.catch_up_before_input(edge);
            if let Some(buffer) = self.handle_owned_input(edge, key, input) {
                self.input.recycle_large(buffer);
            }
        }
        (received, asked)
    }

    /// Applies configuration changes and subscription changes from other shards before new input is
    /// processed (ordering rule K3).
    #[inline]
    fn catch_up_before_input(&mut self, edge: &mut impl Edge) {
        if !self.is_mutant(Mutant::LateOptions) {
            self.poll_config(edge, self.now);
        }
        if !self.is_mutant(Mutant::UnseenInterest) {
            self.apply_interest(edge);
        }
    }
}
