//! Permissions in the `cluster` block, which limit the subscriptions that servers exchange.

use gnatsd_support::both_drivers;
use gnatsd_support::cluster::member;

#[test]
fn servers_exchange_only_allowed_subscriptions() {
    both_drivers(|driver| {
        let open = member(driver, &[], "").start();
        let rules = "{ import: in, export: [out, \"out.*\"] }";
        for settings in [
            format!("authorization {{ user: u, password: p, permissions {rules} }}"),
            format!("permissions {rules}"),
        ] {
            let limited = member(driver, &[&open], &settings).start();
            open.wait_routes(1);
            let (mut inside, mut outside) = (limited.raw_client(), open.raw_client());
            for client in [&mut inside, &mut outside] {
                // The last subscription arrives last, because the order is kept.
                client.send("SUB secret 1\r\nSUB in 2\r\nSUB out.a 3\r\n");
                client.ping();
            }
            limited.wait_interest(&["out.a"]);
            open.wait_interest(&["in"]);
            outside.send("PUB secret 0\r\n\r\nPUB in 0\r\n\r\n");
            assert_eq!(
                outside.ping_and_read(),
                "MSG secret 1 0\r\n\r\nMSG in 2 0\r\n\r\n"
            );
            inside.expect("MSG in 2 0\r\n\r\n");
            inside.send("PUB secret 0\r\n\r\nPUB out.a 0\r\n\r\n");
            outside.expect("MSG out.a 3 0\r\n\r\n");
            // The next server must not be mistaken for this one.
            drop(limited);
            open.wait_routes(0);
        }
    });
}
