//! Helpers that start cluster members on free ports and wait for their routes and interest.

use std::net::SocketAddr;

use super::builder::Builder;
use super::driver::Driver;
use super::server::Server;
use super::wait::{TIMEOUT, wait_until};

/// Prefix of the log message that announces the cluster address.
const ROUTE_ADDRESS_PREFIX: &str = "Listening for route connections on ";

/// Returns a builder for a cluster member with routes to `seeds`.
///
/// `more` is added to the `cluster` block of the configuration.
pub fn member(driver: Driver, seeds: &[&Server], more: &str) -> Builder {
    let urls = seeds
        .iter()
        .map(|seed| format!("nats-route://{}", seed.route_address()));
    member_with_routes(driver, &urls.collect::<Vec<_>>(), more)
}

/// Returns a builder for a cluster member with routes to `urls`.
pub fn member_with_routes(driver: Driver, urls: &[String], more: &str) -> Builder {
    let conf = cluster_conf(urls, more);
    Server::with(driver).monitor().conf(&conf)
}

/// Returns a configuration whose `cluster` block has routes to `urls`.
pub fn cluster_conf(urls: &[String], more: &str) -> String {
    let urls = urls.join("\", \"");
    let routes = if urls.is_empty() {
        String::new()
    } else {
        format!("routes: [\"{urls}\"]")
    };
    format!("cluster {{\n listen: \"127.0.0.1:-1\"\n {routes}\n {more}\n}}\n")
}

impl Server {
    /// Returns the address on which the server accepts cluster routes.
    ///
    /// # Panics
    /// Panics if the server has no such port.
    #[track_caller]
    pub fn route_address(&self) -> SocketAddr {
        let port = self.wait_address(ROUTE_ADDRESS_PREFIX, TIMEOUT);
        let port = port.expect("a port for routes");
        SocketAddr::new(self.address().ip(), port)
    }

    /// Waits until the server has exactly `count` routes.
    #[track_caller]
    pub fn wait_routes(&self, count: usize) {
        wait_until(TIMEOUT, &format!("{count} routes"), || {
            self.http("/routez").json()["num_routes"] == count
        });
    }

    /// Waits until the subscriptions that the server has learned from its peers match `subjects`
    /// exactly.
    #[track_caller]
    pub fn wait_interest(&self, subjects: &[&str]) {
        let mut wanted = subjects.to_vec();
        wanted.sort_unstable();
        wait_until(TIMEOUT, &format!("interest in {wanted:?}"), || {
            let routes = self.http("/routez?subs=1").json();
            let routes = routes["routes"].as_array().expect("a list of routes");
            let lists = routes.iter().map(|route| &route["subscriptions_list"]);
            let mut known: Vec<_> = lists
                .filter_map(|list| list.as_array())
                .flatten()
                .filter_map(|subject| subject.as_str())
                .collect();
            known.sort_unstable();
            known == wanted
        });
    }
}
