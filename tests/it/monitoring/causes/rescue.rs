//! Provokes the causes of a rescue, of a removal, and of members that differ.

use gnatsd_support::Members;

use super::*;
use crate::jetstream::rescue::{COMPLETED, remove_replicas, rescue};

fn start(members: &Members, at: usize) -> Watched {
    let system = "\naccounts { $SYS { users: [{user: s, password: p}] } }";
    Watched::start(with_conf(&(members.conf(at, "", "") + system)))
}

fn found<const COUNT: usize>() -> (Members, [Watched; COUNT]) {
    let members = Members::new(Driver::Epoll, 1, COUNT);
    let all = std::array::from_fn(|at| start(&members, at));
    all.iter().for_each(Watched::expect_healthy);
    (members, all)
}

/// The request does not name the absent member.
pub(super) fn pending(cause: &str) {
    let (members, [watched, absent]) = found();
    drop(absent);
    rescue(&members, 0, "");
    watched.server.signal(Signal::HUP);
    watched.expect_among_others(cause, Effect::StreamDown);
    watched.server.wait_log("it waits for n1", TIMEOUT);
    let _other = start(&members, 1);
    watched.expect_end(cause);
}

pub(super) fn superseded(cause: &str) {
    let (members, [survivor, lost]) = found();
    drop(lost);
    rescue(&members, 0, "n1");
    survivor.server.signal(Signal::HUP);
    survivor.server.wait_log(COMPLETED, TIMEOUT);
    let watched = start(&members, 1);
    watched.expect(cause, Effect::NotReady);
    rescue(&members, 1, "n0");
    watched.server.signal(Signal::HUP);
    watched
        .server
        .wait_log("a rescue, because the cluster was rescued", TIMEOUT);
    drop(watched);
    remove_replicas(members.store(1));
    start(&members, 1).expect_healthy();
}

pub(super) fn removed(cause: &str) {
    let (members, [first, _second, watched]) = found();
    let answer = request(
        &mut login(&first.server, "s"),
        "$JS.API.SERVER.REMOVE",
        r#"{"peer":"n2"}"#,
    );
    assert_eq!(answer["success"], true, "{answer}");
    watched.expect(cause, Effect::StreamDown);
    drop(watched);
    start(&members, 2).expect_healthy();
}

pub(super) fn other_accounts(cause: &str) {
    let (members, [watched, _second, third]) = found();
    drop(third);
    let accounts = "\naccounts { A { jetstream: enabled } }";
    let third = Watched::start(with_conf(&(members.conf(2, "", "") + accounts)));
    watched.expect_among_others(cause, Effect::None);
    drop(third);
    let _third = start(&members, 2);
    watched.expect_end(cause);
}
