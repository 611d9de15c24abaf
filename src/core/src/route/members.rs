//! Servers that this one is connected to, and the connections to each of them.
//!
//! There is one connection to most servers. nats-server 2.10 and later expect a *pool* of
//! connections, and one more for each *pinned* account. The interest and the messages of the global
//! account use only one of them, the *main* connection. The others stay idle.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::address::Address;
use crate::interest::ConnKey;
use crate::proto::route::{GLOBAL_ACCOUNT, RouteInfo};
use crate::time::Time;

/// Name of the system account, which nats-server pins to a connection of its own.
pub const SYSTEM_ACCOUNT: &str = "$SYS";
/// Number of indices of a pool that this server dials at most, besides that of the main connection.
const DIALLED_POOL_MAX: u32 = 64;
/// Maximum number of connections to one server.
const LINKS_MAX: usize = 256;

/// Place of a connection among those to the same server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Slot {
    /// Index in the pool. The only connection to a server without a pool has index 0.
    Index(u32),
    /// Name of the account that is pinned to the connection.
    Account(String),
}

impl Slot {
    /// Slot of the first connection to a server, which every kind of server accepts.
    pub const FIRST: Slot = Slot::Index(0);

    /// Returns the slot of the main connection to a server with the given pool size.
    ///
    /// nats-server announces its interest there, and so gets our messages there. Our interest must
    /// use the same connection, or a request could overtake the subscription for its reply.
    fn main(pool_size: u32) -> Slot {
        // The hash is FNV-1a.
        let step = |hash: u32, &byte: &u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Slot::Index(GLOBAL_ACCOUNT.iter().fold(0x811c_9dc5, step) % pool_size.max(1))
    }

    fn system() -> Slot {
        Slot::Account(SYSTEM_ACCOUNT.to_owned())
    }
}

/// Registered connection to a member.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) conn: ConnKey,
    pub(super) slot: Slot,
    /// Pool size that the member announced on this connection. 0 if the servers use no pool.
    pub(super) pool_size: u32,
    /// Whether this server opened the connection.
    pub(super) is_dialled: bool,
    pub(super) since: Time,
}

impl Link {
    pub(super) fn is_main(&self) -> bool {
        self.slot == Slot::main(self.pool_size)
    }

    /// Returns whether the two connections cannot both stay. Pools of different sizes exclude each
    /// other, because each has a main connection.
    fn excludes(&self, other: &Link) -> bool {
        match (&self.slot, &other.slot) {
            (Slot::Index(_), Slot::Index(_)) if self.pool_size != other.pool_size => true,
            (own, other) => own == other,
        }
    }
}

/// Server with at least one registered connection.
#[derive(Debug, Default)]
pub(super) struct Member {
    info: RouteInfo,
    links: Vec<Link>,
    /// Whether a reload has removed the server from `routes`.
    is_removed: bool,
    /// Whether the server has refused the connection for [`SYSTEM_ACCOUNT`].
    lacks_system_account: bool,
}

impl Member {
    pub(super) fn info(&self) -> &RouteInfo {
        &self.info
    }

    pub(super) fn links(&self) -> &[Link] {
        &self.links
    }

    pub(super) fn main(&self) -> Option<&Link> {
        self.links.iter().find(|link| link.is_main())
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed
    }

    /// Returns the pool size of the member, or 0 if the two servers use no pool.
    pub(super) fn pool_size(&self) -> u32 {
        self.links.last().map_or(0, |link| link.pool_size)
    }

    /// Returns whether the member is expected to pin [`SYSTEM_ACCOUNT`].
    pub(super) fn pins_system_account(&self) -> bool {
        let has_other_account = self.accounts().next().is_some();
        self.accounts().any(|account| account == SYSTEM_ACCOUNT)
            || self.pool_size() > 0 && !self.lacks_system_account && !has_other_account
    }

    /// Returns the names of the accounts that have their own connections.
    pub(super) fn accounts(&self) -> impl Iterator<Item = &str> {
        self.links.iter().filter_map(|link| match &link.slot {
            Slot::Account(name) => Some(&**name),
            Slot::Index(_) => None,
        })
    }

    /// Returns the slot that this server should dial next, or `None` if no connection is missing.
    pub(super) fn missing_slot(&self, own_pool_size: u32) -> Option<Slot> {
        let size = self.pool_size();
        if size == 0 {
            return None;
        }
        let system = self.pins_system_account().then(Slot::system);
        let others = (0..size.max(own_pool_size).min(DIALLED_POOL_MAX)).map(Slot::Index);
        let mut slots = [Slot::main(size)].into_iter().chain(system).chain(others);
        slots.find(|slot| self.links.iter().all(|link| link.slot != *slot))
    }
}

/// All members, by server ID.
#[derive(Debug, Default)]
pub(super) struct Members {
    by_id: BTreeMap<String, Member>,
    /// Server ID of each registered connection, by connection key.
    ids: BTreeMap<u32, String>,
}

impl Members {
    pub(super) fn find(&self, server_id: &str) -> Option<&Member> {
        self.by_id.get(server_id)
    }

    /// Returns the member and the link of a registered connection.
    pub(super) fn of(&self, conn: ConnKey) -> Option<(&Member, &Link)> {
        let member = self.find(self.ids.get(&conn.0)?)?;
        Some((member, member.links.iter().find(|link| link.conn == conn)?))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    /// Returns the members that have their main connection, with its key.
    pub(super) fn joined(&self) -> impl Iterator<Item = (ConnKey, &Member)> {
        self.iter()
            .filter_map(|member| Some((member.main()?.conn, member)))
    }

    /// Adds a connection to the server that `info` describes.
    ///
    /// # Errors
    /// Returns the connection that is in the way.
    pub(super) fn add(&mut self, link: Link, info: &RouteInfo) -> Result<(), ConnKey> {
        let member = self.by_id.entry(info.server_id.clone()).or_default();
        let rival = member.links.iter().find(|other| other.excludes(&link));
        if let Some(rival) = rival.or(member.links.get(LINKS_MAX - 1)) {
            return Err(rival.conn);
        }
        self.ids.insert(link.conn.0, info.server_id.clone());
        member.links.push(link);
        member.info = RouteInfo {
            route_pool_idx: 0,
            route_account: None,
            ..info.clone()
        };
        Ok(())
    }

    /// Removes a connection. Returns its link and the ID of its server, if it was registered.
    pub(super) fn remove(&mut self, conn: ConnKey) -> Option<(Link, String)> {
        let id = self.ids.remove(&conn.0)?;
        let links = &mut self.by_id.get_mut(&id)?.links;
        let link = links.remove(links.iter().position(|link| link.conn == conn)?);
        if links.is_empty() {
            self.by_id.remove(&id);
        }
        Some((link, id))
    }

    /// Stores the fields that a further INFO of a member can change.
    pub(super) fn update(&mut self, info: &RouteInfo) {
        if let Some(Member { info: known, .. }) = self.by_id.get_mut(&info.server_id) {
            known.connect_urls.clone_from(&info.connect_urls);
            known.ws_connect_urls.clone_from(&info.ws_connect_urls);
            known.ldm = info.ldm;
            known.import.clone_from(&info.import);
            known.export.clone_from(&info.export);
            known.cluster.clone_from(&info.cluster);
            known.cluster_dynamic = info.cluster_dynamic;
        }
    }

    pub(super) fn mark_removed(&mut self, server_id: &str) {
        if let Some(member) = self.by_id.get_mut(server_id) {
            member.is_removed = true;
        }
    }

    /// Records an `-ERR` on `conn`. On the connection for [`SYSTEM_ACCOUNT`], it means that the
    /// member has no account of this name.
    pub(super) fn handle_error(&mut self, conn: ConnKey) {
        let is_system = self.of(conn).is_some_and(|(_, l)| l.slot == Slot::system());
        let id = self.ids.get(&conn.0);
        if let Some(member) = id.and_then(|id| self.by_id.get_mut(id)) {
            member.lacks_system_account |= is_system;
        }
    }
}

/// Returns the address that a server listens on, if it can help where `reported` fails.
///
/// `reported` is usually the source address of a connection. A machine with several addresses may
/// use another one for it than the server listens on.
pub(super) fn listen_address(info: &RouteInfo, reported: &Address) -> Option<SocketAddr> {
    let ip = info.host.parse::<IpAddr>().ok()?.to_canonical();
    let (listen, reported) = (SocketAddr::new(ip, info.port), reported.socket()?);
    let is_useful = !ip.is_unspecified() && !ip.is_loopback() && info.port != 0;
    (is_useful && listen != reported).then_some(listen)
}
