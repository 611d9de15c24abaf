//! State of a history: the server, and what its clients know.

use std::collections::BTreeMap;

use gnatsd_streams::interface::{Durability, Mutant, Nanos};
use gnatsd_streams::simulated::Random;

use crate::message::Message;
use crate::model::{Ledger, Rules, Truth};
use crate::router::Inbox;
use crate::server::{SECOND, Server, Settings};

/// `ack_wait` of all consumers.
pub(super) const ACK_WAIT: Nanos = 8 * SECOND;

/// Largest payload.
pub(super) const PAYLOAD_BYTES_MAX: usize = 1300;

/// First byte of each payload.
pub(super) const PAYLOAD_MARK: u8 = b'#';

/// How often each kind of event has happened.
pub type Tally = BTreeMap<&'static str, u64>;

/// The client of a consumer.
pub(super) struct Reader {
    pub(super) filter: String,
    pub(super) is_push: bool,
    /// Subscription on `to.<consumer>`.
    pub(super) inbox: Inbox,
    /// Deliveries that have not been answered.
    pub(super) open: Vec<Message>,
}

/// A stream that has been requested.
pub(super) struct Stream {
    pub(super) exists: Truth,
    /// The configurations that the stream may have. The last one is the newest.
    pub(super) versions: Vec<Rules>,
    pub(super) ledger: Ledger,
    pub(super) readers: BTreeMap<String, Reader>,
    /// Whether a request or a damaged file may have removed messages.
    pub(super) has_removals: bool,
    /// Whether the origin may have lost messages after this stream copied them.
    pub(super) is_ahead_of_origin: bool,
}

impl Stream {
    pub(super) fn rules(&self) -> &Rules {
        self.versions.last().expect("a configuration")
    }
}

/// A request that waits for its answer.
pub(super) struct Pending {
    pub(super) inbox: Inbox,
    pub(super) stream: String,
    /// Index of its event in the ledger, or `None` for a get.
    pub(super) event: Option<usize>,
}

/// The link on which a message reaches the streams. Only those of one link keep their order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Publish,
    Control,
    Api,
}

/// The server and its clients.
pub(super) struct World<'a> {
    pub(super) server: Server,
    pub(super) random: Random,
    tally: &'a mut Tally,
    /// The time within which a sync follows an answer, or `None` if it precedes the answer.
    pub(super) sync_interval: Option<Nanos>,
    pub(super) segment_bytes: usize,
    pub(super) streams: BTreeMap<String, Stream>,
    pub(super) pending: Vec<Pending>,
    pub(super) last_path: Path,
    last_number: u64,
    /// Time up to which all changes must be synced, also those without a confirmation.
    pub(super) durable_until: Nanos,
    /// Number of errors of the disk before the last start.
    pub(super) old_errors: u64,
    /// Paths whose sync has failed since the last start.
    pub(super) failed_syncs: Vec<String>,
    /// Whether only a restart can tell which streams, configurations and consumers exist.
    pub(super) needs_restart: bool,
}

impl<'a> World<'a> {
    pub(super) fn new(
        seed: u64,
        mutant: Option<Mutant>,
        is_traced: bool,
        tally: &'a mut Tally,
    ) -> Self {
        let mut random = Random::new(seed.rotate_left(32));
        let size_divisor = random.pick(&[16_384, 16_384, 4096, 4096, 1024, 256]);
        let sync_interval = random.chance(25).then_some(2 * SECOND);
        let mut settings = Settings {
            seed,
            size_divisor,
            mutant,
            is_traced,
            ..Settings::default()
        };
        settings.options.durability =
            sync_interval.map_or(Durability::Always, Durability::Interval);
        let server = Server::new(settings);
        server.note(format_args!(
            "divisor {size_divisor}, sync interval {sync_interval:?}"
        ));
        server
            .disk()
            .set_cache_miss_percent(random.pick(&[0, 30, 100]));
        Self {
            server,
            random,
            tally,
            sync_interval,
            segment_bytes: (8 << 20) / size_divisor,
            streams: BTreeMap::new(),
            pending: Vec::new(),
            last_path: Path::Api,
            last_number: 0,
            durable_until: 0,
            old_errors: 0,
            failed_syncs: Vec::new(),
            needs_restart: false,
        }
    }

    /// Counts an event, and shows it in the trace.
    pub(super) fn count(&mut self, event: &'static str) {
        self.server.note(format_args!("{event}"));
        *self.tally.entry(event).or_default() += 1;
    }

    /// Returns a number that no other message or consumer has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn stream(&mut self, name: &str) -> &mut Stream {
        self.streams.get_mut(name).expect("a requested stream")
    }

    pub(super) fn stream_names(&self) -> Vec<String> {
        self.streams.keys().cloned().collect()
    }

    /// Returns whether the disk has failed since the last start.
    pub(super) fn has_disk_errors(&self) -> bool {
        self.server.disk().counts().errors > self.old_errors
    }
}
