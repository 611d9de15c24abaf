//! Three members with lost and late messages, disks that hang or fail, and restarts.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// A push with a lifetime in seconds. It reaches the chosen member, and those with a `true`.
    Push(Option<i64>, [bool; 3]),
    Delete([bool; 3]),
    Login,
    Disk(Disk),
    /// Messages to the member take this many milliseconds, or are lost.
    Delay(Option<u64>),
    Restart,
}

struct Cluster {
    members: [Member; 3],
    delays: [Option<u64>; 3],
    /// Arrival, receiver and content of each message that is under way.
    messages: Vec<(u64, usize, Message)>,
    millis: u64,
    syncs: [usize; 3],
    /// `iat` of the last push or deletion.
    iat: i64,
    /// The youngest JWT of each tenant, unless that is deleted.
    youngest: [Option<String>; 3],
    /// Highest `iat` of each tenant that each member has had in force.
    highest: [[i64; 3]; 3],
}

impl Cluster {
    fn apply(&mut self, event: Event, member: usize, tenant: usize) {
        let now = at(self.millis);
        let reached = |all: [bool; 3]| (0..3).filter(move |&it| all[it] || it == member);
        self.iat += 1;
        match event {
            Event::Push(lifetime, all) => {
                let jwt = jwt(
                    tenant,
                    json!({"iat": self.iat, "exp": lifetime.map(|it| now.second() + it)}),
                );
                for index in reached(all) {
                    self.members[index].receive(push(&jwt), now);
                    assert!(
                        self.members[index]
                            .in_force(tenant)
                            .is_none_or(|it| it.jwt == jwt)
                    );
                }
                self.youngest[tenant] = Some(jwt);
            }
            Event::Delete(all) => {
                for index in reached(all) {
                    self.members[index].receive(deletion(tenant, self.iat), now);
                    self.highest[index][tenant] = self.iat;
                }
                self.youngest[tenant] = None;
            }
            Event::Login => self.members[member].log_in(tenant, now),
            Event::Disk(disk) => self.members[member].disk = disk,
            Event::Delay(delay) => self.delays[member] = delay,
            Event::Restart => {
                self.members[member].disk = Disk::Works;
                self.run(2000);
                self.members[member] =
                    Member::start(member, self.members[member].files.clone(), at(self.millis));
            }
        }
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 100 {
            self.millis += 100;
            let now = at(self.millis);
            for (_, receiver, message) in self.messages.extract_if(.., |it| it.0 <= self.millis) {
                self.members[receiver].receive(message, now);
            }
            for index in 0..3 {
                let member = &mut self.members[index];
                member.peers = 2;
                member.tick(now);
                for (tenant, highest) in self.highest[index].iter_mut().enumerate() {
                    if let Some(terms) = member.in_force(tenant) {
                        assert!(terms.expires > now.second(), "an expiry is late");
                        assert!(terms.label.issued_at >= *highest, "older rights are back");
                        *highest = terms.label.issued_at;
                    }
                }
                for message in mem::take(&mut member.sent) {
                    self.send(index, &message);
                }
            }
        }
    }

    fn send(&mut self, sender: usize, message: &Message) {
        let receivers = match message.subject[0] {
            _ if message.subject == requests::PACK.as_bytes() => {
                self.syncs[sender] += 1;
                vec![sender + 1 + self.syncs[sender] % 2]
            }
            b'$' => vec![sender + 1, sender + 2],
            digit @ b'0'..=b'2' => vec![usize::from(digit - b'0')],
            _ => Vec::new(),
        };
        for receiver in receivers.into_iter().map(|it| it % 3) {
            self.messages.extend(
                self.delays[receiver].map(|delay| (self.millis + delay, receiver, message.clone())),
            );
        }
    }

    /// Ends all faults, and checks that each member has the youngest JWTs in force and on its disk.
    fn check_end(&mut self) {
        self.run(15_000);
        assert!(
            self.members.iter().all(|it| it.open_logins == 0),
            "a login hangs"
        );
        self.delays = [Some(0); 3];
        self.members.iter_mut().for_each(|it| it.disk = Disk::Works);
        self.run(60_000);
        (0..9).for_each(|it| self.apply(Event::Login, it / 3, it % 3));
        self.run(3000);
        for tenant in 0..3 {
            let reported = self
                .members
                .iter()
                .flat_map(|it| it.resolver.facts().unapplied);
            // An operator repeats a deletion that some member has missed.
            if reported.into_iter().any(|it| it.0 == account(tenant)) {
                assert_eq!(self.youngest[tenant], None);
                self.apply(Event::Delete([true; 3]), 0, tenant);
            }
            let valid = self.youngest[tenant]
                .as_deref()
                .filter(|it| Outline::of(it).expires == i64::MAX);
            for member in &self.members {
                assert_eq!(member.in_force(tenant).map(|it| &*it.jwt), valid);
                assert!(valid.is_none_or(|jwt| *member.files[&account(tenant)].jwt == *jwt));
                assert_eq!(member.resolver.facts().disk_error, None);
            }
        }
    }
}

fn events() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (prop::option::of(0..12_i64), any::<[bool; 3]>()).prop_map(|(life, all)| Event::Push(life, all)),
        1 => any::<[bool; 3]>().prop_map(Event::Delete),
        4 => Just(Event::Login),
        2 => prop::sample::select(&[Disk::Works, Disk::Hangs, Disk::Fails]).prop_map(Event::Disk),
        2 => prop::option::weighted(0.8, 0..15_000_u64).prop_map(Event::Delay),
        1 => Just(Event::Restart),
    ]
}

#[test]
fn each_member_ends_with_the_youngest_jwt() {
    let config = ProptestConfig {
        cases: gnatsd_tiers::by_tier(30, 500),
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let histories = prop::collection::vec((events(), 0..3_usize, 0..3_usize, 0..3000_u64), 1..50);
    proptest!(config, |(history in histories)| {
        let mut cluster = Cluster {
            members: [0, 1, 2].map(|number| Member::start(number, [].into(), at(0))),
            delays: [Some(0); 3],
            messages: Vec::new(),
            millis: 0,
            syncs: [0; 3],
            iat: 0,
            youngest: Default::default(),
            highest: Default::default(),
        };
        for (event, member, tenant, pause) in history {
            cluster.apply(event, member, tenant);
            cluster.run(pause);
        }
        cluster.check_end();
    });
}
