//! The permissions and limits in the JWT of a user.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{Origin, Terms};
use gnatsd_core::permissions::{AccessLists, Entry, Responses, Rules};
use gnatsd_core::subject::is_valid_subscription;
use gnatsd_core::time::Time;
use jiff::SignedDuration;

use super::denial::Denial;
use super::fields::Fields;
use super::restrictions::{self, Circumstances};
use super::template::Template;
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

impl Rights {
    /// Returns the terms of a connection that begins at the time `now`.
    pub(in crate::auth) fn terms(&self, origin: Option<Origin>, now: Time) -> Box<Terms> {
        Box::new(Terms {
            expires: now + self.lifetime,
            subscriptions_max: self.subscriptions_max,
            payload_bytes_max: self.payload_bytes_max,
            uses_default_permissions: self.rules.is_none(),
            origin: origin.map(Arc::new),
        })
    }
}

/// Returns the rights of a user, if its JWT or its `template` allows this login.
pub(super) fn rights(
    claims: &Claims,
    template: Option<&Template<'_>>,
    login: &Circumstances,
) -> Result<Rights, Denial> {
    let nats = match template {
        Some(template) => template.fields(),
        None => claims.fields().object("nats")?,
    };
    let limit = |name| match template {
        Some(_) if !nats.has(name) => Ok(None),
        _ => nats.limit(name),
    };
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
        lifetime: restrictions::check(nats, login)?.min(until_expiry),
        rules: rules(nats, template)?,

        subscriptions_max: limit("subs")?,
        payload_bytes_max: limit("payload")?,
    })
}

/// Returns whether the claims `nats` of a user have any permission, limit or restriction.
pub(super) fn has_own_rights(nats: Fields<'_>) -> Result<bool, Denial> {
    let mut has_any = rules(nats, None)?.is_some();
    for name in ["subs", "data", "payload"] {
        has_any |= nats.number(name)? != 0;
    }
    for name in ["src", "times", "times_location", "allowed_connection_types"] {
        has_any |= nats.text(name) != Ok("") && nats.list(name) != Ok(&[]);
    }
    Ok(has_any | nats.flag("bearer_token")? | nats.flag("proxy_required")?)
}

/// Reads the permissions in an object, if it has any.
pub(super) fn rules(
    nats: Fields<'_>,
    template: Option<&Template<'_>>,
) -> Result<Option<Rules>, Denial> {
    let mut rules = Rules {
        publish: access_lists(nats, "pub", template)?,
        subscribe: access_lists(nats, "sub", template)?,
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
    Ok(Some(rules).filter(|rules| *rules != Rules::default()))
}

/// Reads the object `side`, which is `pub` or `sub`.
fn access_lists(
    nats: Fields<'_>,
    side: &str,
    template: Option<&Template<'_>>,
) -> Result<AccessLists, Denial> {
    let lists = nats.object(side)?;
    let entries = |name| -> Result<Vec<Entry>, Denial> {
        let read = |text: &str| {
            let invalid = || Denial::fault(format!("{side}.{name} has an invalid subject"));
            let entry = entry(text).filter(|entry| entry.queue.is_none() || side == "sub");
            entry.ok_or_else(|| invalid().quoting(text))
        };
        let texts = lists.texts(name)?;
        let Some(template) = template else {
            return texts.into_iter().map(read).collect();
        };
        // Without an entry of `allow`, the user may do less. Without one of `deny`, it may do more.
        let filled = template.fill(&texts)?.into_iter().map(|text| read(&text?));
        filled
            .filter(|entry| entry.is_ok() || name == "deny")
            .collect()
    };
    let allow = entries("allow")?;
    let deny = entries("deny")?;
    // As in nats-server, an empty list is ignored, except beside a denial in `pub`.
    let has_allow =
        !lists.list("allow")?.is_empty() || side == "pub" && !deny.is_empty() && lists.has("allow");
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
