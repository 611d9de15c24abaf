//! Divides the input of routes, leaf connections and gateways into operations.

use super::Handled;
use super::leaves::{self, Arrival};
use crate::engine::connections::CatchUp;
use crate::engine::deliver::Blocked;
use crate::engine::parts::Parts;
use crate::engine::schedule::prices::OPERATION_BYTE_WORK;
use crate::engine::servers::{
    LIMITS_BEFORE_LOGIN, has_line_break, has_wrapping, ignore_message, route_limits, trace,
};
use crate::engine::{Edge, Engine};
use crate::interest::ConnKey;
use crate::proto::ParseError;
use crate::proto::leaf::parse_leaf;
use crate::proto::route::{ParsedRoute, RouteOp, parse_route};
use crate::route::pieces::is_piece;

/// Returns a complete operation and its length, or else how the input ends for now.
#[inline(always)]
fn complete<'a>(
    parts: &mut Parts,
    key: ConnKey,
    parsed: Result<ParsedRoute<'a>, ParseError>,
) -> Result<(RouteOp<'a>, usize), Handled> {
    match parsed {
        Ok(ParsedRoute::Op(op, len)) => Ok((op, len)),
        Ok(ParsedRoute::More) => Err(Handled::Incomplete(0)),
        Ok(ParsedRoute::Body(needed)) => Err(Handled::Incomplete(needed)),
        Err(error) => {
            parts.connections.refuse_input(&mut parts.cx, key, &error);
            Err(Handled::Done(0))
        }
    }
}

impl Engine {
    /// Handles the operation of a route at the start of `input`.
    pub(super) fn handle_route_operation(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Handled {
        if self.leaves.is_some() && input.get(1) != Some(&b'S') {
            // Unless this is more interest, it may be a request that goes on to a leaf.
            self.announce_changes();
        }
        if let Some(routes) = &mut self.routes {
            match routes.relay(&mut self.deliveries, &mut self.parts, edge, key, input) {
                Ok(0) if is_piece(input) && routes.is_channel(key) => {
                    return match routes.read_piece(&mut self.parts, key, input) {
                        len if len > input.len() => Handled::Incomplete(len),
                        len => Handled::Done(len),
                    };
                }
                Ok(0) => {}
                Ok(len) => return Handled::Done(len),
                Err(blocked) => return Handled::Blocked(blocked),
            }
        }
        let parsed = self
            .routes
            .as_mut()
            .map(|routes| routes.parse(&self.parts, key, input));
        let parsed = parsed.unwrap_or(Ok(ParsedRoute::More));
        let (op, len) = match complete(&mut self.parts, key, parsed) {
            Ok(complete) => complete,
            Err(handled) => return handled,
        };
        if let Some(handled) = self.handle_wrapped(edge, key, &op, &input[..len]) {
            return handled;
        }
        // The PONG confirms that earlier messages of clients have been sent.
        if matches!(op, RouteOp::Ping) && !self.catch_up(edge, key, CatchUp::Done) {
            return Handled::Blocked(Blocked::Waiting);
        }
        let Engine {
            parts,
            deliveries,
            routes,
            ..
        } = self;
        let result = routes
            .as_mut()
            .map(|routes| routes.handle(deliveries, parts, edge, key, &op, &input[..len]));
        match result {
            Some(Err(blocked)) => Handled::Blocked(blocked),
            _ => Handled::Done(len),
        }
    }

    /// Handles the operation of a gateway at the start of `input`, or several messages.
    #[inline(never)]
    pub(super) fn handle_gateway_operation(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Handled {
        if self.leaves.is_some() && input.get(1) != Some(&b'S') {
            self.announce_changes();
        }
        let gateways = self.gateways.as_mut().expect("the owner of gateways");
        match gateways.relay(&mut self.deliveries, &mut self.parts, edge, key, input) {
            Ok(0) => {}
            Ok(len) => return Handled::Done(len),
            Err(blocked) => return Handled::Blocked(blocked),
        }
        let limits = match self.parts.connections[key].has_login() {
            true => route_limits(&self.parts.cx.config.limits),
            false => LIMITS_BEFORE_LOGIN,
        };
        let (op, len) = match complete(&mut self.parts, key, parse_route(input, &limits)) {
            Ok(complete) => complete,
            Err(handled) => return handled,
        };
        let bytes = &input[..len];
        if let Some(handled) = self.handle_wrapped(edge, key, &op, bytes) {
            return handled;
        }
        let (parts, gateways) = (
            &mut self.parts,
            self.gateways.as_mut().expect("the owner of gateways"),
        );
        if let Err(blocked) = gateways.handle(&mut self.deliveries, parts, edge, key, &op, bytes) {
            return Handled::Blocked(blocked);
        }
        if parts.cx.config.trace {
            trace(parts, key, &op, bytes);
        }
        Handled::Done(len)
    }

    /// Handles a valid message of a route or a gateway that has a wrapped subject or reply subject.
    /// Returns `None` for any other operation.
    #[inline(never)]
    fn handle_wrapped(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
        bytes: &[u8],
    ) -> Option<Handled> {
        let (routes, gateways) = self.routes.as_mut().zip(self.gateways.as_mut())?;
        let (parts, deliveries) = (&mut self.parts, &mut self.deliveries);
        let routed = match op {
            RouteOp::Message(it) if has_wrapping(it) && !has_line_break(it) => it,
            _ => return None,
        };
        let is_route = parts.connections[key].peer.is_route();
        let mut sender = match is_route {
            true => routes.sender_of(parts, key, routed)?,
            false => gateways.sender_of(parts, key, routed)?,
        };
        let result = match gateways.unwrap(parts, edge, routes, &mut sender, routed) {
            Ok(Some(plain)) => {
                // A leaf must know the subscription for the reply before it gets the request.
                if let Some(leaves) = &mut self.leaves {
                    leaves.announce_changes(parts);
                }
                match is_route {
                    true => routes.handle_message(deliveries, parts, edge, sender, &plain, bytes),
                    false => {
                        gateways.handle_message(deliveries, parts, edge, sender, &plain, bytes)
                    }
                }
                .map(|_| gateways.complete_answer(parts, routes, &sender, routed))
            }
            Ok(None) => Ok(()),
            Err(lane) => Err(lane.into()),
        };
        if result.is_ok() && parts.cx.config.trace {
            trace(parts, key, op, bytes);
        }
        Some(result.map_or_else(Handled::Blocked, |()| Handled::Done(bytes.len())))
    }

    /// Handles the operation of a leaf connection at the start of `input`, or several messages.
    #[inline(never)]
    pub(super) fn handle_leaf_operation(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        input: &[u8],
    ) -> Handled {
        let limits = match self.parts.connections[key].has_login() {
            true => route_limits(&self.parts.cx.config.limits),
            false => leaves::LIMITS_BEFORE_LOGIN,
        };
        if !input.starts_with(b"LS") {
            self.announce_changes();
        }
        if !self.parts.cx.config.trace
            && let Some((mut arrival, parts)) = self.arrival(key)
            && let Some(handled) = arrival.handle_canonical(parts, edge, input, &limits)
        {
            return handled;
        }
        let (op, len) = match complete(&mut self.parts, key, parse_leaf(input, &limits)) {
            Ok(complete) => complete,
            Err(handled) => return handled,
        };
        let handled = self.handle_parsed_of_leaf(edge, key, &op, &input[..len]);
        if self.parts.cx.config.trace && matches!(handled, Handled::Plain(1..) | Handled::Done(1..))
        {
            trace(&mut self.parts, key, &op, &input[..len]);
        }
        handled
    }

    /// Handles the operation `op`, which was parsed from `bytes`.
    fn handle_parsed_of_leaf(
        &mut self,
        edge: &mut impl Edge,
        key: ConnKey,
        op: &RouteOp<'_>,
        bytes: &[u8],
    ) -> Handled {
        if let (RouteOp::Message(routed), Some((mut arrival, parts))) = (op, self.arrival(key)) {
            if has_line_break(routed) {
                ignore_message(parts, key, routed);
                return Handled::Done(bytes.len());
            }
            return arrival.handle_any(parts, edge, *routed, bytes);
        }
        if let RouteOp::Ping = op {
            // The PONG confirms that earlier messages and subscriptions of clients have been sent.
            if !self.catch_up(edge, key, CatchUp::Done) {
                return Handled::Blocked(Blocked::Waiting);
            }
            self.announce_changes();
        }
        self.parts
            .cx
            .quota
            .charge(bytes.len() * OPERATION_BYTE_WORK);
        let leaves = self.leaves.as_mut().expect("the owner of leaf connections");
        if matches!(op, RouteOp::AddInterest { .. }) && leaves.announce_first(&mut self.parts, key)
        {
            return Handled::Done(0);
        }
        match leaves.handle(&mut self.parts, edge, key, op) {
            Ok(()) => Handled::Done(bytes.len()),
            Err(lane) => Handled::Blocked(lane.into()),
        }
    }

    /// Prepares for the messages of the leaf connection `key`, if that is established.
    #[inline]
    fn arrival(&mut self, key: ConnKey) -> Option<(Arrival<'_>, &mut Parts)> {
        let relay = self.leaves.as_mut()?.relay();
        let arrival = Arrival::new(
            &mut self.imports,
            &mut self.deliveries,
            relay,
            &self.parts,
            key,
        )?;
        Some((arrival, &mut self.parts))
    }
}
