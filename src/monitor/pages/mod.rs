//! Monitoring pages.
//!
//! [`PAGES`] lists all pages. A new page is an entry in this table and a function that creates it,
//! usually in a file of its own. A page is created from its path and its parameters, and does not
//! depend on HTTP.

mod account_detail;
mod accounts;
mod connz;
mod figures;
mod gatewayz;
mod healthz;
mod jsz;
mod leafz;
mod members;
mod metrics;
mod root;
mod routez;
mod statez;
mod statsz;
mod subjectz;
mod subsz;
mod system;
mod varz;
mod watched;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use gnatsd_core::engine::snapshot::{GatewaysSnapshot, RemoteSnapshot};
use gnatsd_core::time::Time;
use gnatsd_edge::shard::clock::Clock;
use gnatsd_edge::shard::control::Control;
use gnatsd_edge::shard::move_lock::MoveLock;
use gnatsd_host::published::Published;
use gnatsd_shards::Handle;
use serde::Serialize;

use super::health::Health;
use super::history::{History, ProcessUse};
use super::http::Effort;
use super::query::{InvalidParameter, Query};
use super::shards::{ShardQueries, ShardUnavailable};
use super::{ActiveConfig, format, json, process};
pub use accounts::{AccountStats, Messages};
pub use connz::{client_id, type_name};

/// All monitoring pages.
const PAGES: &[Page] = &[
    Page {
        effort: |_| Effort::None,
        counted: Counted::FromStart(|_| true),
        ..Page::new("/", |_| root::file(b"/").ok_or(PageError::NotFound))
    },
    Page {
        counted: Counted::FromStart(|_| true),
        ..Page::new("/varz", varz::page)
    },
    Page {
        effort: |_| Effort::List,
        counted: Counted::FromStart(connz::is_counted),
        ..Page::new("/connz", connz::page)
    },
    Page {
        effort: |query| list_if_given(query, "subs"),
        counted: Counted::FromStart(routez::is_counted),
        ..Page::new("/routez", routez::page)
    },
    Page {
        aliases: &["/subscriptionsz"],
        effort: |_| Effort::List,
        counted: Counted::FromStart(|_| true),
        ..Page::new("/subsz", subsz::page)
    },
    Page {
        effort: |_| Effort::List,
        ..Page::new("/subjectz", subjectz::page)
    },
    Page::new("/metrics", metrics::page),
    Page {
        effort: |query| list_if_given(query, "search"),
        // Only the start page reads it, and it has the names of users.
        is_for_other_origins: false,
        ..Page::new("/statez", statez::page)
    },
    Page::new("/accountz", account_detail::accountz),
    Page::new("/accstatz", accounts::accstatz),
    Page {
        effort: gatewayz::effort,
        ..Page::new("/gatewayz", gatewayz::page)
    },
    Page {
        effort: |_| Effort::List,
        ..Page::new("/leafz", leafz::page)
    },
    Page {
        effort: jsz::effort,
        ..Page::new("/jsz", jsz::page)
    },
    Page {
        effort: |query| {
            query
                .text("account")
                .map_or(Effort::None, |_| Effort::Query)
        },
        // Strangers must not find out which accounts and streams exist.
        is_public: |query| query.text("account").is_none(),
        counted: Counted::Never,
        ..Page::new("/healthz", healthz::page)
    },
    Page {
        counted: Counted::Never,
        // The content type is JSON although the text is not. Source: gnatsd 1.2.0.
        ..Page::new("/stacksz", |_| {
            Ok(Content::json(process::threads().into_bytes()))
        })
    },
];

/// Returns the effort of a page that only reads a long list if it has this parameter.
fn list_if_given(query: &Query, parameter: &str) -> Effort {
    query
        .text(parameter)
        .map_or(Effort::Query, |_| Effort::List)
}

/// Definition of a monitoring endpoint.
struct Page {
    /// URL path of the endpoint, such as `/varz`.
    path: &'static str,
    /// Alternative URL paths for the endpoint.
    aliases: &'static [&'static str],
    /// Returns the work that the page needs with these parameters.
    effort: fn(&Query) -> Effort,
    /// Returns whether the page needs no login with these parameters.
    is_public: fn(&Query) -> bool,
    /// Whether web pages of other origins may read the page, if the port has no login.
    is_for_other_origins: bool,
    /// Which requests to this endpoint count toward `http_req_stats` in `/varz`.
    counted: Counted,
    /// Handler that renders the response.
    make: fn(&Request<'_>) -> Result<Content, PageError>,
}

impl Page {
    /// Defines an endpoint of limited size that asks the shards.
    const fn new(path: &'static str, make: fn(&Request<'_>) -> Result<Content, PageError>) -> Self {
        Page {
            path,
            aliases: &[],
            effort: |_| Effort::Query,
            is_public: |_| false,
            is_for_other_origins: true,
            counted: Counted::Always,
            make,
        }
    }

    fn has_path(&self, path: &[u8]) -> bool {
        self.path.as_bytes() == path || self.aliases.iter().any(|alias| alias.as_bytes() == path)
    }
}

/// Which requests to an endpoint count toward `http_req_stats` in `/varz`.
enum Counted {
    /// No request is counted.
    Never,
    /// Count every request. The endpoint appears in the statistics after its first request, as in
    /// nats-server 2.x.
    Always,
    /// Count requests that satisfy the predicate. The endpoint appears in the statistics from
    /// startup, as in gnatsd 1.2.0.
    FromStart(fn(&Query) -> bool),
}

/// Monitoring request, with the server state needed to answer it.
struct Request<'a> {
    query: &'a Query,
    /// Snapshot of the server configuration, used for the entire request.
    config: Arc<ActiveConfig>,
    pages: &'a Pages,
    /// Whether the system account asks. It gets JSON on one line.
    is_from_system: bool,
    /// Whether the request has one of the `aliases` of its page.
    is_for_alias: bool,
}

impl Request<'_> {
    /// Encodes `page` as JSON.
    fn json(&self, page: &impl Serialize) -> Result<Content, PageError> {
        Ok(Content::json(match self.is_from_system {
            true => json::compact(page)?,
            false => json::pretty(page)?,
        }))
    }

    /// Returns the state of the configured connections to hubs.
    fn remotes(&self) -> Result<Vec<RemoteSnapshot>, ShardUnavailable> {
        match self.config.has_leaves() {
            true => Ok(self.pages.shards.routes()?.remotes),
            false => Ok(Vec::new()),
        }
    }

    /// Returns the other clusters and their connections, and `with_accounts` also their interest.
    fn gateways(&self, with_accounts: bool) -> Result<GatewaysSnapshot, ShardUnavailable> {
        match self.config.has_gateways() {
            true => self.pages.shards.gateways(with_accounts),
            false => Ok(GatewaysSnapshot::default()),
        }
    }

    /// Converts a shard timestamp to milliseconds since 1970.
    fn millis(&self, at: Time) -> i64 {
        self.pages.clock.wall_at(at).timestamp().as_millisecond()
    }

    /// Formats a shard timestamp as wall-clock time.
    fn time(&self, at: Time) -> String {
        format::time(&self.pages.clock.wall_at(at))
    }

    /// Formats the current time.
    fn now(&self) -> String {
        self.time(self.pages.clock.now())
    }
}

/// Finished page.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) kind: Kind,
    pub(super) body: Vec<u8>,
}

impl Content {
    fn json(body: Vec<u8>) -> Self {
        let kind = Kind::Json;
        Content { kind, body }
    }
}

/// Format of a page.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Json,
    /// The page has this media type.
    Other(&'static str),
}

/// Reason why a page cannot be created.
#[derive(Debug)]
pub(super) enum PageError {
    NotFound,
    Invalid(InvalidParameter),
    /// A shard does not respond.
    Unavailable,
    /// The stream thread does not respond.
    StreamsUnavailable,
    /// A check of the health has failed. Holds the HTTP status, and the explanation as JSON.
    Unhealthy(u16, Vec<u8>),
    /// A value cannot be written as JSON.
    Encoding,
}

impl From<InvalidParameter> for PageError {
    fn from(error: InvalidParameter) -> Self {
        PageError::Invalid(error)
    }
}

impl From<ShardUnavailable> for PageError {
    fn from(_: ShardUnavailable) -> Self {
        PageError::Unavailable
    }
}

impl From<serde_json::Error> for PageError {
    fn from(_: serde_json::Error) -> Self {
        PageError::Encoding
    }
}

/// Creates the monitoring pages, and keeps what they remember between requests.
pub struct Pages {
    config: Arc<Published<ActiveConfig>>,
    clock: Clock,
    shards: Arc<dyn ShardQueries>,
    health: Arc<Health>,
    /// Number of logical CPUs available to the process at the start.
    cores: usize,
    history: Mutex<History>,
    /// Number of requests with wrong credentials.
    refused_logins: AtomicU64,
    sample: statez::SharedSample,
    labelled_users: metrics::Labelled,
    labelled_accounts: metrics::Labelled,
    table: &'static [Page],
    /// Request count for each endpoint in `table`.
    request_counts: Vec<AtomicU64>,
}

impl Pages {
    /// Creates the pages of a server. `clock` converts the times of its `shards` to wall-clock
    /// time.
    pub fn of_shards(
        config: Arc<Published<ActiveConfig>>,
        clock: Clock,
        handles: Vec<Handle<Control>>,
        move_lock: MoveLock,
    ) -> Self {
        Pages::new(
            config,
            clock,
            Box::new(super::shards::Shards { handles, move_lock }),
        )
    }

    pub(super) fn new(
        config: Arc<Published<ActiveConfig>>,
        clock: Clock,
        shards: Box<dyn ShardQueries>,
    ) -> Self {
        let shards = Arc::from(shards);
        let health = Health::new(Arc::clone(&config), clock.clone(), Arc::clone(&shards));
        Pages {
            config,
            clock,
            shards,
            health: Arc::new(health),
            cores: thread::available_parallelism().map_or(1, usize::from),
            history: Mutex::default(),
            refused_logins: AtomicU64::new(0),
            sample: statez::SharedSample::default(),
            labelled_users: metrics::Labelled::default(),
            labelled_accounts: metrics::Labelled::default(),
            table: PAGES,
            request_counts: PAGES.iter().map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Returns the health of the server, which also knows its streams.
    pub fn health(&self) -> &Arc<Health> {
        &self.health
    }

    /// Returns the configuration that the server uses now.
    pub fn config(&self) -> Arc<ActiveConfig> {
        self.config.read()
    }

    /// Returns whether the page at `path` needs no login.
    pub(super) fn is_public(&self, path: &[u8], query: &Query) -> bool {
        self.table
            .iter()
            .any(|page| (page.is_public)(query) && page.has_path(path))
    }

    /// Returns whether web pages of other origins may read the page at `path`.
    pub(super) fn is_for_other_origins(&self, path: &[u8]) -> bool {
        let mut pages = self.table.iter();
        pages.any(|page| page.is_for_other_origins && page.has_path(path))
    }

    /// Counts a request with wrong credentials.
    pub(super) fn count_refused_login(&self) {
        self.refused_logins.fetch_add(1, Relaxed);
    }

    /// Returns the work that [`create`](Self::create) needs for these arguments.
    pub(super) fn effort_for(&self, path: &[u8], query: &Query) -> Effort {
        if path == b"/healthz" && healthz::needs_report(self, query) {
            return Effort::Query;
        }
        let page = self.table.iter().find(|page| page.has_path(path));
        page.map_or(Effort::None, |page| (page.effort)(query))
    }

    /// Creates the page at `path`, such as `/varz`. This may wait for the shards.
    pub(super) fn create(&self, path: &[u8], query: &Query) -> Result<Content, PageError> {
        let Some(at) = self.table.iter().position(|page| page.has_path(path)) else {
            return root::file(path).ok_or(PageError::NotFound);
        };
        let page = &self.table[at];
        let is_counted = match page.counted {
            Counted::Never => false,
            Counted::Always => true,
            Counted::FromStart(is_counted) => is_counted(query),
        };
        if is_counted {
            self.request_counts[at].fetch_add(1, Relaxed);
        }
        (page.make)(&Request {
            is_for_alias: path != page.path.as_bytes(),
            ..self.request(query)
        })
    }

    /// Adds a point to the history of rates. Call this once a second.
    pub(super) fn record_history(&self) {
        let reports = self.shards.stats().ok();
        let process = self.process_use();
        self.history().record(process, reports);
    }

    fn process_use(&self) -> ProcessUse {
        ProcessUse {
            at: self.clock.now(),
            cpu: process::cpu_time(),
            resident_bytes: process::resident_bytes(),
        }
    }

    fn request<'a>(&'a self, query: &'a Query) -> Request<'a> {
        Request {
            query,
            config: self.config.read(),
            pages: self,
            is_from_system: false,
            is_for_alias: false,
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the request counts for `http_req_stats` in `/varz`, keyed by endpoint path.
    fn request_counts(&self) -> BTreeMap<&'static str, u64> {
        let counts = self.request_counts.iter().map(|count| count.load(Relaxed));
        let is_listed = |(page, count): &(&Page, u64)| match page.counted {
            Counted::Never => false,
            Counted::Always => *count > 0,
            Counted::FromStart(_) => true,
        };
        let listed = self.table.iter().zip(counts).filter(is_listed);
        listed.map(|(page, count)| (page.path, count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::monitor::tests::{FakeShards, get, listen, pages, serve};

    #[test]
    fn new_page_needs_one_entry() {
        const TABLE: &[Page] = &[Page {
            aliases: &["/alias"],
            effort: |_| Effort::List,
            ..Page::new("/newz", |request| {
                request.json(&request.pages.request_counts())
            })
        }];
        let pages = Pages {
            table: TABLE,
            request_counts: TABLE.iter().map(|_| AtomicU64::new(0)).collect(),
            ..pages()
        };
        assert_eq!(
            pages.effort_for(b"/alias", &Query::parse(b"")),
            Effort::List
        );
        let addr = listen(pages);
        assert_eq!(get(addr, "/newz").2, "{\n  \"/newz\": 1\n}");
        assert_eq!(get(addr, "/alias").2, "{\n  \"/newz\": 2\n}");
        assert_eq!(get(addr, "/varz").0, 404);
    }

    #[test]
    fn every_page_refuses_a_callback_that_is_not_a_name() {
        let (addr, _) = serve(FakeShards::default());
        for page in PAGES {
            let (status, _, body) = get(addr, &format!("{}?callback=alert(1)//", page.path));
            assert_eq!(status, 400, "{}", page.path);
            assert!(!body.contains("alert"), "{body}");
        }
        for value in [
            "a%3Cb%3E",
            "a+b",
            "a%0A",
            "a%00",
            "1a",
            "a.1",
            "a.",
            ".a",
            "a..b",
            "a[0]",
            "a-b",
            "%C3%A4",
            "a;b",
            "a%zz",
            "a=b",
            "f&callback=a()",
            "&callback=a()",
        ] {
            let (status, ..) = get(addr, &format!("/healthz?callback={value}"));
            assert_eq!(status, 400, "{value}");
        }
        for name in ["fn_1", "a.b", "$", "_.$1.jQuery37_1"] {
            let (_, _, body) = get(addr, &format!("/healthz?callback={name}"));
            assert_eq!(body, format!("{name}({{\"status\":\"ok\"}})"));
        }
        assert_eq!(get(addr, "/healthz?callback=").1, "application/json");
    }

    #[test]
    fn every_page_responds_and_every_path_is_unique() {
        let (addr, _) = serve(FakeShards::default());
        let paths = PAGES.iter().map(|page| page.path);
        let aliases = PAGES.iter().flat_map(|page| page.aliases.iter().copied());
        let mut seen = HashSet::new();
        for path in paths.chain(aliases) {
            assert!(seen.insert(path), "{path}");
            assert_eq!(get(addr, path).0, 200, "{path}");
        }
    }
}
