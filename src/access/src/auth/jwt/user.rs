//! The permissions and limits in the JWT of a user.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{Origin, Terms};
use gnatsd_core::permissions::{AccessLists, Entry, Responses, Rules};
use gnatsd_core::subject::is_valid_subscription;
use gnatsd_core::time::Time;
use jiff::SignedDuration;

use super::denial::{Denial, demand};
use super::fields::Fields;
use super::restrictions::{self, Circumstances};
use super::template::{TOKENS_MAX, Template};
use super::token::Claims;

/// What a JWT allows to one connection.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::auth) struct Rights {
    /// `None` if the JWT has no permissions.
    pub(in crate::auth) rules: Option<Rules>,
    pub(in crate::auth) subscriptions_max: Option<usize>,
    pub(in crate::auth) payload_bytes_max: Option<usize>,
    /// Why an entry of the permissions cannot be used.
    pub(in crate::auth) flaw: Option<Denial>,
    /// Time until the connection is closed, or [`Duration::MAX`].
    pub(in crate::auth) lifetime: Duration,
}

impl Rights {
    /// Returns the terms of a connection that begins at the time `now`.
    pub(in crate::auth) fn terms(&self, origin: Origin, now: Time) -> Box<Terms> {
        Box::new(Terms {
            expires: now + self.lifetime,
            subscriptions_max: self.subscriptions_max,
            payload_bytes_max: self.payload_bytes_max,
            sentinel: None,
            uses_default_permissions: self.rules.is_none(),
            origin: Arc::new(origin),
            flaw: self.flaw.as_ref().map(|it| it.to_string().into()),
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
        ..=0 => Duration::MAX,
        end => {
            let left =
                SignedDuration::from_secs(end).saturating_sub(login.now.timestamp().as_duration());
            left.try_into()
                .map_err(|_| Denial::fault("exp has just passed"))?
        }
    };
    let mut flaw = None;
    Ok(Rights {
        lifetime: restrictions::check(nats, login)?.min(until_expiry),
        rules: rules(nats, template, &mut flaw)?,
        flaw,
        subscriptions_max: limit("subs")?,
        payload_bytes_max: limit("payload")?,
    })
}

/// Returns whether the claims `nats` of a user have any permission, limit or restriction.
pub(super) fn has_own_rights(nats: Fields<'_>) -> Result<bool, Denial> {
    let mut has_any = rules(nats, None, &mut None)?.is_some();
    for name in ["subs", "data", "payload"] {
        has_any |= nats.number(name)? != 0;
    }
    for name in ["src", "times", "times_location", "allowed_connection_types"] {
        has_any |= nats.text(name) != Ok("") && nats.list(name) != Ok(&[]);
    }
    Ok(has_any | nats.flag("bearer_token")? | nats.flag("proxy_required")?)
}

/// Reads the permissions in an object, if it has any. An entry that is unusable sets `flaw`.
pub(super) fn rules(
    nats: Fields<'_>,
    template: Option<&Template<'_>>,
    flaw: &mut Option<Denial>,
) -> Result<Option<Rules>, Denial> {
    let mut rules = Rules {
        publish: access_lists(nats, "pub", template, flaw)?,
        subscribe: access_lists(nats, "sub", template, flaw)?,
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
    flaw: &mut Option<Denial>,
) -> Result<AccessLists, Denial> {
    let lists = nats.object(side)?;
    let mut entries = |name| -> Result<Vec<Entry>, Denial> {
        let texts = lists.texts(name)?;
        let texts = match template {
            Some(template) => template.fill(&texts)?,
            None => texts.into_iter().map(|it| Ok(it.to_owned())).collect(),
        };
        let invalid = || Denial::fault(format!("{side}.{name} has an invalid subject"));
        let mut entries = Vec::new();
        for text in texts {
            let read = text.and_then(|text| {
                let entry = entry(&text).filter(|entry| entry.queue.is_none() || side == "sub");
                entry.ok_or_else(|| invalid().quoting(&text))
            });
            // Without an entry of `allow`, a user may do less. Without one of `deny`, it may do
            // more.
            match read {
                Ok(entry) if is_usable(&entry) => entries.push(entry),
                Ok(entry) => {
                    entries.extend((name == "deny").then(|| widened(&entry)));
                    flaw.get_or_insert_with(invalid);
                }
                Err(denial) if template.is_some() && name == "allow" => *flaw = Some(denial),
                Err(denial) => return Err(denial),
            }
        }
        Ok(entries)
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

/// Reads a subject, which a blank and a queue group may follow. This checks only what Go's library
/// checks.
fn entry(text: &str) -> Option<Entry> {
    let is_valid = |word: &str| !word.contains(' ') && !word.split('.').any(str::is_empty);
    let mut words = text.splitn(2, ' ');
    if !words.clone().all(is_valid) {
        return None;
    }
    Some(Entry {
        subject: words.next()?.into(),
        queue: words.next().map(Into::into),
    })
}

fn is_usable(entry: &Entry) -> bool {
    entry.queue.iter().chain([&entry.subject]).all(|word| {
        is_valid_subscription(word.as_bytes()) && !word.bytes().any(|it| it.is_ascii_whitespace())
    })
}

/// Returns a denial of all that an unusable entry could mean: its subject ends with `>` at the
/// first odd token.
fn widened(entry: &Entry) -> Entry {
    let mut tokens = Vec::from_iter(entry.subject.split('.'));
    let is_odd = |token: &&str| *token == ">" || token.bytes().any(|it| it.is_ascii_whitespace());
    if let Some(at) = tokens.iter().position(is_odd) {
        tokens.splice(at.., [">"]);
    }
    Entry {
        subject: tokens.join(".").into(),
        queue: None,
    }
}

/// Checks that the compiled form of a tenant's permissions has a bounded size.
pub(super) fn check_size(rules: &Rules) -> Result<(), Denial> {
    let sides = [&rules.publish, &rules.subscribe];
    let mut lists = sides
        .into_iter()
        .flat_map(|it| it.allow.iter().chain([&it.deny]));
    let tokens = |entry: &Entry| entry.subject.split('.').count();
    demand(
        lists.all(|list| list.iter().map(tokens).sum::<usize>() <= TOKENS_MAX),
        format_args!("a list of permissions has over {TOKENS_MAX} tokens"),
    )
}
