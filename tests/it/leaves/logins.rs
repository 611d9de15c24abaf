//! The logins of leaves, and the accounts that they select.

use gnatsd_support::{Driver, Nkey, Server, TIMEOUT, both_drivers};

use super::pair::{
    ACCOUNTS, VIOLATION, expect_joined, expect_path, expect_refused, hub, leaf, url,
};

#[test]
fn users_of_the_block_select_accounts_and_replace_those_of_clients() {
    both_drivers(|driver| {
        let users = format!(
            "{{user: u, pass: 'p@', account: A}}, {{nkey: {}, account: B}}",
            Nkey::new(1).public()
        );
        let hub = hub(
            driver,
            &format!("authorization {{ users: [{users}] }}"),
            &format!("{ACCOUNTS}, no_auth_user: a"),
        )
        .start();
        let with = |start, keys: &str| leaf(driver, &url(start, &hub), keys);
        let seed = |number| format!("nkey: {}", Nkey::new(number).seed());
        expect_joined(with("nats://u:p%40@", ""), &hub, "a");
        expect_joined(with("nats://", &seed(1)), &hub, "b");
        expect_refused(with("nats://", &seed(2)), VIOLATION);
        for start in ["nats://", "nats://u@", "nats://a:p@"] {
            expect_refused(with(start, ""), VIOLATION);
        }
    });
}

#[test]
fn users_of_clients_apply_with_their_connection_types() {
    both_drivers(|driver| {
        let rest = "no_auth_user: edge, accounts { A { users: [
            {user: a, pass: p, clients: STANDARD}, {user: edge, pass: p, clients: LEAFNODE}] } }";
        let hub = hub(driver, "", rest).start();
        for start in ["nats://", "nats://edge:p@"] {
            expect_joined(leaf(driver, &url(start, &hub), ""), &hub, "a");
        }
        expect_refused(leaf(driver, &url("nats://a:p@", &hub), ""), VIOLATION);
        let mut client = hub.bare_client();
        client.send("CONNECT {\"user\":\"edge\",\"pass\":\"p\"}\r\n");
        assert!(client.line().contains(VIOLATION));
    });
}

#[test]
fn account_alone_admits_leaves_only_without_logins() {
    both_drivers(|driver| {
        let keys = "authorization { account: A }";
        let open = hub(driver, keys, "accounts { A { mappings { ask: answer } } }").start();
        let leaves = [(); 2].map(|()| leaf(driver, &url("nats://", &open), "").start());
        let [mut from, mut to] = leaves.each_ref().map(|it| it.raw_client());
        to.subscribe("answer", 1);
        expect_path(&mut from, &mut to);
        from.send("PUB ask 1\r\nx\r\n");
        assert_eq!(to.message().payload, b"x");
        let closed = hub(driver, keys, ACCOUNTS).start();
        expect_refused(leaf(driver, &url("nats://", &closed), ""), VIOLATION);
    });
}

#[test]
fn login_of_one_url_serves_the_others_unless_it_would_lose_tls() {
    let hub = hub(Driver::Epoll, "", ACCOUNTS).start();
    let beside = |scheme: &str| {
        let urls = [
            format!("{scheme}://a:p@127.0.0.1:{}", hub.port()),
            url("nats://", &hub),
        ];
        let conf = format!("leaf {{ reconnect: '20ms', remotes: [{{urls: {urls:?}}}] }}");
        Server::with(Driver::Epoll).cores(1).conf(&conf)
    };
    expect_joined(beside("nats"), &hub, "a");
    expect_refused(beside("tls"), VIOLATION);
}

#[test]
fn silent_connections_leave_most_descriptors_to_others() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let hub = hub(Driver::Epoll, "authorization { timeout: 600 }", "").start();
    let limit = Rlimit {
        current: Some(160),
        maximum: Some(160),
    };
    prlimit(
        Pid::from_raw(hub.pid().cast_signed()),
        Resource::Nofile,
        limit,
    )
    .unwrap();
    let mut silent = [(); 21].map(|()| std::net::TcpStream::connect(url("", &hub)).unwrap());
    silent[0].set_read_timeout(Some(TIMEOUT)).unwrap();
    std::io::read_to_string(&mut silent[0]).expect("the end of the oldest connection");
}
