//! Provokes the causes of members that store streams.

use gnatsd_support::Members;

use super::*;
use crate::jetstream::go_cluster::{DELETED, volumes_of};

/// Starts a member with the settings in `more` in its `jetstream` block.
fn start(members: &Members, at: usize, more: &str) -> Watched {
    Watched::start(with_conf(&members.conf(at, more, "")))
}

/// Starts all members, and creates the stream `R` with this configuration.
fn found(members: &Members, count: usize, mut config: serde_json::Value) -> Vec<Watched> {
    let all = Vec::from_iter((0..count).map(|at| start(members, at, "")));
    all.iter().for_each(Watched::expect_healthy);
    config["name"] = "R".into();
    let answer = request(
        &mut login(&all[0].server, ""),
        "$JS.API.STREAM.CREATE.R",
        &config.to_string(),
    );
    assert_eq!(answer["config"]["name"], "R", "{answer}");
    all
}

pub(super) fn founding(cause: &str) {
    let members = Members::new(Driver::Epoll, 1, 2);
    let watched = start(&members, 0, "");
    assert_eq!(watched.get("/healthz").status, 503, "the first answer");
    watched.expect(cause, Effect::StreamDown);
    let _other = start(&members, 1, "");
    watched.expect_end(cause);
}

pub(super) fn conflict(cause: &str) {
    let members = Members::new(Driver::Epoll, 1, 2);
    let watched = start(&members, 0, "domain: a");
    let other = start(&members, 1, "domain: b");
    watched.expect(cause, Effect::StreamDown);
    drop(other);
    let _other = start(&members, 1, "domain: a");
    watched.expect_end(cause);
}

/// Starts a third server with another domain beside two members.
pub(super) fn outsider(cause: &str) {
    let members = Members::new(Driver::Epoll, 1, 3);
    let mut all = found(&members, 3, json!({"num_replicas": 3}));
    all[2].server.kill();
    std::fs::remove_dir_all(members.store(2)).unwrap();
    all[2] = start(&members, 2, "domain: wrong");
    all[0].expect_among_others(cause, Effect::None);
    all[2].expect_among_others("cluster_conflict", Effect::StreamDown);
    all[2].server.kill();
    all[2] = start(&members, 2, "");
    all[0].expect_end(cause);
}

pub(super) fn lost_majority(cause: &str) {
    lose_one(2, cause, Effect::StreamDown);
}

pub(super) fn lost_follower(cause: &str) {
    lose_one(3, cause, Effect::None);
}

/// Stops one of `count` members, and watches the leader of their stream.
fn lose_one(count: usize, cause: &str, effect: Effect) {
    let members = Members::new(Driver::Epoll, 1, count);
    let mut all = found(&members, count, json!({"num_replicas": count}));
    let leader = all[0].server.leader_of("R");
    let lost = (leader + 1) % count;
    all[lost].server.signal(Signal::TERM);
    assert_eq!(all[lost].server.wait_exit(TIMEOUT), Some(0));
    all[leader].expect_among_others(cause, effect);
    all[lost] = start(&members, lost, "");
    all[leader].expect_end(cause);
}

/// Kills the only holder of a stream, and watches another member.
pub(super) fn lost_holder(cause: &str) {
    let members = Members::new(Driver::Epoll, 1, 3);
    let mut all = found(&members, 3, json!({"placement": {"tags": ["n2"]}}));
    // The watched member must know of the stream.
    wait_until(TIMEOUT, "the stream", || {
        all[0].get("/statez").json()["jetstream"]["groups"][1]["leader"] == "n2"
    });
    all[2].server.kill();
    let start_of_line = "Degraded (stream_offline): The stream R is offline: n2 is down. Start n2.";
    all[0].server.wait_log(start_of_line, TIMEOUT);
    all[0].expect(cause, Effect::None);
    let page = all[0].get("/statez").json();
    assert_eq!(page["has_outage"], true);
    let texts = json!(["n2 is down. R is offline."]);
    assert_eq!(page["problems"][0]["texts"], texts, "{page}");
    all[2] = start(&members, 2, "");
    all[0].expect_end(cause);
}

/// Lets the disk of the first member hang, and watches the member `watched`.
pub(super) fn ill(cause: &str, watched: usize, effect: Effect) {
    let members = Members::new(Driver::Epoll, 1, 3);
    let all = found(&members, 3, json!({"num_replicas": 3}));
    if let Some(frozen) = Frozen::new(&all[0].server, "disk-") {
        let mut client = login(&all[1].server, "");
        // Only the frozen threads hang, so each of them needs a job.
        wait_until(2 * TIMEOUT, "an illness", || {
            client.send("PUB R 1\r\nx\r\n");
            metrics(&all[0].server)["health_cause{cause=\"member_ill\"}"] > 0.0
        });
        all[watched].expect_among_others(cause, effect);
        let page = all[watched].get("/statez").json();
        let root = page["problems"][0]["texts"][0].as_str().unwrap();
        assert!(root.starts_with("n0 is ill: its disk"), "{root}");
        drop(frozen);
        all[watched].expect_end(cause);
    }
}

/// After a start, a stream with one replica waits for the catalogue.
pub(super) fn behind(cause: &str) {
    let members = Members::new(Driver::Epoll, 1, 2);
    // After a kill, a member may not know that the creation is committed.
    for mut it in found(&members, 2, json!({"placement": {"tags": ["n0"]}})) {
        it.server.signal(Signal::TERM);
        assert_eq!(it.server.wait_exit(TIMEOUT), Some(0));
    }
    let watched = start(&members, 0, "");
    watched.expect_among_others(cause, Effect::StreamDown);
    let _other = start(&members, 1, "");
    watched.expect_end(cause);
}

/// The cause lasts until a restart.
pub(super) fn stray(cause: &str) {
    let members = Members::new(Driver::Epoll, 1, 2);
    drop(found(&members, 2, json!({})));
    let single = filled_store();
    let journal = find_file(single.path(), "/journal").unwrap();
    let origin = journal.parent().unwrap();
    let stray = members.store(0).join(origin.strip_prefix(&single).unwrap());
    fs::rename(origin, &stray).unwrap();
    let [watched, _other] = [0, 1].map(|at| start(&members, at, ""));
    wait_until(TIMEOUT, "a leader", || {
        watched.get("/healthz").status == 200
    });
    watched.expect(cause, Effect::None);
    drop(watched);
    fs::remove_dir_all(stray).unwrap();
    start(&members, 0, "").expect_healthy();
}

pub(super) fn import(cause: &str) {
    let (members, _) = volumes_of("2.15.3");
    let watched = start(&members, 0, "");
    watched.expect_among_others(cause, Effect::StreamDown);
    let _others = [1, 2].map(|at| start(&members, at, ""));
    watched
        .server
        .wait_log(&format!("Resolved ({cause})"), TIMEOUT);
}

pub(super) fn doubt(cause: &str) {
    let (members, _) = volumes_of("2.15.3");
    let all = [0, 1, 2].map(|at| start(&members, at, ""));
    all.iter().for_each(|it| it.server.wait_healthy());
    all[1].expect_among_others(cause, Effect::None);
    for name in DELETED {
        request(
            &mut login(&all[1].server, ""),
            &format!("$JS.API.STREAM.DELETE.{name}"),
            "",
        );
    }
    all[1].expect_end(cause);
}
