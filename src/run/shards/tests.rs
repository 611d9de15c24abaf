//! Tests of running shards, without the other parts of the server.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;
use gnatsd_config::Prepared;
use gnatsd_core::auth::Secret;
use gnatsd_core::port::{PortKind, Ports};
use gnatsd_edge::listen::Accepted;
use gnatsd_edge::shard::roll_out;
use gnatsd_shards::DriverChoice;

use super::*;

/// Maximum time that a test waits for a response.
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn closed_max_is_divided_among_shards() {
    for shards in [1, 2, 3, 16, 63, 64] {
        let shares: Vec<usize> = (0..shards).map(|n| closed_max(10_000, n, shards)).collect();
        assert_eq!(closed_max(5, shards - 1, shards), 5);
        assert_eq!(shares.iter().sum::<usize>(), 10_000, "{shards}");
        assert!(shares[0] - shares[shards - 1] <= 1, "{shares:?}");
    }
    assert!((1..=usize::from(SHARDS_MAX)).contains(&default_shards()));
}

/// Returns the configuration for `options`. As in a reload, it keeps the accounts of `previous`.
fn config(options: Options, previous: Option<&ShardConfig>) -> Arc<ShardConfig> {
    let mut prepared = Prepared::new(options, Vec::new()).expect("valid options");
    if let Some(previous) = previous {
        prepared.accounts = Arc::clone(&previous.engine.accounts);
    }
    let bound = Ports::from_fn(|_| "127.0.0.1:4222".parse().ok());
    Arc::new(ShardConfig::new(&prepared, "S", &bound))
}

/// Test client connected to a specific shard.
struct Client(BufReader<TcpStream>);

impl Client {
    /// Opens a connection to a shard and logs in with a password.
    fn connect(runtime: &Runtime<Control>, shard: usize, password: &str) -> Client {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("an address"));
        let client = client.expect("a connection");
        client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let (stream, peer) = listener.accept().expect("a connection");
        stream.set_nonblocking(true).expect("a socket option");
        let accepted = Accepted {
            stream,
            cid: shard as u64 + 1,
            peer,
            kind: PortKind::Client,
            is_refused: false,
        };
        let handle = &runtime.handles()[shard];
        handle.send(Control::Open(accepted)).expect("a shard");
        let mut client = Client(BufReader::new(client));
        assert!(client.line().starts_with("INFO "));
        let connect = format!(
            "CONNECT {{\"verbose\":false,\"protocol\":1,\"user\":\"u\",\"pass\":\"{password}\"}}\r\n"
        );
        client.send(&(connect + "PING\r\n"));
        assert_eq!(client.line(), "PONG\r\n");
        client
    }

    fn send(&mut self, text: &str) {
        let mut stream = self.0.get_ref();
        stream.write_all(text.as_bytes()).expect("an open socket");
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a response in time");
        line
    }
}

fn change_options_of_live_shards(driver: DriverChoice) {
    let options = Options {
        driver,
        cores: Some(2),
        ..Options::default()
    };
    let shards = ShardCounts::new(&options);
    let logins = Arc::new(LoginService::default());
    let counts = Arc::new(OpenCounts::new(2));
    let first = config(options.clone(), None);
    let (runtime, _) = start_shards(&options, shards, &first, &Clock::start(), &counts, &logins)
        .expect("running shards");
    logins.set_shards(runtime.handles());
    let mut stays = Client::connect(&runtime, 0, "right");
    let mut leaves = Client::connect(&runtime, 1, "wrong");

    let mut options = options;
    options.limits.payload_bytes_max = 7;
    options.authorization.user = "u".to_owned();
    options.authorization.password = Secret::new("right");
    let is_done = roll_out(runtime.handles(), &config(options, Some(&first)));
    let done = is_done.recv_timeout(TIMEOUT);
    assert_eq!(done, Err(RecvTimeoutError::Disconnected), "not in time");
    for client in [&mut stays, &mut leaves] {
        let info = client.line();
        assert!(info.contains("\"max_payload\":7"), "{info}");
    }
    assert_eq!(leaves.line(), "-ERR 'Authorization Violation'\r\n");
    stays.send("PING\r\n");
    assert_eq!(stays.line(), "PONG\r\n");

    for shard in runtime.handles() {
        shard.send(Control::Stop).expect("a shard");
    }
    runtime.join().expect("no failure");
}

#[test]
fn options_of_live_shards_change_with_epoll() {
    change_options_of_live_shards(DriverChoice::Epoll);
}

#[test]
fn options_of_live_shards_change_with_any_driver() {
    change_options_of_live_shards(DriverChoice::Auto);
}
