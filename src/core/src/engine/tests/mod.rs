//! Tests of the engine with simulated sockets and a clock that is set by the test.
//!
//! A test sends bytes as a client and compares what the client receives. [`test_shard`] runs the
//! engine until it is idle, and then checks that no work was left undone.

mod accounts;
mod announced;
mod budgets;
mod conversations;
mod delivery;
mod early_pong;
mod ends;
mod exchanges;
mod flush;
mod forwarding;
mod full_lanes;
mod gateways;
mod held;
mod inbound;
mod input;
mod lanes;
mod late_turns;
mod leaves;
mod login;
mod many_groups;
mod memory;
mod memory_charges;
mod model;
mod moves;
mod permits;
mod protocol;
mod rechoice;
mod reconfigure;
mod report;
mod rights;
mod routes;
mod runs;
mod shared_messages;
mod short_clients;
mod slow_consumers;
mod slowing;
mod sockets;
mod steps;
mod stop;
mod subscription_limit;
mod system;
mod test_shard;
mod tickets;
mod timers;
mod waits;
mod websocket;
mod wide;
