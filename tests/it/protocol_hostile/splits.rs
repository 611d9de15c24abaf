//! Test case P1: replays the transcripts with the input split at each position, and byte by byte.
//! The replies must stay the same.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers};
use socket2::SockRef;

use super::transcripts::{CONF, NAME_BYTES, Outcome, TRANSCRIPTS};
use super::wait_until_all_read;

/// Maximum number of connections that are open at the same time.
const CONNECTIONS_MAX: usize = 300;

/// PING and PONG exchanged after a transcript.
///
/// The PONG proves that the server sent nothing extra. The exchange is skipped if the transcript
/// closes the connection.
const BARRIER: (&str, &str) = ("PING\r\n", "PONG\r\n");

/// Connection that replays one of the [`TRANSCRIPTS`].
struct Conversation {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    end: Outcome,
    /// Description of the input, used in failure messages.
    label: String,
}

impl Conversation {
    /// Connects and reads INFO. `number` must be different for each connection to the server.
    fn open(server: &Server, transcript: usize, number: usize, how: &str) -> Self {
        let (input, output, end) = TRANSCRIPTS[transcript];
        let name = format!("{number:0NAME_BYTES$}");
        let barrier = if end == Outcome::Open {
            BARRIER
        } else {
            ("", "")
        };
        let stream = TcpStream::connect(server.address()).expect("connect");
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        stream
            .set_read_timeout(Some(TIMEOUT))
            .expect("set a timeout");
        // Thousands of connections would otherwise leave sockets in the state TIME_WAIT.
        SockRef::from(&stream)
            .set_linger(Some(Duration::ZERO))
            .expect("set SO_LINGER");
        let mut info = String::new();
        let mut reader = BufReader::new(&stream);
        reader.read_line(&mut info).expect("INFO");
        assert!(
            info.starts_with("INFO {") && reader.buffer().is_empty(),
            "{info:?}"
        );
        Self {
            stream,
            input: format!("{input}{}", barrier.0)
                .replace('@', &name)
                .into_bytes(),
            output: format!("{}{}", output.concat(), barrier.1)
                .replace('@', &name)
                .into_bytes(),
            end,
            label: format!("{input:?}, {how}"),
        }
    }

    fn send(&mut self, bytes: std::ops::Range<usize>) {
        // The server may have closed the connection already. `difference` checks its reply later.
        let _ = self.stream.write_all(&self.input[bytes]);
    }

    /// Describes how the received reply differs from the expected one, or returns `None` if they
    /// match.
    fn difference(mut self) -> Option<String> {
        let mut got = Vec::new();
        let read = match self.end {
            // The server discards further input for 1 s, and resets the connection afterwards. On a
            // busy machine, the rest of the input may arrive later than that.
            Outcome::Closed => match self.stream.read_to_end(&mut got) {
                Err(e) if e.kind() == ErrorKind::ConnectionReset => Ok(got.len()),
                read => read,
            },
            Outcome::Open => {
                got.resize(self.output.len(), 0);
                self.stream.read_exact(&mut got).map(|()| got.len())
            }
        };
        if read.is_ok() && got == self.output {
            return None;
        }
        let (want, got) = (self.output.escape_ascii(), got.escape_ascii());
        Some(format!(
            "{}: {read:?}\n  want {want}\n  got  {got}",
            self.label
        ))
    }
}

/// Replays transcripts with their input split in two, and returns any mismatched replies.
///
/// `places` holds `(transcript index, split offset)` pairs.
fn replay_in_two_parts(server: &Server, places: &[(usize, usize)]) -> Vec<String> {
    let mut differences = Vec::new();
    for (batch, places) in places.chunks(CONNECTIONS_MAX).enumerate() {
        let mut open: Vec<_> = places
            .iter()
            .enumerate()
            .map(|(at, &(transcript, split))| {
                Conversation::open(
                    server,
                    transcript,
                    batch * CONNECTIONS_MAX + at,
                    &format!("split at {split}"),
                )
            })
            .collect();
        for (conversation, &(_, split)) in open.iter_mut().zip(places) {
            conversation.send(0..split.min(conversation.input.len()));
        }
        wait_until_all_read(server);
        for (conversation, &(_, split)) in open.iter_mut().zip(places) {
            let length = conversation.input.len();
            conversation.send(split.min(length)..length);
        }
        differences.extend(open.into_iter().filter_map(Conversation::difference));
    }
    differences
}

fn start_server(driver: Driver) -> Server {
    Server::with(driver).conf(CONF).start()
}

#[track_caller]
fn assert_no_differences(what: &str, differences: &[String]) {
    println!("{what}, {} differences", differences.len());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn transcripts_in_one_write() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let whole: Vec<_> = (0..TRANSCRIPTS.len())
            .map(|transcript| (transcript, usize::MAX))
            .collect();
        let differences = replay_in_two_parts(&server, &whole);
        assert_no_differences(&format!("P1: {} transcripts", whole.len()), &differences);
    });
}

#[test]
fn transcripts_split_at_each_byte() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let places: Vec<_> = TRANSCRIPTS
            .iter()
            .enumerate()
            .flat_map(|(transcript, (input, ..))| {
                // The actual input is longer, because each `@` is replaced by a name.
                let length = input.len() + input.matches('@').count() * (NAME_BYTES - 1);
                (1..=length).map(move |split| (transcript, split))
            })
            .collect();
        let differences = replay_in_two_parts(&server, &places);
        assert!(places.len() > 1800, "{} splits", places.len());
        assert_no_differences(
            &format!(
                "P1: {} transcripts, {} splits",
                TRANSCRIPTS.len(),
                places.len()
            ),
            &differences,
        );
    });
}

/// Replays each transcript one byte at a time, waiting for the server to read each byte.
#[test]
fn transcripts_sent_byte_by_byte() {
    both_drivers(|driver| {
        let server = start_server(driver);
        let mut open: Vec<_> = (0..TRANSCRIPTS.len())
            .map(|transcript| Conversation::open(&server, transcript, transcript, "byte by byte"))
            .collect();
        let longest = open
            .iter()
            .map(|conversation| conversation.input.len())
            .max()
            .unwrap_or(0);
        for at in 0..longest {
            for conversation in open
                .iter_mut()
                .filter(|conversation| at < conversation.input.len())
            {
                conversation.send(at..at + 1);
            }
            wait_until_all_read(&server);
        }
        let differences: Vec<_> = open
            .into_iter()
            .filter_map(Conversation::difference)
            .collect();
        assert_no_differences(
            &format!(
                "P1: {} transcripts, {longest} bytes at most, dribbled",
                TRANSCRIPTS.len()
            ),
            &differences,
        );
    });
}
