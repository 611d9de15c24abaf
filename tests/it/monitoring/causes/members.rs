//! Provokes the causes of members that store streams.

use super::*;

/// The store and the port for routes of each member.
struct Members(Vec<(TempDir, u16)>);

impl Members {
    fn new(count: usize) -> Self {
        Members(
            (0..count)
                .map(|_| (TempDir::new().unwrap(), reserve_port()))
                .collect(),
        )
    }

    /// Starts a member with the settings in `more` in its `jetstream` block.
    fn start(&self, at: usize, more: &str) -> Watched {
        let routes = Vec::from_iter(
            self.0
                .iter()
                .map(|(_, port)| format!("nats://127.0.0.1:{port}")),
        );
        let (store, port) = &self.0[at];
        let cluster =
            format!("cluster {{ name: C, listen: '127.0.0.1:{port}', routes: {routes:?} }}");
        let streams = streams_in(store, more);
        Watched::start(with_conf(&format!(
            "server_name: n{at}, server_tags: n{at}\n{streams}{cluster}"
        )))
    }

    /// Starts all members, and creates the stream `R` with this configuration.
    fn found(&self, mut config: serde_json::Value) -> Vec<Watched> {
        let all = Vec::from_iter((0..self.0.len()).map(|at| self.start(at, "")));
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
}

pub(super) fn founding(cause: &str) {
    let members = Members::new(2);
    let watched = members.start(0, "");
    assert_eq!(watched.get("/healthz").status, 503, "the first answer");
    watched.expect(cause, Effect::StreamDown);
    let _other = members.start(1, "");
    watched.expect_end(cause);
}

pub(super) fn conflict(cause: &str) {
    let members = Members::new(2);
    let watched = members.start(0, "domain: a");
    let other = members.start(1, "domain: b");
    watched.expect(cause, Effect::StreamDown);
    drop(other);
    let _other = members.start(1, "domain: a");
    watched.expect_end(cause);
}

pub(super) fn lost_majority(cause: &str) {
    lose_one(2, cause, Effect::StreamDown);
}

pub(super) fn lost_follower(cause: &str) {
    lose_one(3, cause, Effect::None);
}

/// Stops one of `count` members, and watches the leader of their stream.
fn lose_one(count: usize, cause: &str, effect: Effect) {
    let members = Members::new(count);
    let mut all = members.found(json!({"num_replicas": count}));
    let info = request(&mut login(&all[0].server, ""), "$JS.API.STREAM.INFO.R", "");
    let leader = (0..count)
        .find(|at| info["cluster"]["leader"] == format!("n{at}"))
        .unwrap();
    let lost = (leader + 1) % count;
    all[lost].server.signal(Signal::TERM);
    assert_eq!(all[lost].server.wait_exit(TIMEOUT), Some(0));
    all[leader].expect_among_others(cause, effect);
    all[lost] = members.start(lost, "");
    all[leader].expect_end(cause);
}

/// After a start, a stream with one replica waits for the catalogue.
pub(super) fn behind(cause: &str) {
    let members = Members::new(2);
    drop(members.found(json!({"placement": {"tags": ["n0"]}})));
    let watched = members.start(0, "");
    watched.expect_among_others(cause, Effect::StreamDown);
    let _other = members.start(1, "");
    watched.expect_end(cause);
}

/// The cause lasts until a restart.
pub(super) fn stray(cause: &str) {
    let members = Members::new(2);
    drop(members.found(json!({})));
    let single = filled_store();
    let journal = find_file(single.path(), "/journal").unwrap();
    let origin = journal.parent().unwrap();
    let stray = members.0[0]
        .0
        .path()
        .join(origin.strip_prefix(&single).unwrap());
    fs::rename(origin, &stray).unwrap();
    let [watched, _other] = [0, 1].map(|at| members.start(at, ""));
    wait_until(TIMEOUT, "a leader", || {
        watched.get("/healthz").status == 200
    });
    watched.expect(cause, Effect::None);
    drop(watched);
    fs::remove_dir_all(stray).unwrap();
    members.start(0, "").expect_healthy();
}
