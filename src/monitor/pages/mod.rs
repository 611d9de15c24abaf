//! Monitoring pages.
//!
//! [`PAGES`] lists all pages. A new page is an entry in this table and a function that creates it,
//! usually in a file of its own.

mod accounts;
mod connz;
mod per_shard;
mod root;
mod routez;
mod services;
mod subsz;
mod varz;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use gnatsd_core::time::Time;
use serde::Serialize;

use super::http::{self, HttpResponse, InvalidParameter, Query, Site};
use super::process::{self, CpuMeter};
use super::shards::{ShardQueries, ShardUnavailable};
use super::{ActiveConfig, SHARD_UNAVAILABLE_BODY, format};
use crate::published::Published;
use crate::shard::clock::Clock;
use crate::tls::TlsServer;

/// Response body for `/healthz` in lame duck mode, in the format used by nats-server 2.x.
const LAME_DUCK_BODY: &[u8] = br#"{"status":"unavailable","error":"lame duck mode"}"#;

/// All monitoring pages.
const PAGES: &[Page] = &[
    Page {
        counted: Counted::FromStart(|_| true),
        ..Page::new("/", root::page)
    },
    Page {
        summary: Some("the server"),
        counted: Counted::FromStart(|_| true),
        ..Page::new("/varz", varz::page)
    },
    Page {
        summary: Some("its connections"),
        is_list: true,
        counted: Counted::FromStart(connz::is_counted),
        ..Page::new("/connz", connz::page)
    },
    Page {
        summary: Some("its routes"),
        counted: Counted::FromStart(routez::is_counted),
        ..Page::new("/routez", routez::page)
    },
    Page {
        aliases: &["/subscriptionsz"],
        summary: Some("its subscriptions"),
        is_list: true,
        counted: Counted::FromStart(|_| true),
        ..Page::new("/subsz", subsz::page)
    },
    Page::new("/accountz", accounts::accountz),
    Page::new("/accstatz", accounts::accstatz),
    Page::new("/gatewayz", services::gatewayz),
    Page::new("/leafz", services::leafz),
    Page::new("/jsz", services::jsz),
    Page {
        counted: Counted::Never,
        ..Page::new("/healthz", |request| {
            if request.config.info.ldm {
                return Err(PageError(HttpResponse::unavailable(LAME_DUCK_BODY)));
            }
            Ok(request.json_text(br#"{"status":"ok"}"#.to_vec()))
        })
    },
    Page {
        counted: Counted::Never,
        ..Page::new("/stacksz", |request| {
            // The content type is JSON although the text is not. Source: gnatsd 1.2.0.
            Ok(request.json_text(process::threads().into_bytes()))
        })
    },
];

/// Definition of a monitoring endpoint.
struct Page {
    /// URL path of the endpoint, such as `/varz`.
    path: &'static str,
    /// Alternative URL paths for the endpoint.
    aliases: &'static [&'static str],
    /// Description shown next to the endpoint's link on the index page, or `None` to omit the link.
    /// The set of links matches gnatsd 1.2.0.
    summary: Option<&'static str>,
    /// Whether the response contains a potentially large list, such as connections or
    /// subscriptions.
    is_list: bool,
    /// Which requests to this endpoint count toward `http_req_stats` in `/varz`.
    counted: Counted,
    /// Handler that renders the response.
    make: fn(&Request<'_>) -> Result<HttpResponse, PageError>,
}

impl Page {
    /// Defines an endpoint with no aliases and no link on the index page.
    const fn new(
        path: &'static str,
        make: fn(&Request<'_>) -> Result<HttpResponse, PageError>,
    ) -> Self {
        Page {
            path,
            aliases: &[],
            summary: None,
            is_list: false,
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
    /// Name of the JSONP function, or `None` for plain JSON.
    callback: Option<&'a [u8]>,
    /// Snapshot of the server configuration, used for the entire request.
    config: Arc<ActiveConfig>,
    pages: &'a Pages,
}

impl Request<'_> {
    /// Encodes `page` as JSON.
    fn json(&self, page: &impl Serialize) -> Result<HttpResponse, PageError> {
        Ok(self.json_text(http::pretty(page)?))
    }

    /// Wraps serialized JSON in a response, using JSONP if the request has a `callback` parameter.
    fn json_text(&self, text: Vec<u8>) -> HttpResponse {
        match self.callback {
            Some(callback) => HttpResponse::jsonp(callback, &text),
            None => HttpResponse::json(text),
        }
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

/// Error response from a monitoring endpoint.
struct PageError(HttpResponse);

impl From<InvalidParameter> for PageError {
    fn from(error: InvalidParameter) -> Self {
        PageError(HttpResponse::bad_request(error))
    }
}

impl From<ShardUnavailable> for PageError {
    fn from(_: ShardUnavailable) -> Self {
        PageError(HttpResponse::failed(503, SHARD_UNAVAILABLE_BODY))
    }
}

impl From<serde_json::Error> for PageError {
    fn from(_: serde_json::Error) -> Self {
        PageError(HttpResponse::failed(500, "Error marshaling response\n"))
    }
}

/// Serves the monitoring endpoints and tracks their request counts.
pub(super) struct Pages {
    config: Arc<Published<ActiveConfig>>,
    clock: Clock,
    shards: Box<dyn ShardQueries>,
    cpu: CpuMeter,
    table: &'static [Page],
    /// Request count for each endpoint in `table`.
    request_counts: Vec<AtomicU64>,
}

impl Pages {
    pub(super) fn new(
        config: Arc<Published<ActiveConfig>>,
        clock: Clock,
        shards: Box<dyn ShardQueries>,
        cpu: CpuMeter,
    ) -> Self {
        Pages {
            config,
            clock,
            shards,
            cpu,
            table: PAGES,
            request_counts: PAGES.iter().map(|_| AtomicU64::new(0)).collect(),
        }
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

impl Site for Pages {
    fn tls(&self) -> Option<TlsServer> {
        self.config.read().tls.clone()
    }

    fn is_list(&self, path: &[u8]) -> bool {
        self.table
            .iter()
            .any(|page| page.is_list && page.has_path(path))
    }

    fn response(&self, path: &[u8], query: &Query) -> HttpResponse {
        let Some(at) = self.table.iter().position(|page| page.has_path(path)) else {
            return HttpResponse::not_found();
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
        let callback = match query.callback() {
            Ok(callback) => callback,
            Err(error) => return HttpResponse::bad_request(error),
        };
        let request = Request {
            query,
            callback,
            config: self.config.read(),
            pages: self,
        };
        (page.make)(&request).unwrap_or_else(|PageError(response)| response)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::monitor::tests::{FakeShards, get, listen, pages, serve};

    #[test]
    fn new_page_needs_one_entry() {
        const TABLE: &[Page] = &[
            Page::new("/", root::page),
            Page {
                aliases: &["/alias"],
                summary: Some("a new page"),
                is_list: true,
                ..Page::new("/newz", |request| {
                    request.json(&request.pages.request_counts())
                })
            },
        ];
        let pages = Arc::new(Pages {
            table: TABLE,
            request_counts: TABLE.iter().map(|_| AtomicU64::new(0)).collect(),
            ..pages()
        });
        assert!(pages.is_list(b"/newz") && pages.is_list(b"/alias"));
        let (listener, addr) = listen();
        http::serve(crate::monitor::tests::only(listener), pages).unwrap();
        assert_eq!(get(addr, "/newz").2, "{\n  \"/newz\": 1\n}");
        assert_eq!(get(addr, "/alias").2, "{\n  \"/newz\": 2\n}");
        let link = "<li><a href=\"/newz\">newz</a> a new page</li>";
        assert!(get(addr, "/").2.contains(link));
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
