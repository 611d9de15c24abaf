//! Gateways in `/gatewayz`, `/varz`, `/metrics` and the page at `/`.

use serde_json::Value;

use super::*;
use crate::leaves::traces::ACCOUNTS;

#[test]
fn gatewayz_has_both_directions_and_the_interest() {
    let [east, west] = two_clusters(Driver::Epoll, 2, ACCOUNTS);
    let mut publisher = client(&east, "a");
    let mut worker = listen(&mut publisher, client(&west, "a"), "jobs q");
    publisher.send("PUB jobs 1000\r\n".to_owned() + &"x".repeat(1000) + "\r\n");
    worker.message();
    let page = |query: &str| east.http(&format!("/gatewayz?{query}")).json();
    let (all, name) = (page(""), west.varz()["server_id"].take());
    let entry = |configured| json!({"configured": configured, "accounts": null, "connection": {"kind": "Gateway", "name": name}});
    assert_has(
        &all,
        &json!({"name": "EAST", "host": "127.0.0.1", "outbound_gateways": {"WEST": entry(true)}}),
    );
    assert_has(&all["inbound_gateways"]["WEST"][0], &entry(false));
    assert!(all["outbound_gateways"]["WEST"]["connection"]["out_bytes"].as_u64() >= Some(1000));
    let accounts = |query| page(query)["outbound_gateways"]["WEST"]["accounts"].take();
    let has = |list: &Value, want: Value| {
        let found = list
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["subject"] == want || it["name"] == want || *it == want);
        assert!(found, "{list} lacks {want}");
    };
    has(&accounts("accs=1&gw_name=WEST"), json!("A"));
    let only = accounts("acc_name=A&subs=1");
    assert_has(
        &only[0],
        &json!({"name": "A", "interest_mode": "Interest-Only", "num_queue_subs": 1}),
    );
    assert_eq!(only[1], Value::Null);
    has(&only[0]["subscriptions_list"], json!("jobs"));
    has(
        &accounts("acc_name=A&subs=detail")[0]["subscriptions_list_detail"],
        json!("jobs"),
    );
    assert_has(
        &page("gw_name=NORTH"),
        &json!({"outbound_gateways": {"WEST": null}, "inbound_gateways": {"WEST": null}}),
    );
    assert_eq!(east.connz("")["num_connections"], 1);
}

#[test]
fn other_pages_show_connected_and_missing_clusters() {
    // Another cluster chooses its name.
    let [east, odd, north] = ["EAST", "<b>\"W", "NORTH"].map(Region::new);
    let server = start(
        east,
        &[north],
        "reject_unknown: false, connect_retries: 3",
        "",
    );
    let _other = start(odd, &[east], "", "");
    server.wait_gateways(&[odd.name]);
    let listed = json!([{"name": "NORTH", "urls": [north.address.to_string()]}]);
    let block = json!({"name": "EAST", "port": east.address.port(), "connect_retries": 3, "gateways": listed});
    assert_has(
        &server.varz(),
        &json!({"gateway": block, "cluster": {"name": "EAST"}, "gateways": 1, "connections": 0, "routes": 0}),
    );
    let series = metrics(&server);
    for (key, value) in [
        ("gateways", 1.0),
        ("dropped_at_gateways_total", 0.0),
        (r#"gateway_up{gateway="<b>\"W"}"#, 1.0),
        (r#"gateway_up{gateway="NORTH"}"#, 0.0),
    ] {
        assert_eq!(series.get(key), Some(&value), "{key}");
    }
    let of_exporter = |side| {
        series
            .keys()
            .filter(|it| it.starts_with(&format!("gatewayz_{side}_gateway_")))
            .count()
    };
    assert_eq!(["outbound", "inbound"].map(of_exporter), [8, 8]);
    let page = wait_state(&server, "an error", |it| {
        it["gateways"][1]["last_error"].is_string()
    });
    let rows = &page["gateways"];
    assert_has(
        &rows[0],
        &json!({"name": odd.name, "state": "up", "is_listed": false, "inbound_count": 1}),
    );
    assert_has(
        &rows[1],
        &json!({"name": "NORTH", "state": "down", "is_listed": true}),
    );
    assert_eq!(server.http("/healthz").status, 200);
}
