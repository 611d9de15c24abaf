//! Servers that this one is connected to, and the connections to each of them.
//!
//! There is one connection to most servers. nats-server 2.10 and later expect a *pool* of
//! connections, and one more for each *pinned* account. The connection of the default account is
//! the *main* one. A server has *joined* when it has that connection.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::address::Address;
use super::pins::{Carried, MemberPins, Pin, Pins, pool_index};
use crate::interest::ConnKey;
use crate::proto::route::{GLOBAL_ACCOUNT, RouteInfo};
use crate::time::Time;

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
    fn main(pool_size: u32) -> Slot {
        Slot::Index(pool_index(GLOBAL_ACCOUNT, pool_size))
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
    /// Whether the end of the route is expected, although `info` does not say so.
    is_leaving: bool,
    pins: MemberPins,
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

    /// Returns whether the end of the route is expected.
    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving || self.info.ldm
    }

    /// Returns the pool size of the member, or 0 if the two servers use no pool.
    pub(super) fn pool_size(&self) -> u32 {
        self.links.last().map_or(0, |link| link.pool_size)
    }

    /// Returns the names of the accounts that have their own connections.
    pub(super) fn accounts(&self) -> impl Iterator<Item = &str> {
        self.links.iter().filter_map(|link| match &link.slot {
            Slot::Account(name) => Some(&**name),
            Slot::Index(_) => None,
        })
    }
}

/// All members, by server ID.
#[derive(Debug, Default)]
pub(super) struct Members {
    by_id: BTreeMap<String, Member>,
    /// Server ID of each registered connection, by connection key.
    ids: BTreeMap<u32, String>,
    pins: Pins,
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
        if let Slot::Account(name) = &link.slot {
            // nats-server refuses a dialled connection only after its INFO.
            if !link.is_dialled {
                self.pins.learn(name);
            }
            member.pins.remove(name);
        }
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
            known.leafnode_urls.clone_from(&info.leafnode_urls);
            known.ldm = info.ldm;
            known.jetstream = info.jetstream;
            known.channels.clone_from(&info.channels);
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

    pub(super) fn mark_leaving(&mut self, server_id: &str) {
        if let Some(member) = self.by_id.get_mut(server_id) {
            member.is_leaving = true;
        }
    }

    /// Returns the accounts that the configuration of this server pins.
    pub(super) fn configured_pins(&self) -> &[String] {
        self.pins.configured()
    }

    /// Replaces these accounts. After a change, the members that have refused one are asked again.
    pub(super) fn configure_pins(&mut self, accounts: &[String]) {
        if self.pins.configured() != accounts {
            self.pins.configure(accounts);
            for member in self.by_id.values_mut() {
                member.pins.retain(|_, pin| *pin != Pin::Refused);
            }
        }
    }

    /// Records that a member has reported a pinned connection to the server `server_id`.
    pub(super) fn report_pin(&mut self, server_id: &str, account: &str) {
        self.pins.learn(account);
        if let Some(member) = self.by_id.get_mut(server_id) {
            member
                .pins
                .retain(|name, pin| name != account || *pin != Pin::Refused);
        }
    }

    /// Records what the member on `conn` says about `account`. Returns `false` if it has no effect.
    pub(super) fn set_pin(&mut self, conn: ConnKey, account: &str, pin: Pin) -> bool {
        let Some((member, _)) = self.of(conn).filter(|(member, _)| member.pool_size() > 0) else {
            return false;
        };
        let id = member.info.server_id.clone();
        let has_link = |other: &Member| other.accounts().any(|name| name == account);
        match pin {
            Pin::Requested if has_link(member) || !self.pins.learn(account) => return false,
            Pin::Requested => {}
            Pin::Refused if self.iter().any(|m| m.info.server_id != id && has_link(m)) => {}
            Pin::Refused => self.pins.unlearn(account),
        }
        if let Some(member) = self.by_id.get_mut(&id) {
            member.pins.insert(account.to_owned(), pin);
            member.pins.retain(|name, _| self.pins.contains(name));
        }
        true
    }

    /// Returns whether `member` has or should have a pinned connection for `account`.
    pub(super) fn pins(&self, member: &Member, account: &str) -> bool {
        let wanted = self.pins.wanted(&member.pins).map(String::as_str);
        member.pool_size() > 0 && member.accounts().chain(wanted).any(|name| name == account)
    }

    /// Returns the accounts that a connection carries.
    pub(super) fn carried(&self, conn: ConnKey) -> Carried {
        let Some((member, link)) = self.of(conn) else {
            return Carried::Nothing;
        };
        match (&link.slot, link.pool_size) {
            (Slot::Account(name), _) => Carried::Pinned(name.clone()),
            (Slot::Index(_), 0) => Carried::All,
            (&Slot::Index(index), size) => {
                let awaited = self.pins.awaited(&member.pins).cloned();
                let except = member.accounts().map(str::to_owned).chain(awaited);
                Carried::Pooled {
                    index,
                    size,
                    except: except.collect(),
                }
            }
        }
    }

    /// Returns the slot of `member` that this server should dial next, or `None` if no connection
    /// is missing.
    pub(super) fn missing_slot(&self, member: &Member, own_pool_size: u32) -> Option<Slot> {
        let size = member.pool_size();
        if size == 0 || member.links.len() >= LINKS_MAX {
            return None;
        }
        let pinned = self.pins.wanted(&member.pins).cloned().map(Slot::Account);
        let others = (0..size.max(own_pool_size).min(DIALLED_POOL_MAX)).map(Slot::Index);
        let mut slots = [Slot::main(size)].into_iter().chain(pinned).chain(others);
        slots.find(|slot| member.links.iter().all(|link| link.slot != *slot))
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
