//! `/gatewayz`: a service of nats-server 2.x that this server does not have.
//!
//! Collectors request this page from every server and stop at the first error. The response is that
//! of nats-server 2.15 without gateways.

use serde::Serialize;

use super::{Content, PageError, Request};

/// Empty JSON object.
#[derive(Default, Serialize)]
struct Empty {}

/// Content of the `/gatewayz` page.
#[derive(Serialize)]
struct Gatewayz<'a> {
    server_id: &'a str,
    now: String,
    outbound_gateways: Empty,
    inbound_gateways: Empty,
}

/// Creates the `/gatewayz` page.
pub(super) fn gatewayz(request: &Request<'_>) -> Result<Content, PageError> {
    let subs = request.query.text("subs").unwrap_or_default();
    if !subs.eq_ignore_ascii_case(b"detail") {
        request.query.boolean("subs")?;
    }
    request.query.boolean("accs")?;
    request.json(&Gatewayz {
        server_id: &request.config.info.server_id,
        now: request.now(),
        outbound_gateways: Empty {},
        inbound_gateways: Empty {},
    })
}

#[cfg(test)]
mod tests {
    //! The expected texts are responses of nats-server 2.15.3 without indentation.

    use crate::monitor::tests::{FakeShards, compact, get, serve};

    #[test]
    fn responses_are_those_of_a_server_without_the_services() {
        let (addr, _) = serve(FakeShards::default());
        let gatewayz = r#"{"server_id":_,"now":_,"outbound_gateways":{},"inbound_gateways":{}}"#;
        let leafz = r#"{"server_id":_,"now":_,"leafnodes":0,"leafs":[]}"#;
        let jsz = "{\"memory\":0,\"storage\":0,\"reserved_memory\":0,\"reserved_storage\":0,\"accounts\":0,\
            \"ha_assets\":0,\"api\":{\"level\":0,\"total\":0,\"errors\":0},\"server_id\":_,\"now\":_,\
            \"disabled\":true,\"config\":{\"max_memory\":0,\"max_storage\":0},\"streams\":0,\"consumers\":0,\
            \"messages\":0,\"bytes\":0,\"total\":0}";
        for (path, want) in [
            ("/gatewayz", gatewayz),
            (
                "/gatewayz?accs=1&subs=Detail&gw_name=A&acc_name=b",
                gatewayz,
            ),
            ("/leafz", leafz),
            ("/leafz?subs=1&acc=$G", leafz),
            ("/jsz", jsz),
            (
                "/jsz?accounts=1&streams=1&consumers=1&config=1&raft=1&acc=$G",
                jsz,
            ),
        ] {
            let (status, kind, body) = get(addr, path);
            assert_eq!((status, kind.as_str()), (200, "application/json"), "{path}");
            assert_eq!(compact(&body), want, "{path}");
        }
    }

    #[test]
    fn first_invalid_parameter_is_reported() {
        let (addr, _) = serve(FakeShards::default());
        let boolean = |name| {
            format!(
                "Error decoding boolean for '{name}': strconv.ParseBool: parsing \"x\": invalid syntax"
            )
        };
        for (path, want) in [
            ("/gatewayz?subs=x&accs=x", boolean("subs")),
            ("/gatewayz?accs=x", boolean("accs")),
            ("/leafz?subs=x", boolean("subs")),
            ("/jsz?accounts=x&limit=x", boolean("accounts")),
            ("/jsz?stream-leader-only=x", boolean("stream-leader-only")),
            ("/jsz?leader-only=1", "filtered response: not leader".into()),
        ] {
            let kind = "text/plain; charset=utf-8".to_owned();
            assert_eq!(get(addr, path), (400, kind, want), "{path}");
        }
    }
}
