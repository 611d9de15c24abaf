//! Gateways: clusters that exchange messages, and what operators see of them.

mod changes;
mod logins;
mod messages;
mod pages;
pub(crate) mod streams;
mod stuck;
mod system;

use gnatsd_support::gateways::{Region, two_clusters};
use gnatsd_support::{Driver, RawClient, Server, TIMEOUT, wait_until};
use serde_json::json;

use crate::leaves::pair::{client, expect_path};
use crate::monitoring::{metrics, wait_state};
use crate::system::assert_has;

/// Starts the server of a `region`, with one shard for its clients.
fn start(region: Region, others: &[Region], keys: &str, rest: &str) -> Server {
    region
        .server(Driver::Epoll, others, keys, rest)
        .cores(1)
        .start()
}

/// Waits until messages cross in both directions between two servers without logins.
fn expect_both_ways(one: &Server, other: &Server) {
    expect_path(&mut one.raw_client(), &mut other.raw_client());
    expect_path(&mut other.raw_client(), &mut one.raw_client());
}

/// Returns how many messages `to` gets before a further one of `from`, which follows all earlier
/// ones. `to` must come from [`listen`].
fn count_until_end(from: &mut RawClient, to: &mut RawClient) -> usize {
    let end = format!("end.{}", to.local_port());
    from.send(format!("PUB {end} 0\r\n\r\n"));
    (0..).take_while(|_| to.message().subject != end).count()
}

/// Subscribes `to` to `subject`, which may have a queue group, and waits until `from` reaches it.
fn listen(from: &mut RawClient, mut to: RawClient, subject: &str) -> RawClient {
    to.send(format!(
        "SUB {subject} 1\r\nSUB end.{} 2\r\n",
        to.local_port()
    ));
    expect_path(from, &mut to);
    to
}
