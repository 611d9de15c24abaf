//! A cluster that takes no more messages.

use std::time::{Duration, Instant};

use gnatsd_support::background::while_flooding;
use gnatsd_support::load::publication;
use gnatsd_support::repeat_if_delayed;
use rustix::process::Signal;

use super::*;

/// Longest time for a message to a healthy cluster. A stuck gateway holds its publishers for 2 s.
const DELAY_MAX: Duration = Duration::from_millis(1500);

#[test]
fn stuck_gateway_delays_nobody_else_and_its_drops_are_shown() {
    repeat_if_delayed(DELAY_MAX / 3, || {
        let regions = ["EAST", "WEST", "NORTH"].map(Region::new);
        let limits = "max_pending: 2MB, write_deadline: '60s'";
        let [east, west, north] = regions.map(|it| start(it, &regions, "", limits));
        let (mut flooder, mut bystander) = (east.raw_client(), east.raw_client());
        let _unread = listen(&mut flooder, west.raw_client(), "bulk");
        let mut reader = listen(&mut bystander, north.raw_client(), "news");
        west.signal(Signal::STOP);
        while_flooding(vec![flooder], &publication("bulk", 32 * 1024), || {
            wait_until(TIMEOUT, "a drop", || {
                let sent_at = Instant::now();
                bystander.send("PUB news 0\r\n\r\n");
                assert_eq!(count_until_end(&mut bystander, &mut reader), 1);
                assert!(sent_at.elapsed() < DELAY_MAX, "{:?}", sent_at.elapsed());
                east.varz()["dropped_at_gateways"] != 0
            });
        });
        let slow = json!({"clients": 0, "routes": 0, "gateways": 1, "leafs": 0});
        assert_has(
            &east.varz(),
            &json!({"slow_consumer_stats": slow, "dropped_at_leafnodes": 0}),
        );
        assert!(metrics(&east)["dropped_at_gateways_total"] > 0.0);
        let page = wait_state(&east, "the drops", |it| {
            it["totals"]["dropped_at_gateways"] != 0
        });
        assert_eq!(page["problems"][0]["section"], "gateways", "{page}");
        assert!(
            page["causes"].to_string().contains("has dropped messages"),
            "{page}"
        );
        west.signal(Signal::CONT);
        expect_both_ways(&east, &west);
    });
}
