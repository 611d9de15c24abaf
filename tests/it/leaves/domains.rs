//! Clients of a leaf that use the streams of the hub through `default_js_domain`.

use gnatsd_support::{Driver, Server};
use tempfile::TempDir;

use super::pair::{expect_path, hub, url};
use crate::jetstream::request;

#[test]
fn requests_reach_the_hub_with_or_without_a_domain() {
    let default = |domain| format!("default_js_domain {{ '$G': '{domain}' }}\n");
    for (domain, of_hub) in [
        ("hub", String::new()),
        ("", default("")),
        ("", String::new()),
    ] {
        // As in nats-server, the subjects of a bucket cross only if both servers agree.
        let takes_puts = !(domain.is_empty() && of_hub.is_empty());
        let store = TempDir::new().unwrap();
        let streams = format!(
            "jetstream {{ store_dir: {:?}, domain: '{domain}' }}",
            store.path()
        );
        let hub = hub(Driver::Epoll, "", &(of_hub + &streams)).start();
        let remote = format!(
            "leafnodes {{ remotes: [{{url: '{}'}}] }}",
            url("nats://", &hub)
        );
        let leaf = Server::with(Driver::Epoll)
            .conf(&(default(domain) + &remote))
            .start();
        let mut client = leaf.login(r#"{"verbose":false,"headers":true}"#);
        client.subscribe("r", 1);
        expect_path(&mut client, &mut hub.raw_client());
        let created = request(
            &mut client,
            "$JS.API.STREAM.CREATE.KV_B",
            r#"{"name":"KV_B","subjects":["$KV.B.>"]}"#,
        );
        assert_eq!(created["config"]["name"], "KV_B", "{created}");
        expect_path(&mut client, &mut hub.raw_client());
        if takes_puts {
            assert_eq!(request(&mut client, "$KV.B.key", "v")["seq"], 1, "{domain}");
        }
    }
}

#[test]
fn hub_with_a_domain_takes_only_requests_that_name_it() {
    let store = TempDir::new().unwrap();
    let streams = format!("jetstream {{ store_dir: {:?}, domain: hub }}", store.path());
    let hub = hub(Driver::Epoll, "", &streams).start();
    let conf = format!(
        "default_js_domain {{ '$G': '' }}, leafnodes {{ remotes: [{{url: '{}'}}] }}",
        url("nats://", &hub)
    );
    let leaf = Server::with(Driver::Epoll).conf(&conf).start();
    let mut client = leaf.login(r#"{"verbose":false,"headers":true,"no_responders":true}"#);
    client.subscribe("r", 1);
    expect_path(&mut client, &mut hub.raw_client());
    assert_eq!(
        request(&mut client, "$JS.hub.API.INFO", "")["domain"],
        "hub"
    );
    client.send("PUB $JS.API.INFO r 0\r\n\r\n");
    assert!(client.message().headers.starts_with(b"NATS/1.0 503"));
}
