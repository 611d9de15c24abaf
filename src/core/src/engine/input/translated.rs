//! Admits a PUB that is mapped, goes to another account or answers a request from there, or that
//! is traced.

use super::Handled;
use super::publish::{Operation, deliver_special, inspect, parse_any, refuse};
use crate::engine::Edge;
use crate::engine::connections::INTERNAL_LIMITS;
use crate::engine::deliver::{Blocked, Deliveries, TraceStep, may_get_reports};
use crate::engine::imports::{ImportPlan, Imports, has_receivers};
use crate::engine::output::flush_large;
use crate::engine::parts::Parts;
use crate::engine::peers::TraceId;
use crate::engine::refs::Source;
use crate::interest::{ConnKey, Receivers};
use crate::link::protocol::Message;
use crate::proto::{Publish, trace};
use crate::subject::{is_reserved_reply, is_reserved_subject};

/// Starts or resumes a publish that needs an [`ImportPlan`]. Returns `None` if it needs none.
#[inline(never)]
pub(super) fn handle_translated(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: Operation<'_>,
) -> Option<Handled> {
    let mut plan = match imports.resume(parts, key) {
        Some(plan) => plan,
        None => {
            let mut plan = imports.begin(parts, key, &op.publish)?;
            let is_admitted = match op.publish.is_traced() && !parts.connections[key].is_internal()
            {
                true => {
                    match admit_traced(deliveries, parts, edge, (key, &op.publish), &mut plan) {
                        Ok(is_admitted) => is_admitted,
                        Err(blocked) => {
                            imports.finish(plan);
                            return Some(Handled::Blocked(blocked));
                        }
                    }
                }
                false => admit(parts, key, &op.publish, plan.subject()),
            };
            if !is_admitted {
                imports.finish(plan);
                return Some(Handled::Done(op.len));
            }
            plan
        }
    };
    let result = run_plan((imports, deliveries), parts, edge, key, &op, &mut plan);
    Some(conclude(
        (imports, deliveries),
        parts,
        edge,
        (key, op.len),
        plan,
        result,
    ))
}

/// Ends the plan of an operation with `len` bytes if `result` says that it is finished, and keeps
/// it otherwise.
#[inline(always)]
pub(super) fn conclude(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    (key, len): (ConnKey, usize),
    plan: ImportPlan,
    result: Result<bool, Blocked>,
) -> Handled {
    if let Some(trace) = plan.trace
        && (result == Ok(true) || !parts.connections[key].is_open())
    {
        deliveries.traces().end(parts, edge, trace);
    }
    match result {
        Ok(true) => imports.finish(plan),
        _ => imports.interrupt(parts, key, plan),
    }
    match result {
        Ok(is_finished) => Handled::Done(if is_finished { len } else { 0 }),
        Err(blocked) => Handled::Blocked(blocked),
    }
}

/// Begins the trace of the message of a `plan`.
pub(super) fn begin_trace(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    (key, publish): (ConnKey, &Publish<'_>),
    plan: &mut ImportPlan,
) -> TraceId {
    let account = parts.connections[key].account();
    let trace = deliveries.begin_trace(parts, edge, (key, account), publish);
    if plan.is_mapped() {
        deliveries
            .traces()
            .add_step(edge, trace, &TraceStep::Mapping(plan.subject()));
    }
    plan.trace = Some(trace);
    trace
}

/// Works like [`admit`] for a message that asks for a trace, and begins that.
#[cold]
fn admit_traced(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    (key, publish): (ConnKey, &Publish<'_>),
    plan: &mut ImportPlan,
) -> Result<bool, Blocked> {
    parts.peers.reserve_own(&parts.cx)?;
    let subject = trace::destination(publish.header_bytes()).unwrap_or_default();
    if !may_get_reports(parts, key, subject) {
        let subject = &subject[..subject
            .len()
            .min(parts.cx.config.limits.control_line_bytes_max)];
        refuse(
            parts,
            key,
            &Publish {
                subject,
                reply: None,
                ..*publish
            },
        );
        return Ok(false);
    }
    let trace = begin_trace(deliveries, parts, edge, (key, publish), plan);
    let is_admitted = admit(parts, key, publish, plan.subject());
    if !is_admitted {
        deliveries
            .traces()
            .set_error(trace, "Permissions Violation for Publish");
        deliveries.traces().end(parts, edge, trace);
    }
    Ok(is_admitted)
}

/// Checks the permissions, which apply to the mapped `subject`. Returns whether the message is
/// allowed.
fn admit(parts: &mut Parts, key: ConnKey, publish: &Publish<'_>, subject: &[u8]) -> bool {
    let subject = if subject.is_empty() {
        publish.subject
    } else {
        subject
    };
    let system = parts.cx.config.accounts.system().map(|it| it.id());
    let is_allowed = (!publish.reply.is_some_and(is_reserved_reply)
        || parts.connections[key].is_link()
        || parts.connections[key].runs_command())
        && !is_reserved_subject(subject, system == Some(parts.connections[key].account()))
        && parts.connections[key].may_publish(subject, parts.cx.now);
    match is_allowed {
        true => inspect(parts, key, publish),
        false => refuse(
            parts,
            key,
            &Publish {
                subject,
                ..*publish
            },
        ),
    }
    is_allowed
}

/// Runs the steps of a plan. Returns `false` if the connection must wait, or if the budget is spent
/// first.
#[inline(always)]
pub(super) fn run_steps(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    (key, publish): (ConnKey, &Publish<'_>),
    plan: &mut ImportPlan,
) -> Result<bool, Blocked> {
    while parts.connections[key].is_active()
        && imports.run_step(deliveries, parts, edge, (key, publish), plan)?
    {
        flush_large(parts, edge);
        if parts.cx.quota.is_spent(edge) {
            return Ok(false);
        }
    }
    Ok(parts.connections[key].is_active())
}

/// Runs the steps of a plan, and then delivers the message in its own account. Returns `false` if
/// the connection must wait, or if the budget is spent first.
fn run_plan(
    (imports, deliveries): (&mut Imports, &mut Deliveries),
    parts: &mut Parts,
    edge: &mut impl Edge,
    key: ConnKey,
    op: &Operation<'_>,
    plan: &mut ImportPlan,
) -> Result<bool, Blocked> {
    if !run_steps((imports, deliveries), parts, edge, (key, &op.publish), plan)? {
        return Ok(false);
    }
    let publisher = &parts.connections[key];
    let subject = plan.subject();
    let conn = publisher.id();
    let source = Source::Conn(conn);
    let found = deliveries.find_receivers(parts, source, publisher.account(), subject)?;
    deliveries.reserve(parts, edge, source, found)?;
    if subject.is_empty() || plan.is_received() && !has_receivers(parts, found) {
        let bytes = op.publish.body.len() as u64;
        parts.connections[key].count_received(&mut parts.cx, op.publish.subject, 1, bytes);
        parts.connections.confirm(&mut parts.cx, key);
        let len = subject.len() + op.publish.body.len();
        parts.connections.throttle(&mut parts.cx, conn, len, None);
    } else if let Some(headers) =
        (parts.connections).restricted_headers(&mut parts.cx, key, subject, &op.publish)
    {
        deliver_with_headers(
            deliveries,
            parts,
            edge,
            (key, found),
            (&op.publish, &headers),
            plan,
        );
    } else {
        let publish = Publish {
            subject,
            ..op.publish
        };
        deliver_special(
            deliveries,
            parts,
            edge,
            key,
            found,
            (
                Operation { publish, ..*op },
                !plan.is_received(),
                plan.trace,
            ),
        );
    }
    Ok(true)
}

/// Delivers the message of a plan in its own account with other `headers`, unless it would be too
/// large.
#[cold]
#[inline(never)]
fn deliver_with_headers(
    deliveries: &mut Deliveries,
    parts: &mut Parts,
    edge: &mut impl Edge,
    (key, found): (ConnKey, Receivers),
    (publish, headers): (&Publish<'_>, &[u8]),
    plan: &ImportPlan,
) {
    let mut input = Vec::new();
    let message = Message {
        subject: plan.subject(),
        reply: publish.reply.unwrap_or_default(),
        headers,
        payload: &publish.body[publish.header_bytes().len()..],
    };
    message.publish(&mut input);
    if let Some((publish, len)) = parse_any(&input) {
        let op = Operation {
            publish,
            len,
            input: &input,
            limits: &INTERNAL_LIMITS,
        };
        deliver_special(
            deliveries,
            parts,
            edge,
            key,
            found,
            (op, !plan.is_received(), plan.trace),
        );
    }
}
