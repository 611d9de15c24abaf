//! Leaves that do not learn each other's interest, and those that are too old.

use gnatsd_support::{Driver, Server};

use super::pair::{expect_path, expect_refused, hub, leaf, url};

/// Returns whether `leaf` has learned the subject `site` from its hub.
fn knows_site(leaf: &Server) -> bool {
    leaf.http("/leafz?subs=1").json()["leafs"][0]["subscriptions_list"]
        .as_array()
        .unwrap()
        .contains(&"site".into())
}

#[test]
fn hub_or_leaf_can_ask_for_isolation() {
    for (of_hub, of_leaf, is_known) in [
        ("", "", true),
        ("isolate: true", "", false),
        ("", "request_isolation: true", false),
    ] {
        let hub = hub(Driver::Epoll, of_hub, "").start();
        let start = |keys| {
            leaf(Driver::Epoll, &url("nats://", &hub), keys)
                .monitor()
                .start()
        };
        let [site, other] = ["", of_leaf].map(start);
        let mut responder = site.raw_client();
        responder.subscribe("site", 1);
        expect_path(&mut hub.raw_client(), &mut responder);
        expect_path(&mut other.raw_client(), &mut hub.raw_client());
        assert_eq!(knows_site(&other), is_known, "{of_hub} {of_leaf}");
    }
}

#[test]
fn leaf_below_min_version_learns_why_it_is_refused() {
    let hub = hub(Driver::Epoll, "min_version: '9.0.0'", "").start();
    expect_refused(
        leaf(Driver::Epoll, &url("nats://", &hub), ""),
        "minimum version required",
    );
}
