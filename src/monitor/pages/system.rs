//! What the system account asks of the pages. JSON is written on one line, and an error is the text
//! for the client.

use std::collections::{BTreeMap, BTreeSet};

use gnatsd_core::interest::AccountId;
use gnatsd_edge::shard::clock::Clock;

use super::healthz::{self, Unhealthy};
use super::{PageError, Pages, Request, account_detail, accounts, jsz, statsz};
use crate::monitor::query::Query;
use crate::monitor::survey::Usage;

impl Pages {
    /// Creates the page at `path`. This does not count as an HTTP request.
    ///
    /// # Errors
    /// Returns an error if a parameter is invalid, or a shard does not respond.
    pub fn create_data(&self, path: &str, query: &Query) -> Result<Vec<u8>, String> {
        let page = self.table.iter().find(|page| page.path == path);
        let make = |request: &Request<'_>| (page.ok_or(PageError::NotFound)?.make)(request);
        Ok(self.run(query, make)?.body)
    }

    /// Creates `/accstatz`. Returns `None` if it would list no account.
    ///
    /// # Errors
    /// Returns an error if a parameter is invalid, or a shard does not respond.
    pub fn account_statistics(&self, query: &Query) -> Result<Option<Vec<u8>>, String> {
        let page = self.run(query, accounts::accstatz_unless_empty)?;
        Ok(page.map(|page| page.body))
    }

    /// Returns the details of the account in the parameter `acc`, as `/accountz` has them.
    ///
    /// # Errors
    /// Returns an error if the account does not exist, or a shard does not respond.
    pub fn account_detail(&self, query: &Query) -> Result<Vec<u8>, String> {
        Ok(self.run(query, account_detail::bare)?.body)
    }

    /// Returns the streams of the account in the parameter `acc`, as `/jsz` has them.
    ///
    /// # Errors
    /// Returns an error if the account has no JetStream, or the stream thread does not respond.
    pub fn account_streams(&self, query: &Query) -> Result<Vec<u8>, String> {
        Ok(self.run(query, jsz::account)?.body)
    }

    /// Returns the statistics of the server, which knows `active_servers` including itself.
    ///
    /// # Errors
    /// Returns an error if a shard does not respond.
    pub fn statistics(&self, active_servers: usize) -> Result<Vec<u8>, String> {
        let make = |request: &Request<'_>| statsz::page(request, active_servers);
        Ok(self.run(&Query::default(), make)?.body)
    }

    /// Returns whether this is a single server with streams, or the leader of the catalogue.
    pub fn leads_streams(&self) -> bool {
        self.health.streams().is_some_and(|streams| {
            let cluster = || streams.report(&Default::default())?.cluster;
            streams.options().cluster.is_none() || cluster().is_some_and(|it| it.is_leader)
        })
    }

    /// Returns the result of `/healthz`.
    ///
    /// # Errors
    /// Returns the reason why the server should get no clients.
    pub fn check_health(&self, query: &Query) -> Result<(), Unhealthy> {
        healthz::check(self, query)
    }

    /// Returns the figures of the accounts that have been used. `None` if a shard does not respond.
    pub fn account_usages(&self) -> Option<BTreeMap<AccountId, Usage>> {
        accounts::usages(&self.request(&Query::default())).ok()
    }

    /// Returns the id of each server with a route, once. `None` if a shard does not respond.
    pub fn member_ids(&self) -> Option<Vec<String>> {
        let routes = self.shards.routes().ok()?.open;
        let ids = BTreeSet::from_iter(routes.into_iter().map(|route| route.remote_id));
        Some(Vec::from_iter(ids))
    }

    /// Returns the names of the other clusters that get the messages of this server. `None` if a
    /// shard does not respond.
    pub fn connected_clusters(&self) -> Option<BTreeSet<String>> {
        let clusters = self
            .request(&Query::default())
            .gateways(false)
            .ok()?
            .clusters;
        Some(
            clusters
                .into_iter()
                .filter(|it| it.is_up())
                .map(|it| it.name)
                .collect(),
        )
    }

    /// Returns whether `account` has a connection to a hub.
    pub fn reaches_hub(&self, account: &str) -> bool {
        let remotes = self.shards.routes().unwrap_or_default().remotes;
        remotes
            .iter()
            .any(|it| *it.account == *account && it.down_for.is_none())
    }

    /// Returns the clock that converts the times of the shards.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    fn run<T>(
        &self,
        query: &Query,
        make: impl FnOnce(&Request<'_>) -> Result<T, PageError>,
    ) -> Result<T, String> {
        let process = self.process_use();
        self.history().refresh_cpu(process);
        let request = Request {
            is_from_system: true,
            ..self.request(query)
        };
        make(&request).map_err(describe)
    }
}

fn describe(error: PageError) -> String {
    match error {
        // nats-server 2.15 begins all of these texts but one with a small letter.
        PageError::Invalid(mut text) => {
            if !text.0.starts_with(b"Account ") {
                text.0.iter_mut().take(1).for_each(u8::make_ascii_lowercase);
            }
            String::from_utf8_lossy(&text.0).into_owned()
        }
        PageError::Unavailable => "a shard does not respond".into(),
        PageError::StreamsUnavailable => "JetStream does not respond".into(),
        _ => "the page cannot be created".into(),
    }
}
