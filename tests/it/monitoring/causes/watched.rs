//! A server together with all places in which it shows its health.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_support::{Builder, Response, Server, TIMEOUT, http, reserve_port, wait_until};
use serde_json::Value;

/// Path of the alert rules.
const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/configs/prometheus-alerts.yml");
/// The probes, with the strictest first.
const PROBES: [&str; 3] = [
    "/healthz",
    "/healthz?js-server-only=true",
    "/healthz?js-enabled-only=true",
];
/// Longest wait for the end of a cause. Some last for a minute.
const END_TIMEOUT: Duration = Duration::from_secs(120);
/// Time without a sign of life after which the watchdog counts as failed.
const WATCHDOG_TIME: Duration = Duration::from_secs(1);

/// What a cause does to the probes. The number is that of the [`PROBES`] that fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    None = 0,
    StreamDown = 1,
    NotReady = 2,
    Down = 3,
    /// The watchdog fails, too.
    Hung = 4,
}

/// What the service manager has been told.
#[derive(Default)]
struct Notices {
    status: String,
    alive_at: Option<Instant>,
}

pub(super) struct Watched {
    pub(super) server: Server,
    monitor: SocketAddr,
    notices: Arc<Mutex<Notices>>,
}

impl Watched {
    pub(super) fn start(builder: Builder) -> Self {
        let (builder, notices) = with_service_manager(builder.monitor());
        let server = builder.start();
        Watched {
            monitor: server.monitor_address(),
            server,
            notices,
        }
    }

    /// Starts a server, and waits only for its monitoring port.
    pub(super) fn start_without_waiting(builder: Builder) -> Self {
        let monitor = SocketAddr::from(([127, 0, 0, 1], reserve_port()));
        let (builder, notices) =
            with_service_manager(builder.args(&["-m", &monitor.port().to_string()]));
        let server = builder.start_without_waiting();
        wait_until(TIMEOUT, "the port", || TcpStream::connect(monitor).is_ok());
        Watched {
            server,
            monitor,
            notices,
        }
    }

    pub(super) fn get(&self, path: &str) -> Response {
        http::get(self.monitor, path)
    }

    pub(super) fn client_address(&self) -> SocketAddr {
        let port = self.get("/varz").json()["port"].as_u64().unwrap();
        SocketAddr::from(([127, 0, 0, 1], port as u16))
    }

    /// Waits until a fault is shown everywhere.
    pub(super) fn expect(&self, cause: &str, effect: Effect) {
        let start = format!("Degraded ({cause}): ");
        self.server.wait_log(&start, END_TIMEOUT);
        let log = self.server.log();
        let line = log.split_once(&start).unwrap().1.lines().next().unwrap();
        let error = self.expect_probes(effect);
        // The text has details that can change, so only the end of the remedy is compared.
        let end = line.rsplit(". ").next().unwrap();
        assert!(effect == Effect::None || error.ends_with(end), "{error}");
        self.wait_notices("the status", |it| {
            it.status.starts_with("Degraded") && it.status.contains(end)
        });
        let since = Instant::now();
        self.wait_notices("the watchdog", |it| match effect {
            Effect::Hung => it.alive_at.is_none_or(|at| at.elapsed() > WATCHDOG_TIME),
            _ => it.alive_at > Some(since),
        });
        if cause == "shard_silent" {
            // The page says Stalled, and the failed scrape fires the alert for a missing server.
            let statuses = ["/statez", "/metrics"].map(|path| self.get(path).status);
            return assert_eq!(statuses, [503; 2]);
        }
        let shown = self.expect_on_pages(cause, "degraded");
        let mut remedies = shown.as_array().unwrap().iter().map(|it| &it["remedy"]);
        assert!(
            remedies.any(|it| it.as_str().unwrap().ends_with(end)),
            "{shown}"
        );
        let rule = format!("expr: gnatsd_health_cause{{cause={cause:?}}} == 1");
        assert!(fs::read_to_string(RULES).unwrap().contains(&rule), "{rule}");
    }

    /// Waits until a fault is shown that can come with graver ones, which then fill the status.
    pub(super) fn expect_among_others(&self, cause: &str, effect: Effect) {
        self.server
            .wait_log(&format!("Degraded ({cause}): "), END_TIMEOUT);
        self.expect_probes(effect);
        self.expect_on_pages(cause, "degraded");
    }

    /// Waits until a planned phase is shown in the probes and in the status.
    pub(super) fn expect_phase(&self, title: &str, effect: Effect) {
        self.wait_notices(title, |it| it.status.eq_ignore_ascii_case(title));
        assert_eq!(self.expect_probes(effect), title);
    }

    /// Expects a cause on the page and in the metrics. Returns the problems of the page.
    pub(super) fn expect_on_pages(&self, cause: &str, state: &str) -> Value {
        let page = self.get("/statez").json();
        assert_eq!(page["state"], state);
        assert!(
            self.active_series()
                .iter()
                .any(|it| it.contains(&format!("cause={cause:?}")))
        );
        let mut causes = page["causes"].as_array().unwrap().iter();
        assert!(causes.any(|it| it["kind"] == cause), "{cause}");
        assert!(page["advice"][cause]["remedy"].is_string(), "{cause}");
        page["problems"].clone()
    }

    /// Waits until a fault has gone everywhere.
    pub(super) fn expect_end(&self, cause: &str) {
        self.server
            .wait_log(&format!("Resolved ({cause})"), END_TIMEOUT);
        self.expect_healthy();
    }

    /// Waits until the server has no cause.
    pub(super) fn expect_healthy(&self) {
        let since = Instant::now();
        self.wait_notices("health", |it| {
            it.status == "Serving clients" && it.alive_at > Some(since)
        });
        wait_until(TIMEOUT, "healthy pages", || {
            self.active_series().is_empty() && self.get("/statez").json()["state"] == "ok"
        });
        self.expect_probes(Effect::None);
    }

    /// Expects that exactly the probes of this effect fail. Returns the detailed error.
    fn expect_probes(&self, effect: Effect) -> String {
        for (at, probe) in PROBES.into_iter().enumerate() {
            let response = self.get(probe);
            let status = if at < effect as usize { 503 } else { 200 };
            assert_eq!(response.status, status, "{probe}: {}", response.text());
        }
        let error = &self.get("/healthz?details=true").json()["error"];
        error.as_str().unwrap_or_default().to_owned()
    }

    /// Returns the series of the causes that are present.
    fn active_series(&self) -> Vec<String> {
        let text = self.get("/metrics").text();
        let series = text
            .lines()
            .filter(|it| it.starts_with("gnatsd_health_cause{"));
        series
            .filter(|it| !it.ends_with(" 0"))
            .map(str::to_owned)
            .collect()
    }

    #[track_caller]
    fn wait_notices(&self, what: &str, is_wanted: impl Fn(&Notices) -> bool) {
        wait_until(TIMEOUT, what, || is_wanted(&self.notices.lock().unwrap()));
    }
}

/// Lets a thread act as the service manager of a server, as long as the result is kept.
fn with_service_manager(builder: Builder) -> (Builder, Arc<Mutex<Notices>>) {
    let path = builder.path("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WATCHDOG_TIME)).unwrap();
    let notices = Arc::<Mutex<Notices>>::default();
    let shared = Arc::downgrade(&notices);
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Some(notices) = shared.upgrade() {
            let length = socket.recv(&mut buffer).unwrap_or(0);
            let mut notices = notices.lock().unwrap();
            for line in String::from_utf8_lossy(&buffer[..length]).lines() {
                match line.split_once('=') {
                    Some(("STATUS", status)) => notices.status = status.to_owned(),
                    Some(("WATCHDOG", "1")) => notices.alive_at = Some(Instant::now()),
                    _ => {}
                }
            }
        }
    });
    let builder = builder.env("NOTIFY_SOCKET", path);
    (builder.env("WATCHDOG_USEC", "200000"), notices)
}
