//! The permissions and limits in the JWT of a user.

use std::time::Duration;

use gnatsd_core::permissions::{AccessLists, Entry, Responses, Rules};
use gnatsd_core::subject::is_valid_subscription;
use jiff::SignedDuration;

use super::denial::Denial;
use super::fields::Fields;
use super::restrictions::{self, Circumstances};
use super::token::Claims;

/// What a JWT allows to one connection.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::auth) struct Rights {
    /// `None` if the JWT has no permissions.
    pub(in crate::auth) rules: Option<Rules>,
    pub(in crate::auth) subscriptions_max: Option<usize>,
    pub(in crate::auth) payload_bytes_max: Option<usize>,
    /// Time until the connection is closed, or [`Duration::MAX`].
    pub(in crate::auth) lifetime: Duration,
}

/// Returns the rights of a user, if its JWT allows this login.
pub(super) fn rights(claims: &Claims, login: &Circumstances) -> Result<Rights, Denial> {
    let nats = claims.fields().object("nats")?;
    let until_expiry = match claims.fields().number("exp")? {
        0 => Duration::MAX,
        end => {
            let left =
                SignedDuration::from_secs(end).saturating_sub(login.now.timestamp().as_duration());
            left.try_into()
                .map_err(|_| Denial::fault("exp has just passed"))?
        }
    };
    Ok(Rights {
        rules: Some(rules(nats)?).filter(|rules| *rules != Rules::default()),
        subscriptions_max: limit(nats, "subs")?,
        payload_bytes_max: limit(nats, "payload")?,
        lifetime: restrictions::check(nats, login)?.min(until_expiry),
    })
}

/// Reads a limit. A missing one is 0, and -1 means none.
fn limit(nats: Fields<'_>, name: &str) -> Result<Option<usize>, Denial> {
    match nats.number(name)? {
        -1 => Ok(None),
        max => usize::try_from(max)
            .map(Some)
            .map_err(|_| Denial::fault(format!("{name} is below -1"))),
    }
}

fn rules(nats: Fields<'_>) -> Result<Rules, Denial> {
    let mut rules = Rules {
        publish: access_lists(nats, "pub")?,
        subscribe: access_lists(nats, "sub")?,
        responses: None,
    };
    let responses = nats.object("resp")?;
    if responses.is_present() {
        // A responder may publish only replies, and what its list allows.
        rules.publish.allow.get_or_insert_default();
        rules.responses = Some(Responses {
            max: match responses.number("max")? {
                0 => Responses::default().max,
                max => max.try_into().ok(),
            },
            expires: match responses.number("ttl")? {
                0 => Responses::default().expires,
                nanos => nanos.try_into().ok().map(Duration::from_nanos),
            },
        });
    }
    Ok(rules)
}

/// Reads the object `side`, which is `pub` or `sub`.
fn access_lists(nats: Fields<'_>, side: &str) -> Result<AccessLists, Denial> {
    let lists = nats.object(side)?;
    let entries = |name| -> Result<Vec<Entry>, Denial> {
        let read = |text| {
            let invalid = || Denial::fault(format!("{side}.{name} has an invalid subject"));
            let entry = entry(text).filter(|entry| entry.queue.is_none() || side == "sub");
            entry.ok_or_else(|| invalid().quoting(text))
        };
        lists.texts(name)?.into_iter().map(read).collect()
    };
    let allow = entries("allow")?;
    let deny = entries("deny")?;
    // As in nats-server, an empty list allows nothing beside a denial, and is ignored without one.
    let has_allow = !allow.is_empty() || !deny.is_empty() && lists.has("allow");
    Ok(AccessLists {
        allow: has_allow.then_some(allow),
        deny,
    })
}

/// Reads a subject, which a blank and a queue group may follow.
fn entry(text: &str) -> Option<Entry> {
    let is_valid = |word: &str| {
        is_valid_subscription(word.as_bytes()) && !word.bytes().any(|it| it.is_ascii_whitespace())
    };
    let mut words = text.splitn(2, ' ');
    if !words.clone().all(is_valid) {
        return None;
    }
    Some(Entry {
        subject: words.next()?.into(),
        queue: words.next().map(Into::into),
    })
}
