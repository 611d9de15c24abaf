//! Mistakes in the block `leafnodes`, and its reloads.

use gnatsd_support::{Driver, Server, TIMEOUT, both_drivers};

use super::pair::{VIOLATION, client, expect_joined, expect_path, hub, hub_conf, leaf, url};
use crate::reload::{reload, reload_fails};

#[test]
fn mistakes_fail_the_check_and_show_no_secret() {
    for (keys, rest, reason) in [
        ("hub: true", "", "\"hub\" is not supported"),
        ("nkey: hush", "", "not a valid nkey seed"),
        ("creds: '@DIR@/missing'", "", "no such file"),
        ("creds: '@DIR@/text'", "", "expected a JWT and a seed"),
        ("tls { ca_file: '@DIR@/text' }", "", "root ca certificate"),
        (
            "account: '$SYS'",
            "jetstream { store_dir: '@DIR@', extension_hint: will_extend }",
            "will_extend is not supported",
        ),
    ] {
        let conf =
            format!("leaf {{ remotes: [{{url: 'nats://hush@127.0.0.1', {keys} }}] }}\n{rest}");
        let server = Server::with(Driver::Epoll).file("text", "hush").conf(&conf);
        let end = server.args(&["-t"]).run_to_exit(TIMEOUT);
        assert_eq!(end.code, Some(1), "{keys}");
        assert!(
            end.log.contains(reason) && !end.log.contains("hush"),
            "{}",
            end.log
        );
    }
}

#[test]
fn reload_cannot_add_the_block() {
    let server = Server::with(Driver::Epoll).conf("debug: false").start();
    reload_fails(&server, &hub_conf("", ""), "not supported for leafnodes");
}

#[test]
fn reload_closes_only_the_leaf_whose_user_is_gone() {
    both_drivers(|driver| {
        let users = |more| format!("authorization {{ users: [{{user: kept, pass: p}}, {more}] }}");
        let hub = hub(driver, &users("{user: gone, pass: p}"), "").start();
        let [kept, gone] = ["nats://kept:p@", "nats://gone:p@"]
            .map(|start| expect_joined(leaf(driver, &url(start, &hub), ""), &hub, ""));
        let mark = kept.log_mark();
        reload(&hub, &hub_conf(&users(""), ""));
        gone.wait_log(VIOLATION, TIMEOUT);
        expect_path(&mut kept.raw_client(), &mut client(&hub, ""));
        assert!(!kept.log()[mark..].contains("lid:"), "{}", kept.log());
    });
}
