//! Options for logins: users, tokens and their permissions.
//!
//! Error texts never contain values that may be secret.

use std::collections::HashSet;

use gnatsd_access::auth::{Authorization, ConnectionType, nkey};
use gnatsd_core::accounts::DEFAULT_ACCOUNT;
use gnatsd_core::auth::Secret;
use gnatsd_core::position::Position;

use super::{callout, permissions};
use crate::block::{self, Change, Effect, Opt};
use crate::cli::ValueKind;
use crate::conf::{Entry, Located, Value};
use crate::draft::Draft;
use crate::draft::logins::{Logins, OtherPortUser, UserDraft};
use crate::entries::{self, Unknown};
use crate::error::{ConfigError, LoginError, Reason};
use crate::findings::{Findings, Positions};
use crate::flag::{Flag, Section};
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, text};
pub(crate) use warnings::{last_position, warnings};

mod warnings;

/// Top-level authentication options.
pub(crate) const OPTIONS: &[Opt<Draft>] = &[
    Opt {
        keys: &["authorization"],
        about: "Clients log in with a single user, a token, or a list of users.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|draft, entry, findings| read_block(draft, &entry.value, findings)),
        #[cfg(test)]
        tests: &[
            reads("authorization { user: a }", |o| o.authorization.user == "a"),
            fails(
                "authorization: 5",
                "1:16: authorization must be a block in { }, not a number",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["no_auth_user"],
        about: "Clients without credentials are logged in as this user of the list.",
        example: "\"bob\"",
        change: Change::Live,
        effect: Effect::Set(|draft, value| {
            let name = text(value)?;
            draft.no_auth_user = (!name.is_empty()).then(|| name.to_owned());
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads(
                "no_auth_user: a; authorization { users: [{user: a, password: b}] }",
                |o| o.authorization.no_auth_user.as_deref() == Some("a"),
            ),
            fails(
                "no_auth_user: c",
                "1:15: no_auth_user: \"c\" present, but users/nkeys are not defined",
            ),
        ],
        ..Opt::NEW
    },
];

/// Returns whether `key` sets a user name, password or token. Such values are strings even if they
/// look like a number followed by a comment.
pub(crate) fn is_text(key: &str) -> bool {
    let is_login = |option: &str| ["user", "password", "token"].contains(&option);
    block::option_name(&[BLOCK], key).is_some_and(is_login)
        || key.eq_ignore_ascii_case("no_auth_user")
}

/// Parses an `authorization` block into `draft`, replacing any earlier block.
fn read_block(draft: &mut Draft, value: &Located, findings: &mut Findings) {
    if let Some((mut logins, positions)) = read(value, findings) {
        logins.check(&positions, findings);
        draft.left_out_directions = logins.left_out();
        logins.resolve(DEFAULT_ACCOUNT, findings);
        draft.logins = logins;
    }
}

/// Options in the `authorization` block.
pub(crate) const BLOCK: &[Opt<Logins>] = &[
    Opt {
        keys: &["timeout"],
        about: "Login timeout, as a duration or in seconds. It starts after the TLS handshake, if any.",
        default: "2",
        is_duration: true,
        change: Change::NewConnections,
        effect: Effect::Read(|logins, entry, findings| {
            let Located {
                value, position, ..
            } = &entry.value;
            let result = values::timeout(value, Authorization::default().timeout);
            if let Some(timeout) = findings.take(position, result) {
                values::warn_of_long_timeout(timeout, position, findings);
                logins.authorization.timeout = timeout;
            }
        }),
        #[cfg(test)]
        tests: &[
            reads("authorization { timeout: 0.4 }", |o| {
                o.authorization.timeout.as_millis() == 400
            }),
            fails(
                "authorization { timeout: {} }",
                "1:26: timeout must be a duration such as \"2s\" or a number of seconds, not a block",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["user", "username"],
        flag: Some(Flag::new(
            &["user"],
            ValueKind::Text,
            Section::Authorization,
            "    --user <user>",
            "User required for connections",
        )),
        about: "Name of the single user.",
        example: "\"derek\"",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|logins, value| {
            logins.authorization.user = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("authorization { username: a }", |o| {
                o.authorization.user == "a"
            }),
            reads("--user a", |o| o.authorization.user == "a"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["password", "pass"],
        flag: Some(Flag::new(
            &["pass"],
            ValueKind::Text,
            Section::Authorization,
            "    --pass <password>",
            "Password required for connections",
        )),
        about: "Password of the single user, in clear text or as a bcrypt hash.",
        example: "\"T0pS3cr3t\"",
        is_secret: true,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|logins, value| {
            logins.authorization.password = Secret::new(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("authorization { user: u, pass: a }", |o| {
                o.authorization.password.reveal() == "a"
            }),
            reads("--pass a", |o| o.authorization.password.reveal() == "a"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["token"],
        flag: Some(Flag::new(
            &["auth"],
            ValueKind::Text,
            Section::Authorization,
            "    --auth <token>",
            "Authorization token required for connections",
        )),
        about: "Token that clients log in with, in clear text or as a bcrypt hash.",
        example: "\"S3Cr3T0k3n\"",
        is_secret: true,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|logins, value| {
            logins.authorization.token = Secret::new(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads("authorization { token: t }", |o| {
                o.authorization.token.reveal() == "t"
            }),
            reads("--auth t", |o| o.authorization.token.reveal() == "t"),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["default_permissions", "default_permission", "permissions"],
        about: "Permissions of users who have none of their own. Without this key, they may do everything.",
        example: "{publish: \"SANDBOX.*\", subscribe: \"_INBOX.>\"}",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|logins, entry, findings| {
            let permissions = permissions::read(&entry.value, findings);
            logins.default = Some((entry.key_position.clone(), permissions));
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { permissions: 5 }",
            "1:30: permissions must be a block in { }, not a number",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["users"],
        about: "List of users. With an empty list, nobody can log in.",
        example: r#"[
  {user: "alice", password: "$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG"}
  {nkey: "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4"}
  {user: "carol", password: "x", allowed_connection_types: ["STANDARD"]}
  {user: "bob", password: "x", permissions: {
    publish: {deny: "admin.>"}
    subscribe: {allow: ["req.>", "jobs workers.*"], deny: "req.secret"}
    allow_responses: {max: 1, expires: "2m"}
  }}
]"#,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(read_users),
        #[cfg(test)]
        tests: &[
            reads("authorization { users: [] }", |o| {
                o.authorization.users == Some(Vec::new())
            }),
            fails(
                "authorization { users: abc }",
                "1:24: users must be a list of blocks such as {user: a, password: b}, not a string",
            ),
            fails(
                "authorization { users: [{user: a, password: b}, {user: a, password: c}] }",
                "1:49: Duplicate user \"a\" detected",
            ),
            fails(
                "authorization { users: [{user: a, password: b}, {user: a, password: c, clients: MQTT}] }",
                "1:49: Duplicate user \"a\" detected",
            ),
            fails(
                "authorization { users: [{nkey: UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4},\n\
                 {nkey: UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4}] }",
                "2:1: Duplicate user \"UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4\" detected",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["auth_callout", "auth_hook"],
        about: "Block that lets a service of yours decide about each login, and choose the \
                account and the permissions of the client.",
        effect: Effect::Read(callout::read),
        #[cfg(test)]
        tests: &[fails(
            "authorization { auth_callout { colour: 1 } }",
            "1:32: unknown field \"colour\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["proxy_required"],
        #[cfg(test)]
        tests: &[fails(
            "authorization { proxy_required: true }",
            "1:17: \"proxy_required\" is not supported: remove it, or use nats-server",
        )],
        ..Opt::NEW
    },
];

/// Reads an `authorization` block, and returns it with the positions of its values. Returns
/// `None` if the value is not a map.
pub(crate) fn read(value: &Located, findings: &mut Findings) -> Option<(Logins, Positions)> {
    let map = findings.take(&value.position, values::map(&value.value))?;
    let mut logins = Logins::default();
    let positions = entries::apply(&[BLOCK], Unknown::Warn, map, &mut logins, findings);
    logins.drop_variables(&positions);
    if logins.is_open() {
        let unknown = map.iter().filter(|entry| {
            !entry.is_variable && block::option_name(&[BLOCK], &entry.key).is_none()
        });
        for entry in unknown {
            if let Some(reason) = entries::lost_login(entry) {
                findings.refuse(&entry.key_position, reason);
            }
        }
    }
    Some((logins, positions))
}

/// Options of an entry in the `users` list.
pub(crate) const USER: &[Opt<UserDraft>] = &[
    Opt {
        keys: &["user", "username"],
        about: "Name of the user.",
        example: "\"alice\"",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|user, value| {
            user.name = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { users: [{password: c}] }",
            "1:25: User entry requires a user and a password: this one has no \"user\"",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["password", "pass"],
        about: "Password of the user, in clear text or as a bcrypt hash.",
        example: "\"$2a$04$abcdefghijklmnopqrstuuLZYjhNQAOdpbzt4WxWlUHjv1wsyH5DG\"",
        is_secret: true,
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|user, value| {
            user.password = Secret::new(text(value)?);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { users: [{user: c, password: 5}] }",
            "1:45: password must be a string, not a number; put it in quotes",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["nkey"],
        about: "Public key of a user who logs in with a signature instead.",
        example: "\"UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4\"",
        change: Change::Live,
        effect: Effect::Read(|user, entry, findings| {
            let position = &entry.value.position;
            let key = findings.take(position, text(&entry.value.value));
            user.nkey_text = key.map(|key| (key.to_owned(), position.clone()));
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { users: [{nkey: x}] }",
            "1:32: Not a valid public nkey for a user",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["permissions", "permission", "authorization"],
        about: "Subjects that the user may publish and subscribe to.",
        example: "{publish: \">\", subscribe: \">\"}",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|user, entry, findings| {
            user.permissions = permissions::read(&entry.value, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "authorization { users: [{user: a, password: b, permissions: 5}] }",
            "1:61: permissions must be a block in { }, not a number",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["allowed_connection_types", "connection_types", "clients"],
        about: "Kinds of connections that the user may use: STANDARD, WEBSOCKET, MQTT, MQTT_WS, LEAFNODE or LEAFNODE_WS.",
        example: "[\"STANDARD\"]",
        change: Change::Live,
        effect: Effect::Read(|user, entry, findings| {
            let value = &entry.value;
            if let Some(types) = findings.take(&value.position, connection_types(&value.value)) {
                let all = ConnectionType::ALL.into_iter();
                let listed = all.filter(|kind| types.iter().any(|name| name == kind.name()));
                user.transport = (!types.is_empty()).then(|| listed.collect());
            }
        }),
        #[cfg(test)]
        tests: &[
            reads(
                "authorization { users: [{user: a, password: b, clients: [standard, MQTT]}] }",
                |o| {
                    o.authorization
                        .users
                        .as_ref()
                        .is_some_and(|users| users.len() == 1)
                },
            ),
            reads(
                "authorization { users: [{user: a, password: c, clients: IN_PROCESS}] }",
                |o| {
                    o.authorization
                        .users
                        .iter()
                        .flatten()
                        .all(|it| it.transport == Some(Vec::new()))
                },
            ),
            warns(
                "authorization { users: [{user: a, password: b, clients: [WEBSOCKET]}] }",
                "user \"a\" cannot log in, as its connection types do not include STANDARD",
            ),
            reads(
                "ws { port: 1, no_tls: true }; authorization { users: [{user: a, password: b, clients: [websocket, IN_PROCESS]}] }",
                |o| {
                    let mut users = o.authorization.users.iter().flatten();
                    users.any(|user| user.transport == Some(vec![ConnectionType::WebSocket]))
                },
            ),
            fails(
                "authorization { users: [{user: a, password: b, clients: [TELNET]}] }",
                "1:57: invalid connection types [\"TELNET\"]",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["proxy_required"],
        #[cfg(test)]
        tests: &[
            reads(
                "authorization { users: [{user: a, password: b, proxy_required: false}] }",
                |o| o.authorization.users.iter().flatten().count() == 1,
            ),
            fails(
                "authorization { users: [{user: a, password: b, proxy_required: true}] }",
                "1:48: \"proxy_required\" is not supported: remove it, or use nats-server",
            ),
        ],
        ..Opt::NEW
    },
];

/// Connection types recognized by nats-server 2.x.
const CONNECTION_TYPES: [&str; 7] = [
    "STANDARD",
    "WEBSOCKET",
    "LEAFNODE",
    "LEAFNODE_WS",
    "MQTT",
    "MQTT_WS",
    "IN_PROCESS",
];

/// Parses a connection type or an array of them, converting the names to uppercase.
fn connection_types(value: &Value) -> Result<Vec<String>, Reason> {
    let wanted = "a string or a list of connection types";
    let names = match value {
        Value::Array(items) => items
            .iter()
            .map(|item| values::item_text(&item.value, wanted))
            .collect(),
        Value::String(name) => Ok(vec![name.as_str()]),
        other => Err(values::wrong_type(other, wanted)),
    };
    let names: Vec<String> = names?.iter().map(|name| name.to_uppercase()).collect();
    let is_unknown = |name: &&String| !CONNECTION_TYPES.contains(&name.as_str());
    let unknown: Vec<String> = names.iter().filter(is_unknown).cloned().collect();
    if unknown.is_empty() {
        Ok(names)
    } else {
        Err(Reason::Login(LoginError::ConnectionTypes(unknown)))
    }
}

/// What `users` takes, in an error message.
pub(super) const USERS: &str = "a list of blocks such as {user: a, password: b}";

/// Reads a list of users.
pub(super) fn read_users(logins: &mut Logins, entry: &Entry, findings: &mut Findings) {
    let Value::Array(items) = &entry.value.value else {
        // A role for `permissions: $USERS` can have this name.
        if entry.is_variable && matches!(entry.value.value, Value::Map(_)) {
            return;
        }
        let error = values::wrong_type(&entry.value.value, USERS);
        findings.refuse(&entry.value.position, error);
        return;
    };
    logins.authorization.users = Some(Vec::new());
    logins.users = items
        .iter()
        .filter_map(|item| read_user(item, findings))
        .collect();
    let mut names = HashSet::new();
    for user in &logins.users {
        if !user.name.is_empty() && !names.insert(&user.name) {
            let error = LoginError::Duplicate(user.name.clone());
            findings.refuse(&user.position, Reason::Login(error));
        }
    }
}

fn read_user(value: &Located, findings: &mut Findings) -> Option<UserDraft> {
    let position = &value.position;
    let Value::Map(map) = &value.value else {
        findings.refuse(position, values::wrong_item(&value.value, USERS));
        return None;
    };
    let mut user = UserDraft {
        position: position.clone(),
        name: String::new(),
        password: Secret::default(),
        nkey_text: None,
        nkey: None,
        permissions: None,
        named_account: entries::named_account(map),
        transport: None,
    };
    let before = findings.errors.len();
    entries::apply(&[USER], Unknown::WarnInUser, map, &mut user, findings);
    if findings.errors.len() > before {
        // Further errors in this entry may only follow from the first.
        return None;
    }
    let nkey = user.nkey_text.take();
    let Some((key_text, key_position)) = nkey else {
        if user.name.is_empty() {
            findings.refuse(position, Reason::Login(LoginError::UserWithoutName));
        }
        return Some(user);
    };
    if !user.name.is_empty() || !user.password.is_empty() {
        findings.refuse(position, Reason::Login(LoginError::NkeyAndPassword));
    }
    let public = nkey::decode_public(&key_text).map_err(|_| Reason::Login(LoginError::Nkey));
    user.nkey = Some(findings.take(&key_position, public)?);
    user.name = key_text;
    Some(user)
}

/// Returns an error for each user who has no password but needs one. Source: gnatsd 1.2.0.
///
/// No password is needed if certificates identify the users of a port, or for its `no_auth_user`.
/// Such a user can log in only on that port.
pub(crate) fn check_passwords(draft: &Draft) -> Vec<ConfigError> {
    let (tls, websocket) = (draft.options.tls.as_ref(), draft.options.websocket.as_ref());
    if tls.is_some_and(|tls| tls.verify_and_map)
        || websocket.is_some_and(|port| port.maps_certificates())
        || draft
            .options
            .mqtt
            .iter()
            .any(|port| port.maps_certificates())
        || draft
            .options
            .leaves
            .iter()
            .any(|it| it.maps_certificates() && it.authorization.users.is_none())
    {
        return Vec::new();
    }
    let anonymous = [
        draft.no_auth_user.as_ref(),
        websocket.and_then(|port| port.authorization.no_auth_user.as_ref()),
        draft
            .options
            .mqtt
            .as_ref()
            .and_then(|port| port.authorization.no_auth_user.as_ref()),
    ];
    let has_no_port = |name: &String| users_without_port(draft).any(|it| it.name == *name);
    let missing = draft.logins.without_password.iter();
    let missing = missing.filter(|(name, _)| {
        !name.is_empty() && !anonymous.contains(&Some(name)) && !has_no_port(name)
    });
    let error = |(name, position): &(String, Position)| ConfigError {
        position: Some(position.clone()),
        reason: Reason::Login(LoginError::UserWithoutPassword(name.clone())),
    };
    missing.map(error).collect()
}

fn users_without_port(draft: &Draft) -> impl Iterator<Item = &OtherPortUser> {
    let users = draft.logins.users_of_other_ports.iter();
    users.filter(|user| !user.types.iter().any(|&kind| draft.options.accepts(kind)))
}

/// Warns about each user for whose connection types there is no port.
pub(crate) fn warn_of_users_without_port(draft: &Draft, findings: &mut Findings) {
    for user in users_without_port(draft) {
        findings.warn(&user.position, &user.warning);
    }
}

/// Returns an error if the file sets a password, but neither the file nor the flags set a user
/// name.
pub(crate) fn check_name(draft: &Draft) -> Option<ConfigError> {
    let position = draft.logins_position.clone()?;
    lost_password(&draft.logins.authorization).map(|error| ConfigError {
        position: Some(position),
        reason: Reason::Login(error),
    })
}

/// Returns an error if a password is set without a user name, which would leave authentication
/// disabled.
pub(crate) fn lost_password(authorization: &Authorization) -> Option<LoginError> {
    let Authorization {
        user,
        password,
        token,
        users,
        ..
    } = authorization;
    let is_open = users.is_none() && token.is_empty() && user.is_empty();
    (is_open && !password.is_empty()).then_some(LoginError::PasswordWithoutUser)
}

/// Returns an error if `no_auth_user` is not in the list of users.
pub(crate) fn check_anonymous(draft: &Draft) -> Option<ConfigError> {
    let name = draft.no_auth_user.as_ref()?;
    let error = match &draft.logins.authorization.users {
        Some(users) if users.iter().any(|user| user.name == *name) => return None,
        Some(_) => LoginError::AnonymousUnknown(name.clone()),
        None => LoginError::AnonymousWithoutUsers(name.clone()),
    };
    Some(ConfigError {
        position: draft.positions.get("no_auth_user").cloned(),
        reason: Reason::Login(error),
    })
}

#[cfg(test)]
mod tests;
