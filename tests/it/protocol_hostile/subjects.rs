//! Test case P6: subjects with 10 000 tokens, and tokens and sids of 4 KiB.

use std::time::{Duration, Instant};

use gnatsd_support::{RawClient, Server, both_drivers};

/// Configuration that allows protocol lines with 10 000 tokens.
const CONF: &str = "max_control_line: 64kb\n";

const TOKEN_COUNT: usize = 10_000;

/// Maximum server CPU time per operation. No input may block a shard for longer.
const CPU_TIME_MAX: Duration = Duration::from_millis(5);

/// Number of repetitions per operation. Most operations use a new subject each time.
const REPETITIONS: u32 = 8;

/// Maximum number of measurements to take, since a busy machine can inflate some of them.
const MEASUREMENTS: u32 = 8;

const INVALID_SUBJECT: &str = "-ERR 'Invalid Subject'\r\n";

/// Function that returns the input and the expected reply for one repetition of an operation.
type Operation<'a> = dyn Fn(u32) -> (String, String) + 'a;

/// Measures the mean server CPU time per call to `operation`. Returns the best of several runs,
/// stopping early once one is within [`CPU_TIME_MAX`].
///
/// `operation` receives a different argument on each call.
fn measure_cpu_time(server: &Server, mut operation: impl FnMut(u32)) -> Duration {
    let mut lowest = Duration::MAX;
    for first in (0..MEASUREMENTS * REPETITIONS).step_by(REPETITIONS as usize) {
        let before = server.cpu_time();
        (first..first + REPETITIONS).for_each(&mut operation);
        let cost = server.cpu_time().saturating_sub(before) / REPETITIONS;
        lowest = lowest.min(cost);
        if lowest <= CPU_TIME_MAX {
            break;
        }
    }
    lowest
}

/// Repeats an operation. Returns the server's mean CPU time and the longest response time.
fn measure(
    server: &Server,
    client: &mut RawClient,
    operation: &Operation<'_>,
) -> (Duration, Duration) {
    client.ping();
    let mut longest = Duration::ZERO;
    let cost = measure_cpu_time(server, |round| {
        let (input, output) = operation(round);
        let start = Instant::now();
        client.send(input + "PING\r\n");
        client.expect(output + "PONG\r\n");
        longest = longest.max(start.elapsed());
    });
    (cost, longest)
}

/// Returns a subject with `count` tokens. The first token is `round`, and all others are `token`.
fn subject(round: u32, token: &str, count: usize) -> String {
    format!("{round}.{}", vec![token; count - 1].join("."))
}

#[test]
fn cpu_time_of_long_subjects() {
    both_drivers(|driver| {
        // With several shards, the CPU time would include the work of all of them.
        let server = Server::with(driver).cores(1).conf(CONF).start();
        let mut client = server.raw_client();
        let token = "t".repeat(4096);
        let sid = "s".repeat(4096);
        let sub = |round: u32, subject: String| {
            (
                format!("SUB {subject} {round}\r\nUNSUB {round}\r\n"),
                String::new(),
            )
        };
        let bad = |subject: String| (format!("SUB {subject} 1\r\n"), INVALID_SUBJECT.to_owned());
        let publish = |subject: String| (format!("PUB {subject} 0\r\n\r\n"), String::new());
        let operations: [(&str, &Operation<'_>); 14] = [
            ("SUB, 10 000 tokens", &|round| {
                sub(round, subject(round, "a", TOKEN_COUNT))
            }),
            ("SUB, 10 000 *", &|round| {
                sub(round, subject(round, "*", TOKEN_COUNT))
            }),
            ("SUB, 9999 * and >", &|round| {
                sub(round, format!("{}.>", subject(round, "*", TOKEN_COUNT - 1)))
            }),
            ("SUB, > in the middle", &|round| {
                bad(format!("{}.>.a", subject(round, "a", TOKEN_COUNT - 2)))
            }),
            ("SUB, > first", &|round| {
                bad(format!(">.{}", subject(round, "a", TOKEN_COUNT - 1)))
            }),
            ("SUB, 10 000 >", &|_| bad(vec![">"; TOKEN_COUNT].join("."))),
            ("SUB, nothing but points", &|_| bad(".".repeat(TOKEN_COUNT))),
            ("SUB, empty token last", &|round| {
                bad(format!("{}.", subject(round, "a", TOKEN_COUNT)))
            }),
            ("SUB, 4 KiB token", &|round| {
                sub(round, format!("{round}.{token}.*"))
            }),
            ("SUB, 4 KiB sid", &|_| {
                (
                    format!("SUB a {sid}\r\nPUB a 0\r\n\r\nUNSUB {sid}\r\n"),
                    format!("MSG a {sid} 0\r\n\r\n"),
                )
            }),
            ("PUB, 10 000 tokens", &|round| {
                publish(subject(round, "a", TOKEN_COUNT))
            }),
            ("PUB, 10 000 *", &|round| {
                publish(subject(round, "*", TOKEN_COUNT))
            }),
            ("PUB, nothing but points", &|round| {
                publish(format!("{round}{}", ".".repeat(TOKEN_COUNT)))
            }),
            ("PUB, 4 KiB token", &|round| {
                publish(format!("{round}.{token}"))
            }),
        ];
        let mut worst = Duration::ZERO;
        for (name, operation) in operations {
            let (cost, longest) = measure(&server, &mut client, operation);
            println!("P6: {name}: {cost:?}, answered within {longest:?}");
            worst = worst.max(cost);
        }
        println!("P6: worst {} ms", worst.as_secs_f64() * 1000.0);
        assert!(worst <= CPU_TIME_MAX, "{worst:?}");
    });
}

/// Matching must stay fast when patterns mix `*` and literal tokens at many depths. A naive
/// matcher would try every combination.
#[test]
fn cpu_time_of_matching_many_similar_patterns() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf(CONF).start();
        let mut client = server.raw_client();
        let mut patterns = Vec::new();
        for depth in 1..=100 {
            patterns.push(format!("{}.b", vec!["*"; depth].join(".")));
            patterns.push(format!("{}.>", vec!["a"; depth].join(".")));
            patterns.push(format!("{}.b", vec!["*.a"; depth].join(".")));
            patterns.push(format!("{}.b", vec!["a.*"; depth].join(".")));
            patterns.push(format!(
                "{}.{}.b",
                vec!["*"; depth].join("."),
                vec!["a"; 100].join(".")
            ));
        }
        for (sid, pattern) in patterns.iter().enumerate() {
            client.send(format!("SUB {pattern} {sid}\r\n"));
        }
        let expected = (0..100)
            .map(|n| format!("{}.>", vec!["a"; n + 1].join(".")))
            .collect::<Vec<_>>();
        assert!(expected.iter().all(|pattern| patterns.contains(pattern)));
        client.ping();
        let cost = measure_cpu_time(&server, |round| {
            // The subject matches all patterns of the form `a.a.>`, and none that end in `b`.
            client.send(format!(
                "PUB {}.{round} 0\r\n\r\n",
                vec!["a"; 200].join(".")
            ));
            assert_eq!(client.messages_until_pong().len(), expected.len());
        });
        println!(
            "P6: PUB beside {} hostile patterns: {cost:?}",
            patterns.len()
        );
        assert!(cost <= CPU_TIME_MAX, "{cost:?}");
    });
}

#[test]
fn subject_with_10_000_tokens_is_delivered() {
    both_drivers(|driver| {
        let server = Server::with(driver).conf(CONF).start();
        let (mut publisher, mut subscriber) = (server.raw_client(), server.raw_client());
        let name = subject(7, "a", TOKEN_COUNT);
        for pattern in [
            name.clone(),
            subject(7, "*", TOKEN_COUNT),
            "7.>".to_owned(),
            format!("{}.>", vec!["*"; TOKEN_COUNT - 1].join(".")),
        ] {
            subscriber.send(format!("SUB {pattern} 1\r\n"));
            subscriber.ping();
            publisher.send(format!("PUB {name} 2\r\nhi\r\n"));
            publisher.ping();
            subscriber.expect(format!("MSG {name} 1 2\r\nhi\r\n"));
            subscriber.send("UNSUB 1\r\n");
            subscriber.ping();
        }
        // Patterns with one token more or less do not match.
        subscriber.send(format!(
            "SUB {} 1\r\nSUB {} 2\r\n",
            subject(7, "*", TOKEN_COUNT - 1),
            subject(7, "*", TOKEN_COUNT + 1)
        ));
        subscriber.ping();
        publisher.send(format!("PUB {name} 2\r\nhi\r\n"));
        publisher.ping();
        subscriber.ping();
    });
}
