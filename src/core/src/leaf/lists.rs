//! The subjects that may cross a leaf connection.
//!
//! At both ends, the other server has [`Rules`] like a user: it *publishes* what comes in, and
//! *subscribes* to what goes out.

use super::Remote;
use crate::accounts::{AccountId, Accounts};
use crate::permissions::copies::RESERVED_PREFIX;
use crate::permissions::{AccessLists, Entry, Permissions, Rules};
use crate::proto::leaf::HubInfo;
use crate::proto::route::SubjectLists;
use crate::subject::{covers, is_valid_subscription, overlaps};

/// Subjects of all requests to the JetStream API that name no domain.
pub(crate) const ALL_OF_API: &str = "$JS.API.>";
/// Subjects that no server sends across an ordinary border. Each server has its own JetStream, and
/// other domains are reached through their names.
const OF_JETSTREAM: [&str; 3] = [ALL_OF_API, "$KV.>", "$OBJ.>"];
/// Subjects that never cross, because they belong to the servers themselves.
const OF_SERVERS: [&str; 4] = ["$NRG.>", "$LDS.>", "_SYS.>", "_GR_.>"];
/// Further subjects that never cross in the system account.
const OF_SYSTEM: [&str; 2] = ["$JSC.>", "$SYS.REQ.USER.*.INFO"];

/// Selection of the subjects that stay local, which depends on the account of a leaf connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Border {
    Ordinary,
    /// Like [`Ordinary`](Self::Ordinary), on a server without a JetStream domain.
    WithoutDomain,
    System,
    /// The account has an empty `default_js_domain`, so the requests to JetStream cross.
    Open,
}

impl Border {
    #[inline]
    pub(crate) fn of(accounts: &Accounts, id: AccountId) -> Self {
        if accounts.system().is_some_and(|it| it.id() == id) {
            return Border::System;
        }
        match accounts.get(id).is_some_and(|it| it.shares_jetstream()) {
            true => Border::Open,
            false if accounts.has_domain() => Border::Ordinary,
            false => Border::WithoutDomain,
        }
    }

    /// Returns whether the other server may send requests to [`ALL_OF_API`] although they stay
    /// local here. A leaf may if it has no domain to name. With a domain, these subjects would
    /// bypass the permissions for `$JS.<domain>.API`.
    pub(crate) fn takes_requests(self, is_from_hub: bool) -> bool {
        self == Border::WithoutDomain && !is_from_hub
    }

    fn local_patterns(self) -> impl Iterator<Item = &'static str> {
        let jetstream = OF_JETSTREAM
            .into_iter()
            .filter(move |_| self != Border::Open);
        let system = OF_SYSTEM
            .into_iter()
            .filter(move |_| self == Border::System);
        jetstream.chain(OF_SERVERS).chain(system)
    }
}

/// Returns whether a subject, or all subjects of a pattern, never cross a leaf connection.
#[inline]
pub(crate) fn stays_local(subject: &[u8], border: Border) -> bool {
    matches!(subject, [b'$' | b'_', ..])
        && border
            .local_patterns()
            .any(|it| subject.starts_with(&it.as_bytes()[..4]) && covers(it, subject))
}

/// Returns the permissions for what goes out: `lists` without the subjects that stay local.
pub(crate) fn outbound(mut lists: AccessLists, border: Border) -> Permissions {
    lists.deny.extend(border.local_patterns().filter_map(entry));
    Permissions::new(Rules {
        subscribe: lists,
        ..Rules::default()
    })
}

/// Parses `<subject> [queue]`. Returns `None` if the subject is invalid, and so matches nothing.
pub(crate) fn entry(text: impl AsRef<str>) -> Option<Entry> {
    let mut words = text.as_ref().split_ascii_whitespace();
    let subject = words
        .next()
        .filter(|it| is_valid_subscription(it.as_bytes()))?;
    Some(Entry {
        subject: subject.into(),
        queue: words.next().map(Into::into),
    })
}

/// Returns the rules for a hub, from its INFO after the login and from the options of the `remote`.
pub(crate) fn rules_of_hub(info: &HubInfo, remote: &Remote) -> Rules {
    let join = |told: &Option<SubjectLists>, own: &[String]| {
        let SubjectLists { allow, deny } = told.clone().unwrap_or_default();
        let denied = deny.iter().chain(own).filter_map(entry);
        // For nats-server, an entry with a queue group allows nothing on a leaf connection.
        let allowed = allow
            .iter()
            .filter_map(entry)
            .filter(|it| info.via || it.queue.is_none());
        AccessLists {
            allow: (!allow.is_empty()).then(|| allowed.collect()),
            // The hub applies the entries for single queue groups.
            deny: denied.filter(|it| it.queue.is_none()).collect(),
        }
    };
    Rules {
        publish: join(&info.import, &remote.deny_imports),
        subscribe: join(&info.export, &remote.deny_exports),
        responses: None,
    }
}

/// Returns the form in which a leaf learns the `lists` of its user, or `None` if they allow all.
pub(crate) fn told_lists(lists: &AccessLists) -> Option<SubjectLists> {
    let text = |entry: &Entry| match &entry.queue {
        Some(queue) => format!("{} {queue}", entry.subject),
        None => entry.subject.to_string(),
    };
    let mut told = SubjectLists {
        allow: lists.allow.iter().flatten().map(text).collect(),
        deny: lists.deny.iter().map(text).collect(),
    };
    // In INFO, an empty list would allow all.
    if lists.allow.as_ref().is_some_and(Vec::is_empty) {
        told.deny = vec![">".to_owned()];
    }
    (told != SubjectLists::default()).then_some(told)
}

/// Subjects on which a leaf with `allow_responses` can reply. It must learn the interest in them,
/// and other interest stays hidden from it.
const REPLIES: [&str; 3] = ["_INBOX.>", "_R_.>", "$JS.ACK.>"];

/// Returns whether a user with these `permissions` may get a reply permit within `pattern`.
pub(crate) fn may_be_reply(permissions: &Permissions, pattern: &[u8]) -> bool {
    permissions.responses().is_some() && REPLIES.iter().any(|it| overlaps(it, pattern))
}

/// Works like [`told_lists`] for publishing. Only the hub knows which replies are permitted.
pub(crate) fn told_publish_lists(rules: &Rules) -> Option<SubjectLists> {
    let mut lists = rules.publish.clone();
    if rules.responses.is_some() {
        if lists.deny.iter().any(|it| &*it.subject == ">") {
            lists = AccessLists {
                allow: Some(Vec::new()),
                deny: Vec::new(),
            };
        }
        lists
            .deny
            .retain(|denied| !REPLIES.iter().any(|it| covers(it, &*denied.subject)));
        if let Some(allow) = &mut lists.allow {
            allow.extend(REPLIES.iter().filter_map(entry));
        }
    }
    told_lists(&lists)
}

/// Returns whether nats-server 2.11.17 to 2.15.0 uses a subject despite its allow lists.
pub(crate) fn is_exempt_in_go(subject: &[u8]) -> bool {
    subject.starts_with(RESERVED_PREFIX)
}
