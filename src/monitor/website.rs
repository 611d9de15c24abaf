//! Serves the monitoring pages over HTTP: their paths, their login and their header fields.

use std::sync::Arc;

use gnatsd_access::auth::Authenticator;
use gnatsd_access::http::{Request, Response, Target, clean_path, escape_path};
use gnatsd_access::tls::TlsServer;
use gnatsd_core::port::PortKind;

use super::ActiveConfig;
use super::http::{Effort, SHARD_UNAVAILABLE_BODY, Site};
use super::pages::{Content, Kind, PageError, Pages};
use super::query::Query;

/// Policy of the start page. It may only load its own files, and no text can become markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'";

const JSON: &str = "application/json";

/// What the path of a request leads to.
enum Destination<'a> {
    /// The page with this path, which is the part behind `http_base_path`.
    Page(&'a [u8]),
    /// A redirect to this location.
    Moved(String),
    /// Nothing, because the path is outside of `http_base_path`.
    Outside,
    /// The server as a whole, which has nothing to tell.
    Server,
}

impl<'a> Destination<'a> {
    fn of(request: &'a Request, config: &ActiveConfig) -> Self {
        if request.target == Target::whole_server() {
            return Destination::Server;
        }
        if let Some(location) = request.target.redirect() {
            return Destination::Moved(location);
        }
        let base = clean_path(config.options.monitoring.base_path.as_bytes());
        let base = base.strip_suffix(b"/").unwrap_or(&base);
        match request.target.path.strip_prefix(base) {
            Some(path @ [b'/', ..]) => Destination::Page(path),
            // The start page needs the slash, because its links are relative.
            Some([]) => Destination::Moved(format!("{}/", escape_path(base))),
            _ => Destination::Outside,
        }
    }
}

impl Site for Pages {
    fn tls(&self) -> Option<TlsServer> {
        self.config().tls(PortKind::Monitor).cloned()
    }

    fn login(&self, request: &Request) -> Option<Arc<Authenticator>> {
        let config = self.config();
        let login = config.login.as_ref()?;
        match Destination::of(request, &config) {
            Destination::Page(path)
                if self.is_public(path, &Query::parse(&request.target.query)) =>
            {
                None
            }
            _ => Some(Arc::clone(login)),
        }
    }

    fn record_refused_login(&self) {
        self.count_refused_login();
    }

    fn effort(&self, request: &Request) -> Effort {
        match Destination::of(request, &self.config()) {
            Destination::Page(path) => self.effort_for(path, &Query::parse(&request.target.query)),
            Destination::Moved(_) | Destination::Outside | Destination::Server => Effort::None,
        }
    }

    fn response(&self, request: &Request) -> Response {
        let config = self.config();
        let query = Query::parse(&request.target.query);
        let (result, is_shared) = match Destination::of(request, &config) {
            Destination::Page(path) => (self.create(path, &query), self.is_for_other_origins(path)),
            Destination::Moved(location) => return Response::moved(&location),
            Destination::Server => return Response::empty(200),
            Destination::Outside => (Err(PageError::NotFound), false),
        };
        // With a login, no page of another origin may read a response, because the browser would
        // add the credentials for it.
        let is_shared = is_shared && config.login.is_none();
        match (result, query.callback()) {
            (Err(PageError::NotFound), _) => Response::error(404, "404 page not found\n"),
            (_, Err(error)) | (Err(PageError::Invalid(error)), _) => Response::error(400, error.0),
            (Err(PageError::Unavailable), _) => Response::error(503, SHARD_UNAVAILABLE_BODY),
            (Err(PageError::Unhealthy(status, body)), _) => json(status, body, is_shared),
            (Err(PageError::StreamsUnavailable), _) => {
                Response::error(503, "JetStream does not respond\n")
            }
            (Err(PageError::Encoding), _) => Response::error(500, "Error marshaling response\n"),
            (Ok(content), Ok(callback)) => success(content, callback, is_shared),
        }
    }

    fn tick(&self) {
        self.record_history();
    }
}

/// Wraps a page. `callback` is the name of a function for JSONP.
fn success(content: Content, callback: Option<&[u8]>, is_shared: bool) -> Response {
    match (content.kind, callback.filter(|_| is_shared)) {
        (Kind::Json, None) => json(200, content.body, is_shared),
        (Kind::Json, Some(callback)) => {
            let body = [callback, b"(", &content.body, b")"].concat();
            Response::new(200, "application/javascript", body)
        }
        (Kind::Other(media_type), _) => Response::new(200, media_type, content.body)
            .with_field("Content-Security-Policy", CONTENT_SECURITY_POLICY)
            .with_field("X-Content-Type-Options", "nosniff")
            .with_field("Referrer-Policy", "no-referrer")
            // The files change with the version of the server.
            .with_field("Cache-Control", "no-cache"),
    }
}

fn json(status: u16, body: Vec<u8>, is_shared: bool) -> Response {
    let response = Response::new(status, JSON, body);
    match is_shared {
        // Dashboards in a browser come from other origins. Source: nats-server 2.9.22.
        true => response.with_field("Access-Control-Allow-Origin", "*"),
        false => response
            .with_field("X-Content-Type-Options", "nosniff")
            .with_field("Cache-Control", "no-store"),
    }
}
