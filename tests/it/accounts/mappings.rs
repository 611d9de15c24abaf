//! Subject mappings, together with permissions, imports and reloads.

use gnatsd_support::{Server, both_drivers, on_shards};

use super::{NOTHING, accounts, login, publish, received, user};
use crate::reload::reload;

#[test]
fn top_level_mappings_follow_each_reload() {
    on_shards(&[1, 4], |driver, cores| {
        let server = Server::with(driver)
            .cores(cores)
            .conf("ping_max: 3")
            .start();
        let (mut subscriber, mut publisher) = (server.raw_client(), server.raw_client());
        subscriber.subscribe(">", 1);
        for (mappings, expected) in [
            (r#""x.*": "first.$1", "first.*": twice"#, "first.abc"),
            (r#""x.*": "p.{{partition(4,1)}}""#, "p.3"),
            ("", "x.abc"),
        ] {
            reload(&server, &format!("mappings {{ {mappings} }}"));
            publish(&mut publisher, &["x.abc"; 5]);
            assert_eq!(received(&mut subscriber), [expected; 5]);
        }
    });
}

#[test]
fn each_of_many_equal_messages_gets_its_own_destination() {
    on_shards(&[1, 2], |driver, cores| {
        let conf = "mappings {\n\
            kept: [{dest: new, weight: 50%}]\n\
            lossy: [{dest: lossy, weight: 50%}] }";
        let server = Server::with(driver).cores(cores).conf(conf).start();
        let (mut subscriber, mut publisher) = (server.raw_client(), server.raw_client());
        subscriber.subscribe(">", 1);
        publish(&mut publisher, &[["kept"; 1000], ["lossy"; 1000]].concat());
        let all = received(&mut subscriber);
        let counts = ["kept", "new", "lossy"].map(|name| all.iter().filter(|s| *s == name).count());
        assert_eq!(
            (counts[0] + counts[1], counts.iter().sum()),
            (1000, all.len())
        );
        // The standard deviation is 16.
        assert!(
            counts.iter().all(|count| (350..650).contains(count)),
            "{counts:?}"
        );
    });
}

#[test]
fn permissions_apply_to_the_new_subject() {
    both_drivers(|driver| {
        let user = user("a", "permissions: {publish: {deny: [closed, old]}}");
        let a = format!("users: [{user}], mappings {{ old: open, trick: closed }}");
        let server = Server::with(driver)
            .conf(&accounts(&[("A", &a), ("B", "")]))
            .start();
        let [mut a, mut b] = ["a", "b"].map(|name| login(&server, name, &["*"]));
        a.send("PUB trick 0\r\n\r\n");
        a.expect("-ERR 'Permissions Violation for Publish to \"closed\"'\r\n");
        assert_eq!(publish(&mut a, &["old"]), ["open"]);
        assert_eq!(publish(&mut b, &["old"]), ["old"]);
    });
}

#[test]
fn a_request_is_mapped_in_both_accounts_and_a_stream_only_in_the_exporter() {
    both_drivers(|driver| {
        let p = "exports: [{stream: ev}, {service: svc}], mappings { raw: ev, svc: svc2 }";
        let a = "mappings { ask: svc, ev: wrong }\n\
                 imports: [{stream: {account: P, subject: ev}}, {service: {account: P, subject: svc}}]";
        let server = Server::with(driver)
            .conf(&accounts(&[("P", p), ("A", a)]))
            .start();
        let mut a = login(&server, "a", &["ev", "wrong"]);
        let mut p = login(&server, "p", &["svc", "svc2"]);
        assert_eq!(publish(&mut a, &["ask"]), NOTHING);
        assert_eq!(publish(&mut p, &["raw"]), ["svc2"]);
        assert_eq!(received(&mut a), ["ev"]);
    });
}

#[test]
fn a_loop_through_a_mapping_ends() {
    both_drivers(|driver| {
        let a = "exports: [{service: back}], mappings { back: ask }\n\
                 imports: [{service: {account: A, subject: back}, to: ask}]";
        let server = Server::with(driver).conf(&accounts(&[("A", a)])).start();
        let copies = publish(&mut login(&server, "a", &["ask"]), &["ask"]).len();
        assert!((1..=9).contains(&copies), "{copies}");
    });
}
