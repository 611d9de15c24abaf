//! The counters of all pages agree with what the clients have counted.

use std::collections::BTreeMap;

use gnatsd_support::cluster::member;
use gnatsd_support::{RawClient, Server, TIMEOUT, both_drivers, heavy, process, wait_until};
use gnatsd_tiers::by_tier;
use serde_json::{Value, json};

use super::{login_as, metrics, wait_state};
use crate::reload::reload;

const CONNECTIONS: usize = 1000;
const USERS: usize = 7;
/// Number of subjects that clients subscribe to. A few more are published.
const SUBJECTS: usize = 300;
/// Names of the counters in [`Counts`].
const FIELDS: [&str; 4] = ["in_msgs", "in_bytes", "out_msgs", "out_bytes"];

/// Values of the [`FIELDS`].
type Counts = [u64; 4];

/// Client with its own counts.
struct Counted {
    /// `None` after the client has left.
    client: Option<RawClient>,
    cid: u64,
    user: String,
    subject: usize,
    counts: Counts,
}

/// Clients that publish random messages, and what the server must show about them.
struct Crowd {
    all: Vec<Counted>,
    random: u64,
    without_subscribers: u64,
}

impl Crowd {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.random >> 33) as usize % bound
    }

    fn open(&mut self) -> impl Iterator<Item = (&mut RawClient, &mut Counts)> {
        let all = self.all.iter_mut();
        all.filter_map(|own| Some((own.client.as_mut()?, &mut own.counts)))
    }

    /// Adds clients until [`CONNECTIONS`] are open. Every third one is in a queue group.
    fn fill(&mut self, server: &Server) {
        for _ in self.open().count()..CONNECTIONS {
            let (user, subject) = (format!("u{}", self.below(USERS)), self.below(SUBJECTS));
            let mut client = server.login(&login_as(&user, ""));
            client.send(format!(
                "SUB s.{subject} {} 1\r\n",
                ["", "", "q"][self.below(3)]
            ));
            client.ping();
            self.all.push(Counted {
                cid: client.cid(),
                client: Some(client),
                user,
                subject,
                counts: Counts::default(),
            });
        }
    }

    /// Lets each client publish single messages and series, and read everything that it gets.
    fn exchange(&mut self, subjects: &[usize]) {
        for at in 0..self.all.len() {
            for _ in 0..self.below(4) {
                let subject = subjects[self.below(subjects.len())];
                let (count, size) = ([1, 1, 2, 9][self.below(4)], [0, 5, 90, 700][self.below(4)]);
                let is_heard = self
                    .all
                    .iter()
                    .any(|c| c.client.is_some() && c.subject == subject);
                let Counted {
                    client: Some(client),
                    counts,
                    ..
                } = &mut self.all[at]
                else {
                    continue;
                };
                client.send(
                    format!("PUB s.{subject} {size}\r\n{}\r\n", "x".repeat(size)).repeat(count),
                );
                counts[0] += count as u64;
                counts[1] += (count * size) as u64;
                self.without_subscribers += if is_heard { 0 } else { count as u64 };
            }
        }
        // After the first pass, all messages are published. After the second, all have arrived.
        for _ in 0..2 {
            for (client, counts) in self.open() {
                for message in client.messages_until_pong() {
                    counts[2] += 1;
                    counts[3] += message.payload.len() as u64;
                }
            }
        }
    }

    fn total(&self, is_wanted: impl Fn(&Counted) -> bool) -> Counts {
        let wanted = || self.all.iter().filter(|own| is_wanted(own));
        [0, 1, 2, 3].map(|at| wanted().map(|own| own.counts[at]).sum())
    }

    /// Checks every page that has counters of messages.
    fn check(&self, server: &Server) {
        let all = self.total(|_| true);
        let (varz, series) = (server.varz(), metrics(server));
        let named = |pattern: &str| FIELDS.map(|field| series[&pattern.replace('*', field)] as u64);
        assert_eq!([read(&varz), named("varz_*"), named("*_total")], [all; 3]);
        assert_eq!(named("connz_*"), self.total(|own| own.client.is_some()));
        let shards = (0..4).map(|shard| named(&format!("shard_*_total{{shard=\"{shard}\"}}")));
        assert_eq!(
            [sum(shards), sum(server.shards().iter().map(read))],
            [all; 2]
        );
        assert_eq!(varz["msgs_without_subscribers"], self.without_subscribers);
        let account = &server.http("/accstatz").json()["account_statz"][0];
        let pairs =
            ["received", "sent"].map(|side| [&account[side]["msgs"], &account[side]["bytes"]]);
        assert_eq!(json!(pairs.concat()), json!(all));

        let connz = server.connz("state=all&limit=100000");
        let listed = connz["connections"].as_array().unwrap().iter();
        let listed: BTreeMap<_, _> = listed
            .map(|c| (c["cid"].as_u64().unwrap(), read(c)))
            .collect();
        assert_eq!(
            listed,
            self.all.iter().map(|own| (own.cid, own.counts)).collect()
        );

        // A sample is renewed after about a second, and its users are read before its totals.
        let state = wait_state(server, "a new sample", |page| {
            sum(page["users"].as_array().unwrap().iter().map(read)) == all
        });
        assert_eq!(read(&state["totals"]), all);
        for row in state["connections"].as_array().unwrap() {
            assert_eq!(read(row), listed[&row["cid"].as_u64().unwrap()]);
        }
        assert_eq!(state["users"].as_array().unwrap().len(), USERS);
        for row in state["users"].as_array().unwrap() {
            let user = row["name"].as_str().unwrap();
            let of_user = named(&format!("user_*_total{{user=\"{user}\"}}"));
            assert_eq!(
                [read(row), of_user],
                [self.total(|own| own.user == user); 2],
                "{user}"
            );
        }
    }
}

fn read(object: &Value) -> Counts {
    FIELDS.map(|field| object[field].as_u64().unwrap())
}

fn sum(parts: impl Iterator<Item = Counts>) -> Counts {
    parts.fold([0; 4], |sum, part| {
        [0, 1, 2, 3].map(|at| sum[at] + part[at])
    })
}

#[test]
fn pages_agree_with_a_thousand_clients_on_four_shards() {
    both_drivers(|driver| {
        let _alone = heavy();
        process::raise_nofile();
        let users: Vec<_> = (0..USERS)
            .map(|n| format!("{{user: u{n}, password: p}}"))
            .collect();
        let conf = format!(
            "authorization {{ timeout: 30, users: [{}] }}",
            users.join(",")
        );
        let server = Server::with(driver).conf(&conf).cores(4).monitor().start();
        let mut crowd = Crowd {
            all: Vec::new(),
            random: 1,
            without_subscribers: 0,
        };
        crowd.fill(&server);
        // A shard may learn late that a subscription has ended, so the subjects of clients that
        // leave are not published again.
        let mut subjects: Vec<usize> = (0..SUBJECTS + 30).collect();
        for round in 1..=by_tier(2, 10) {
            crowd.exchange(&subjects);
            crowd.check(&server);
            // This traffic is not read by a scrape before its connections end.
            crowd.exchange(&subjects);
            for own in crowd.all.iter_mut().filter(|own| own.subject % 16 == round) {
                own.client = None;
            }
            subjects.retain(|subject| subject % 16 != round);
            let open = crowd.open().count();
            wait_until(TIMEOUT, "the clients have left", || {
                server.varz()["connections"] == open
            });
            crowd.check(&server);
            let closed = metrics(&server)["connections_closed_total{reason=\"Client\"}"];
            assert_eq!(closed as usize, crowd.all.len() - open);
            crowd.fill(&server);
        }
    });
}

#[test]
fn refusals_are_counted_and_unknown_users_get_no_series() {
    both_drivers(|driver| {
        let conf = "authorization { users: [{user: a, password: p, permissions: {publish: x, subscribe: x}}] }";
        let server = Server::with(driver).conf(conf).monitor().start();
        let mut stranger = server.bare_client();
        stranger.send(format!("CONNECT {}\r\n", login_as("stranger", "")));
        stranger.expect_last("-ERR 'Authorization Violation'\r\n");
        let mut client = server.login(&login_as("a", ""));
        client.send("PUB y 0\r\n\r\nPUB z 0\r\n\r\nSUB y 1\r\nPUB x 0\r\n\r\n");
        client.ping_and_read();
        let series = metrics(&server);
        for (name, value) in [
            ("refused_logins_total", 1.0),
            (
                "connections_closed_total{reason=\"Authentication Failure\"}",
                1.0,
            ),
            ("denied_operations_total{operation=\"publish\"}", 2.0),
            ("denied_operations_total{operation=\"subscribe\"}", 1.0),
            ("msgs_without_subscribers_total", 1.0),
            ("user_connections{user=\"a\"}", 1.0),
        ] {
            assert_eq!(series[name], value, "{name}");
        }
        assert!(series.keys().all(|name| !name.contains("stranger")));
    });
}

#[test]
fn counters_of_a_route_outlast_it() {
    both_drivers(|driver| {
        let a = member(driver, &[], "").start();
        for round in 1..=2 {
            let b = member(driver, &[&a], "").args(&["--name", "b"]).start();
            let mut subscriber = b.raw_client();
            subscriber.subscribe("foo", 1);
            a.wait_interest(&["foo"]);
            a.raw_client().send("PUB foo 2\r\nhi\r\n");
            subscriber.expect("MSG foo 1 2\r\nhi\r\n");
            // The first route is never read before it ends.
            if round == 2 {
                let state = wait_state(&a, "the route", |page| page["routes"][0]["out_msgs"] == 2);
                assert_eq!(
                    (&state["routes"][0]["name"], &state["routes"][0]["ip"]),
                    (&json!("b"), &json!("127.0.0.1"))
                );
                assert_eq!(metrics(&a)["route_connections{route=\"b\"}"], 1.0);
            }
            drop(b);
            a.wait_routes(0);
            let series = metrics(&a);
            assert_eq!(
                series["route_out_bytes_total{route=\"b\"}"],
                2.0 * f64::from(round)
            );
            assert_eq!(series["route_connections{route=\"b\"}"], 0.0);
        }
    });
}

#[test]
fn pages_list_each_client_once_while_connections_move() {
    both_drivers(|driver| {
        let _alone = heavy();
        process::raise_nofile();
        let builder = Server::with(driver).env("GNATSD_FORCED_MOVES", "1");
        let server = builder.cores(4).monitor().start();
        let clients = Vec::from_iter((0..900).map(|_| {
            let mut client = server.raw_client();
            client.subscribe("a", 1);
            client.ping();
            client
        }));
        for _ in 0..by_tier(150, 1500) {
            assert_eq!(server.connz("limit=1&sort=subs")["total"], clients.len());
            assert_eq!(server.varz()["connections"], clients.len());
        }
    });
}

#[test]
fn a_reload_switches_the_sample_of_subjects_on_and_off() {
    both_drivers(|driver| {
        let server = Server::with(driver)
            .conf("sample_subjects: false")
            .cores(2)
            .monitor()
            .start();
        let mut clients = server.clients_on(&[0, 1]);
        let mut publish = || {
            for client in &mut clients {
                client.send(
                    "PUB a 1\r\nx\r\n".repeat(30) + "PUB <b> 99\r\n" + &"x".repeat(99) + "\r\n",
                );
                client.ping();
            }
        };
        let listed = |query: &str| {
            let page = server.http(&format!("/subjectz{query}")).json();
            let rows = page["subjects"].as_array().unwrap().iter();
            json!([
                page["enabled"],
                rows.map(|s| json!([s["subject"], s["msgs"], s["bytes"]]))
                    .collect::<Value>()
            ])
        };
        publish();
        assert_eq!(listed(""), json!([false, []]));
        reload(&server, "sample_subjects: true");
        publish();
        assert_eq!(listed(""), json!([true, [["a", 60, 60], ["<b>", 2, 198]]]));
        assert_eq!(
            listed("?sort=bytes&limit=1"),
            json!([true, [["<b>", 2, 198]]])
        );
        assert_eq!(server.http("/subjectz?sort=x").status, 400);
        wait_state(&server, "the subjects", |page| {
            page["subjects"][0]["subject"] == "a"
        });
        reload(&server, "sample_subjects: false");
        assert_eq!(listed(""), json!([false, []]));
    });
}
