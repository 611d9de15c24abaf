//! Logins while they are read from an `authorization` block and the flags.

use gnatsd_access::auth::{Authorization, ConnectionType, UserEntry, is_hash, is_valid_hash};
use gnatsd_core::auth::Secret;
use gnatsd_core::position::Position;

use super::permissions::Permissions;
use crate::error::{ConfigError, LoginError, Reason};
use crate::findings::{Findings, Positions};

/// bcrypt costs high enough to trigger a warning, up to the maximum of 31.
///
/// At cost 15 and above, a login takes most of the default timeout of 2 s, or more.
const COSTS_HIGH: std::ops::RangeInclusive<u32> = 15..=31;

/// Recommended bcrypt cost, at which a login takes about 0.1 s.
const COST_RECOMMENDED: u32 = 11;

/// Content of the `authorization` block.
#[derive(Default)]
pub(crate) struct Logins {
    /// Authentication settings from the configuration file and flags, including each user's
    /// permissions.
    pub(crate) authorization: Authorization,
    pub(crate) users: Vec<UserDraft>,
    /// Name and position of each resolved user, including those who cannot log in.
    pub(crate) names: Vec<(String, Position)>,
    /// Position and value of the default permissions. The value is `None` if it is invalid.
    pub(crate) default: Option<(Position, Option<Permissions>)>,
    /// Name and position of each user that has neither a password nor an nkey.
    pub(crate) without_password: Vec<(String, Position)>,
    /// Users that may not use the client port.
    pub(crate) users_of_other_ports: Vec<OtherPortUser>,
}

/// User whose connection types need a port that the server may lack.
pub(crate) struct OtherPortUser {
    pub(crate) name: String,
    pub(crate) position: Position,
    pub(crate) types: Vec<ConnectionType>,
    /// Warning for a server without such a port.
    pub(crate) warning: String,
}

impl Logins {
    /// Clears `user` and `token` if they were defined only as variables and a different
    /// authentication method is configured.
    pub(crate) fn drop_variables(&mut self, positions: &Positions) {
        let authorization = &mut self.authorization;
        let has_users = authorization.users.is_some();
        let (has_user, has_token) = (
            positions.contains_key("user"),
            positions.contains_key("token"),
        );
        if !has_user && (has_users || has_token) {
            authorization.user = String::new();
        }
        if !has_token && (has_users || has_user) {
            authorization.token = Secret::default();
        }
    }

    /// Returns whether clients can connect without logging in.
    pub(crate) fn is_open(&self) -> bool {
        let Authorization {
            user, token, users, ..
        } = &self.authorization;
        users.is_none() && user.is_empty() && token.is_empty() && self.authorization.trust.is_none()
    }

    /// Returns the default permissions, or `None` if there are none.
    pub(crate) fn default_permissions(&self) -> Option<&Permissions> {
        let (_, permissions) = self.default.as_ref()?;
        permissions.as_ref()
    }

    /// Checks that the block configures only one way to log in. Source: gnatsd 1.2.0.
    pub(crate) fn check(&self, positions: &Positions, findings: &mut Findings) {
        let Authorization {
            user,
            password,
            token,
            users,
            ..
        } = &self.authorization;
        let has_token = !token.is_empty();
        if let Some(at) = positions.get("token").filter(|_| has_token) {
            if !user.is_empty() || !password.is_empty() {
                findings.refuse(at, Reason::Login(LoginError::UserAndToken));
            }
            if users.is_some() {
                findings.refuse(at, Reason::Login(LoginError::TokenAndUsers));
            }
        }
        // A password without a user name may be a variable that the list uses.
        if let Some(at) = positions
            .get("users")
            .filter(|_| users.is_some() && !user.is_empty())
        {
            findings.refuse(at, Reason::Login(LoginError::UserAndUsers));
        }
        let has_users = users.is_some() || self.authorization.callout.is_some();
        // After an error, a list may be missing that the file does have.
        if let Some((at, Some(default))) = self.default.as_ref().filter(|_| !has_users)
            && !default.is_empty()
            && findings.errors.is_empty()
        {
            findings.refuse(at, Reason::Login(LoginError::PermissionsWithoutUsers));
        }
    }

    /// Adds the resolved users of another block.
    pub(crate) fn append_users(&mut self, other: Logins) {
        if let Some(users) = other.authorization.users {
            let own = self.authorization.users.get_or_insert_default();
            own.extend(users);
        }
        self.without_password.extend(other.without_password);
        self.users_of_other_ports.extend(other.users_of_other_ports);
    }

    /// Iterates over the default permissions and those of the users, before they are resolved.
    pub(crate) fn all_permissions(&mut self) -> impl Iterator<Item = &mut Permissions> {
        let default = self.default.iter_mut().map(|(_, default)| default);
        let of_users = self.users.iter_mut().map(|user| &mut user.permissions);
        default.chain(of_users).flatten()
    }

    /// Returns an error for each direction that the permissions in use deny by leaving it out.
    /// The users must not be resolved yet.
    pub(crate) fn left_out(&self) -> Vec<ConfigError> {
        let is_default_used = self.authorization.callout.is_some()
            || self.users.iter().any(|user| user.permissions.is_none());
        let default = self.default_permissions().filter(|_| is_default_used);
        let of_users = self.users.iter().flat_map(|user| &user.permissions);
        let all = default.into_iter().chain(of_users);
        all.flat_map(Permissions::left_out).collect()
    }

    /// Finalizes the user list of `account`, applying the default permissions to users that have
    /// none.
    pub(crate) fn resolve(&mut self, account: &str, findings: &mut Findings) {
        let Some(list) = &mut self.authorization.users else {
            return;
        };
        let default = self.default.as_ref();
        let default = default.and_then(|(_, permissions)| permissions.as_ref());
        let mut is_default_used = false;
        for user in std::mem::take(&mut self.users) {
            if let Some((_, at)) = user.named_account.as_ref().filter(|it| it.0 != account) {
                findings.refuse(at, Reason::Login(LoginError::AccountOfUser));
            }
            self.names.push((user.name.clone(), user.position.clone()));
            let kind = if user.nkey.is_some() { "nkey" } else { "user" };
            let owner = format!("{kind} {:?}", user.name);
            let excluded = |why| {
                format!(
                    "{owner} cannot log in, as its connection types do not include STANDARD{why}"
                )
            };
            if let Some(types) = &user.transport
                && !types.contains(&ConnectionType::Standard)
            {
                self.users_of_other_ports.push(OtherPortUser {
                    name: user.name.clone(),
                    position: user.position.clone(),
                    types: types.clone(),
                    warning: excluded(match types.first() {
                        None => " or WEBSOCKET",
                        Some(ConnectionType::WebSocket) => " and there is no websocket port",
                        Some(ConnectionType::Mqtt) => " and there is no port for MQTT",
                        Some(ConnectionType::WebSocketMqtt) => {
                            " and there are no ports for MQTT and WebSocket"
                        }
                        Some(_) => " and there is no port for such leaf nodes",
                    }),
                });
            }
            let permissions = match &user.permissions {
                Some(permissions) => {
                    permissions.warn(&owner, findings);
                    Some(permissions)
                }
                None => {
                    is_default_used = true;
                    default
                }
            };
            if let Some(text) = hash_warning(&owner, &user.password) {
                findings.warn(&user.position, &text);
            }
            if user.nkey.is_none() && user.password.is_empty() {
                let name = user.name.clone();
                self.without_password.push((name, user.position));
            }
            list.push(UserEntry {
                name: user.name,
                password: user.password,
                nkey: user.nkey,
                permissions: permissions.map(|permissions| permissions.rules.clone()),
                transport: user.transport,
                account: None,
            });
        }
        if let Some(default) = default.filter(|_| is_default_used) {
            default.warn("users without their own", findings);
        }
    }
}

/// Partially parsed entry of the `users` list.
pub(crate) struct UserDraft {
    pub(crate) position: Position,
    /// User name or public nkey.
    pub(crate) name: String,
    pub(crate) password: Secret,
    /// Encoded nkey, with its position.
    pub(crate) nkey_text: Option<(String, Position)>,
    pub(crate) nkey: Option<[u8; 32]>,
    pub(crate) permissions: Option<Permissions>,

    /// Value and position of the key `account`, which assigns no account.
    pub(crate) named_account: Option<(String, Position)>,
    /// Connection types of this server that the user may use. `None` allows all.
    pub(crate) transport: Option<Vec<ConnectionType>>,
}

/// Returns a warning if a bcrypt hash is malformed, or so expensive that it would also delay other
/// logins.
pub(crate) fn hash_warning(owner: &str, secret: &Secret) -> Option<String> {
    let text = secret.reveal();
    if is_hash(text) && !is_valid_hash(text) {
        return Some(format!(
            "{owner}: the bcrypt hash is not valid, nobody can log in with it"
        ));
    }
    let digits = text.get(4..6).filter(|_| is_hash(text))?;
    let cost = digits
        .parse()
        .ok()
        .filter(|cost| COSTS_HIGH.contains(cost))?;
    let seconds = 2_u32.saturating_pow(cost.saturating_sub(COST_RECOMMENDED)) / 10;
    Some(format!(
        "{owner}: bcrypt cost {cost} is high, a login takes about {seconds} s; consider {COST_RECOMMENDED}"
    ))
}
