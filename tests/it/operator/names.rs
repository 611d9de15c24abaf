//! The names in JWTs, on the pages and in the log.

use gnatsd_support::{Driver, TIMEOUT, wait_until};

use super::*;

#[test]
fn tenants_appear_with_their_names_which_stay_text() {
    let account = A.jwt(json!({"name": "SHOP\n\"x", "nats": {"limits": {"mem_storage": -1}}}));
    let conf = conf("MEMORY", &[(A, &account)]) + "\njetstream { store_dir: '@DIR@/store' }";
    let server = Server::with(Driver::Epoll).monitor().conf(&conf).start();
    let mut client = knock(
        &server,
        &A.user(json!({"name": "ann", "nats": {"pub": {"deny": ["no"]}}})),
    );
    client.expect("PONG\r\n");
    client.subscribe("r", 1);
    request(
        &mut client,
        "$JS.API.STREAM.CREATE.S",
        r#"{"name":"S","storage":"memory"}"#,
    );
    client.send("PUB no 0\r\n\r\n");
    server.wait_log(r#" - Tenant "SHOP\n\"x/ann""#, TIMEOUT);
    let (account, user) = (
        format!("SHOP\n\"x ({:.5})", A.id()),
        format!("ann ({:.5})", user_key().public()),
    );
    for search in ["shop", &A.id()] {
        wait_until(TIMEOUT, search, || {
            let page = server.http(&format!("/statez?search={search}")).json();
            page["connections"][0]["user"] == user
                && page["jetstream"]["streams"][0]["account"] == account
                && page["users"].to_string().contains(&user)
        });
    }
    assert_eq!(
        server.http("/jsz?accounts=1").json()["account_details"][0]["name"],
        "SHOP\n\"x"
    );
    assert!(
        server
            .http("/metrics")
            .text()
            .contains(r#"account_name="SHOP\n\"x""#)
    );
}

#[test]
fn edge_names_its_expired_credentials() {
    let conf = conf("MEMORY", &[(A, &A.jwt(json!({})))]) + "\nleafnodes { listen: '127.0.0.1:-1' }";
    let hub = Server::with(Driver::Epoll).conf(&conf).start();
    let port = hub
        .wait_address("Listening for leafnode connections on ", TIMEOUT)
        .unwrap();
    let seed = "SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY";
    let file = format!(
        "---\n{}\n---\n{seed}\n---\n",
        A.user(json!({"name": "west", "exp": 1}))
    );
    let conf = format!(
        "leaf {{ reconnect: '10ms', remotes: [{{url: 'nats://127.0.0.1:{port}', creds: '@DIR@/c'}}] }}"
    );
    let edge = Server::with(Driver::Epoll)
        .monitor()
        .file("c", file)
        .conf(&conf)
        .start();
    wait_until(TIMEOUT, "the cause", || {
        edge.http("/statez").text().contains("have expired at 1970")
    });
    wait_until(TIMEOUT, "five refusals", || {
        hub.log().matches("west").count() >= 5
    });
    assert!(edge.log().matches(" - Leafnode Error").count() <= 1);
}
