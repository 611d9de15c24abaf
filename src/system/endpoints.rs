//! The subjects of the system account. A new request is one entry in a table of this file.
//!
//! Names and options are those of nats-server 2.15.

use super::options::Kind::{Flag, Id, Number, State, Text, Texts};
use super::options::Opt;

/// What a request asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// The monitoring page with this path, which takes these options.
    Page(&'static str, &'static [Opt]),
    /// Like `Page`, for `/accstatz`. There is no answer if it lists no account.
    AccountStats,
    /// The details of an account from `/accountz`.
    AccountInfo,
    /// The event with the number of connections of an account.
    AccountConnections,
    /// The `JetStream` state of an account.
    AccountStreams,
    /// A list of Raft groups or of Go's internal queues, which is empty.
    EmptyList,
    /// A profile of Go's runtime, which is an error.
    Profile,
    /// The variables of Go's runtime, which is an error.
    RuntimeVariables,
    Statistics,
    Identity,
    Health,
    /// The user, account and permissions of the client that asks.
    UserInfo,
    Kick,
    LameDuckClient,
    Reload,
}

const CONNZ: Action = Action::Page(
    "/connz",
    &[
        Opt("sort", Text, "sort"),
        Opt("auth", Flag("1"), "auth"),
        // Of two values for a parameter, the first one counts.
        Opt("subscriptions_detail", Flag("detail"), "subs"),
        Opt("subscriptions", Flag("1"), "subs"),
        Opt("offset", Number, "offset"),
        Opt("limit", Number, "limit"),
        Opt("cid", Id, "cid"),
        Opt("state", State, "state"),
        Opt("user", Text, "user"),
        Opt("acc", Text, "acc"),
        Opt("filter_subject", Text, "filter_subject"),
        Opt("mqtt_client", Text, "mqtt_client"),
    ],
);
const SUBSZ: Action = Action::Page(
    "/subsz",
    &[
        Opt("subscriptions", Flag("1"), "subs"),
        Opt("offset", Number, "offset"),
        Opt("limit", Number, "limit"),
        Opt("test", Text, "test"),
        Opt("account", Text, "acc"),
    ],
);
const ROUTEZ: Action = Action::Page(
    "/routez",
    &[
        Opt("subscriptions_detail", Flag("detail"), "subs"),
        Opt("subscriptions", Flag("1"), "subs"),
    ],
);
const ACCOUNTZ: Action = Action::Page("/accountz", &[Opt("account", Text, "acc")]);
const JSZ: Action = Action::Page(
    "/jsz",
    &[
        Opt("account", Text, "acc"),
        Opt("accounts", Flag("1"), "accounts"),
        Opt("streams", Flag("1"), "streams"),
        Opt("consumer", Flag("1"), "consumers"),
        Opt("config", Flag("1"), "config"),
        Opt("offset", Number, "offset"),
        Opt("limit", Number, "limit"),
        Opt("leader_only", Flag("1"), "leader-only"),
        Opt("raft", Flag("1"), "raft"),
        Opt("stream_leader_only", Flag("1"), "stream-leader-only"),
    ],
);
const GATEWAYZ: Action = Action::Page(
    "/gatewayz",
    &[
        Opt("name", Text, "gw_name"),
        Opt("accounts", Flag("1"), "accs"),
        Opt("account_name", Text, "acc_name"),
        Opt("subscriptions_detail", Flag("detail"), "subs"),
        Opt("subscriptions", Flag("1"), "subs"),
    ],
);
const LEAFZ: Action = Action::Page(
    "/leafz",
    &[
        Opt("subscriptions", Flag("1"), "subs"),
        Opt("account", Text, "acc"),
    ],
);

impl Action {
    /// Returns the options of the request, besides the filters.
    pub(super) fn options(self) -> &'static [Opt] {
        match self {
            Action::Page(_, options) => options,
            Action::AccountStats => &[
                Opt("accounts", Texts, "acc"),
                Opt("include_unused", Flag("1"), "unused"),
            ],
            Action::AccountStreams => JSZ.options(),
            Action::Health => &[
                Opt("js-enabled-only", Flag("1"), "js-enabled-only"),
                Opt("js-server-only", Flag("1"), "js-server-only"),
                Opt("js-meta-only", Flag("1"), "js-meta-only"),
                Opt(
                    "leaf-remotes-connected",
                    Flag("1"),
                    "leaf-remotes-connected",
                ),
                Opt("details", Flag("1"), "details"),
                Opt("account", Text, "account"),
                Opt("stream", Text, "stream"),
                Opt("consumer", Text, "consumer"),
            ],
            Action::Kick | Action::LameDuckClient => &[Opt("cid", Id, "cid")],
            _ => &[],
        }
    }
}

/// Requests below `$SYS.REQ.SERVER.PING` and `$SYS.REQ.SERVER.<id>`.
const FOR_ANY_SERVER: [(&str, Action); 15] = [
    ("STATSZ", Action::Statistics),
    ("IDZ", Action::Identity),
    ("HEALTHZ", Action::Health),
    ("VARZ", Action::Page("/varz", &[])),
    ("CONNZ", CONNZ),
    ("SUBSZ", SUBSZ),
    ("ROUTEZ", ROUTEZ),
    ("ACCOUNTZ", ACCOUNTZ),
    ("GATEWAYZ", GATEWAYZ),
    ("LEAFZ", LEAFZ),
    ("JSZ", JSZ),
    // Tools wait for their timeout if one server of a cluster does not answer.
    ("RAFTZ", Action::EmptyList),
    ("IPQUEUESZ", Action::EmptyList),
    ("PROFILEZ", Action::Profile),
    ("EXPVARZ", Action::RuntimeVariables),
];
/// Requests below `$SYS.REQ.SERVER.<id>` only.
const FOR_ONE_SERVER: [(&str, Action); 3] = [
    ("KICK", Action::Kick),
    ("LDM", Action::LameDuckClient),
    ("RELOAD", Action::Reload),
];
/// Requests below `$SYS.REQ.ACCOUNT.<account>`.
const FOR_ACCOUNT: [(&str, Action); 7] = [
    ("CONNZ", CONNZ),
    ("SUBSZ", SUBSZ),
    ("LEAFZ", LEAFZ),
    ("JSZ", Action::AccountStreams),
    ("INFO", Action::AccountInfo),
    ("STATZ", Action::AccountStats),
    ("CONNS", Action::AccountConnections),
];

/// Event of another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerEvent {
    Statistics,
    Connections,
    LameDuck,
    Shutdown,
}

/// Meaning of a subject that the internal client subscribes to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Endpoint<'a> {
    /// A request, with the account that its subject names.
    Request(Action, Option<&'a str>),
    Event(PeerEvent),
}

/// Returns the subject on which a server gets the answers to its own requests.
pub(super) fn inbox(server_id: &str) -> String {
    format!("$SYS._INBOX_.{server_id}")
}

/// Returns the subscriptions of the internal client. Each request has its own, so that an unknown
/// one gets the status 503.
pub(super) fn subjects(server_id: &str) -> Vec<String> {
    let mut subjects = vec!["$SYS.REQ.SERVER.PING".into(), "$SYS.REQ.USER.*.INFO".into()];
    for (kind, target, table) in [
        ("SERVER", "PING", &FOR_ANY_SERVER[..]),
        ("SERVER", server_id, &FOR_ANY_SERVER),
        ("SERVER", server_id, &FOR_ONE_SERVER),
        ("ACCOUNT", "*", &FOR_ACCOUNT),
    ] {
        let names = table.iter().map(|(name, _)| name);
        subjects.extend(names.map(|name| format!("$SYS.REQ.{kind}.{target}.{name}")));
    }
    subjects
}

/// Returns the further subscriptions on a server that is connected to others.
pub(super) fn subjects_of_servers(server_id: &str) -> Vec<String> {
    let events = ["*.STATSZ", "*.LAMEDUCK", "*.SHUTDOWN", "ACCOUNT.*.CONNS"];
    events
        .iter()
        .map(|event| format!("$SYS.SERVER.{event}"))
        .chain([inbox(server_id)])
        .collect()
}

/// Returns the meaning of a subject that matches one of the [`subjects`].
pub(super) fn find(subject: &str) -> Option<Endpoint<'_>> {
    let request = |table: &[(&str, Action)], name, account| {
        let (_, action) = table.iter().find(|(other, _)| *other == name)?;
        Some(Endpoint::Request(*action, account))
    };
    let event = |event| Some(Endpoint::Event(event));
    let tokens: Vec<&str> = subject.strip_prefix("$SYS.")?.splitn(5, '.').collect();
    match tokens[..] {
        ["REQ", "SERVER", "PING"] => Some(Endpoint::Request(Action::Statistics, None)),
        ["REQ", "SERVER", _, name] => {
            request(&FOR_ANY_SERVER, name, None).or_else(|| request(&FOR_ONE_SERVER, name, None))
        }
        ["REQ", "ACCOUNT", account, name] => request(&FOR_ACCOUNT, name, Some(account)),
        ["REQ", "USER", account, "INFO"] => {
            Some(Endpoint::Request(Action::UserInfo, Some(account)))
        }
        ["SERVER", _, "STATSZ"] => event(PeerEvent::Statistics),
        ["SERVER", _, "LAMEDUCK"] => event(PeerEvent::LameDuck),
        ["SERVER", _, "SHUTDOWN"] => event(PeerEvent::Shutdown),
        ["SERVER", "ACCOUNT", _, "CONNS"] | ["_INBOX_", _] => event(PeerEvent::Connections),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_subscription_has_a_meaning_and_none_is_repeated() {
        let subjects = [subjects("ID"), subjects_of_servers("ID")].concat();
        for subject in &subjects {
            assert!(find(&subject.replace('*', "A")).is_some(), "{subject}");
        }
        assert_eq!(
            subjects.iter().collect::<HashSet<_>>().len(),
            subjects.len()
        );
    }

    #[test]
    fn lone_server_does_not_listen_to_events() {
        let is_request = |subject: &String| subject.starts_with("$SYS.REQ.");
        assert!(subjects("ID").iter().all(is_request));
    }
}
