//! Refuses the consumers and streams through which a requester would get a denied message.
//!
//! The definitions of other users can rename a stored message, or send it to another account or
//! domain, and no list applies after that. So a stream takes in no message that is denied to the
//! user who has defined it, and a push consumer delivers none. The request is refused if the
//! configurations show such a subject. For all others, the definition keeps the requester's list.

use std::collections::BTreeSet;

use gnatsd_core::accounts::intersection;
use gnatsd_core::link::dead_letter::WILL_KEY;
use gnatsd_core::link::denials::Denials;

use super::Account;
use crate::api::{
    ApiError, ConsumerConfig, Request, Source, StreamConfig, SubjectTransform, covers, subjects,
};

/// Most steps of one check. Any client can send long lists, and all streams wait meanwhile.
const STEPS_MAX: usize = 500_000;
/// Most streams in a chain of copies whose subjects are looked up.
const DEPTH_MAX: usize = 16;

/// Start of the refusal for a destination that is denied for publishing.
const WRITES: &str = "the stream would write to";
/// Start of the refusal for a consumer whose filter has subjects that are denied for subscribing.
const TOO_WIDE: &str = "the consumer needs a narrower filter than";

/// Search for a pattern with denied subjects, which is its error. That is empty if the search has
/// taken too many steps.
struct Search<'a> {
    account: &'a Account,
    denials: &'a Denials,
    steps: usize,
}

type Outcome = Result<(), Vec<u8>>;

/// A source pattern, and the pattern of its new subjects unless they stay as they are.
type Rule<'a> = (&'a str, Option<Vec<u8>>);

/// Works for a transform that has not been checked. An invalid one is refused elsewhere.
fn rule<'a>(source: &'a str, destination: &str) -> Rule<'a> {
    let transform = SubjectTransform::new(source, destination).ok();
    let source = if source.is_empty() { ">" } else { source };
    let renamed = transform.filter(|_| source != destination);
    (source, renamed.and_then(|it| it.destinations()))
}

fn rules_of(origin: &Source) -> Vec<Rule<'_>> {
    let transforms = origin.subject_transforms.iter();
    let mut rules = Vec::from_iter(transforms.map(|it| rule(&it.src, &it.dest)));
    // A named consumer has its own filters.
    if origin.named_consumer().is_some() {
        rules.push((">", None));
    } else if rules.is_empty() || !origin.filter_subject.is_empty() {
        rules.push(rule(&origin.filter_subject, ""));
    }
    rules
}

/// Returns the patterns of the new subjects under which a stream stores messages.
fn stored_destinations(config: &StreamConfig) -> Vec<Vec<u8>> {
    let transform = config.subject_transform.iter();
    let transform = transform.map(|it| rule(&it.src, &it.dest));
    let rules = transform.chain(config.origins().flat_map(rules_of));
    rules.filter_map(|it| it.1).collect()
}

/// Returns the pattern of the subjects to which a stream publishes its messages again.
fn republished(config: &StreamConfig) -> Option<Vec<u8>> {
    let republish = config.republish.as_ref().filter(|it| !it.dest.is_empty())?;
    let (source, renamed) = rule(&republish.src, &republish.dest);
    Some(renamed.unwrap_or_else(|| source.into()))
}

impl<'a> Search<'a> {
    fn new(account: &'a Account, denials: &'a Denials) -> Self {
        Search {
            account,
            denials,
            steps: 0,
        }
    }

    fn conclude(self, outcome: Outcome, what: &str, direction: &str) -> Checked {
        (
            outcome.map_err(|it| refusal(what, &it, direction)),
            10 * self.steps,
        )
    }

    /// Counts `steps` for `pattern`, and fails beyond the limit.
    fn step(&mut self, pattern: &[u8], steps: usize) -> Outcome {
        self.steps += steps + pattern.len() / 32;
        match self.steps <= STEPS_MAX {
            true => Ok(()),
            false => Err(Vec::new()),
        }
    }

    fn is_concerned(&mut self, pattern: &[u8]) -> Result<bool, Vec<u8>> {
        self.step(pattern, self.denials.work() / 10)?;
        Ok(self.denials.withholds_some(pattern))
    }

    /// Returns the subjects that match both patterns, if some of them are denied.
    fn common(&mut self, a: &[u8], b: &[u8]) -> Result<Option<Vec<u8>>, Vec<u8>> {
        self.step(a, 1)?;
        match intersection(a, b) {
            Some(both) if self.is_concerned(&both)? => Ok(Some(both)),
            _ => Ok(None),
        }
    }

    /// Checks the subjects within `wanted` under which a stream can store messages.
    fn stored(&mut self, config: &StreamConfig, wanted: &[u8], depth: usize) -> Outcome {
        if !self.is_concerned(wanted)? {
            return Ok(());
        }
        let transform = config.subject_transform.as_ref();
        let mut replaced = None;
        if let Some((source, Some(new))) = transform.map(|it| rule(&it.src, &it.dest)) {
            self.common(&new, wanted)?.map_or(Ok(()), Err)?;
            replaced = Some(source);
        }
        for subject in &config.subjects {
            let kept = self.common(subject.as_bytes(), wanted)?;
            let is_replaced = |it: &Vec<u8>| replaced.is_some_and(|source| covers(source, it));
            kept.filter(|it| !is_replaced(it)).map_or(Ok(()), Err)?;
        }
        for origin in config.origins() {
            for (source, new) in rules_of(origin) {
                let pattern = new.as_deref().unwrap_or(source.as_bytes());
                match self.common(pattern, wanted)? {
                    Some(both) if new.is_some() => return Err(both),
                    Some(both) => self.copied(origin, &both, depth)?,
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Checks the messages of an `origin` within `wanted`, which has denied subjects. An unknown
    /// origin passes, because each of its messages is checked later.
    fn copied(&mut self, origin: &Source, wanted: &[u8], depth: usize) -> Outcome {
        let is_local = origin.external.is_none() && origin.named_consumer().is_none();
        let known = self.account.config_of(&origin.name);
        match known.filter(|_| is_local && depth < DEPTH_MAX) {
            Some(config) => self.stored(&config, wanted, depth + 1),
            None => Ok(()),
        }
    }

    /// Checks the subjects on which an origin behind prefixes is asked, and delivers.
    fn asked(&mut self, origin: &Source) -> Outcome {
        let prefixed = origin.external.iter().flat_map(|it| {
            [
                subjects::consumer_create(&it.api, &origin.name),
                subjects::copies(&it.deliver, false, "*"),
            ]
        });
        for subject in prefixed.map(String::into_bytes) {
            self.step(&subject, self.denials.work() / 10)?;
            if self.denials.forbids_deliveries(&subject) {
                return Err(subject);
            }
        }
        Ok(())
    }

    /// Checks the subjects that a stream writes to.
    fn written(&mut self, config: &StreamConfig) -> Outcome {
        for pattern in stored_destinations(config) {
            self.step(&pattern, self.denials.work() / 10)?;
            if self.denials.forbids_storing(&pattern) {
                return Err(pattern);
            }
        }
        if let Some(pattern) = republished(config) {
            self.step(&pattern, self.denials.work() / 10)?;
            if self.denials.forbids_publishing(&pattern) {
                return Err(pattern);
            }
        }
        config.origins().try_for_each(|it| self.asked(it))
    }

    /// Checks the messages that a stream takes in on `subjects` and from its origins, before it
    /// changes their subjects.
    fn taken(&mut self, config: &StreamConfig, subjects: &[&String]) -> Outcome {
        for subject in subjects {
            self.common(subject.as_bytes(), b">")?.map_or(Ok(()), Err)?;
        }
        for origin in config.origins() {
            for (source, _) in rules_of(origin) {
                if self.is_concerned(source.as_bytes())? {
                    self.copied(origin, source.as_bytes(), 0)?;
                }
            }
        }
        Ok(())
    }

    /// Copies the [denied patterns](StreamConfig::denied_patterns) of a stream into its updated
    /// configuration, without the subjects that the requester may get.
    fn keep_denied_patterns(&mut self, old: &StreamConfig, new: &mut StreamConfig) -> Outcome {
        let own = self.denials.subscribe_patterns();
        let own = BTreeSet::from_iter(own.split_terminator(' ').map(str::as_bytes));
        let listed = old.denied_patterns().unwrap_or_default();
        let mut kept = BTreeSet::new();
        for pattern in listed.split_terminator(' ').map(str::as_bytes) {
            if own.contains(pattern) {
                kept.insert(pattern.to_vec());
                continue;
            }
            for other in &own {
                self.step(pattern, 1 + other.len() / 32)?;
                kept.extend(intersection(pattern, other));
            }
        }
        new.deny(&String::from_utf8_lossy(&Vec::from_iter(kept).join(&b' ')));
        Ok(())
    }
}

fn refusal(what: &str, pattern: &[u8], direction: &str) -> ApiError {
    let pattern = String::from_utf8_lossy(pattern);
    ApiError::permissions_violation(match pattern.is_empty() {
        true => "there are too many subjects to compare with the deny list".to_owned(),
        false => format!("{what} {pattern:.200}, where the requester is denied to {direction}"),
    })
}

/// Checks that the requester may have a stream send its messages to `subject`.
pub(crate) fn check_target(denials: &Denials, subject: &str) -> Result<(), ApiError> {
    match denials.forbids_deliveries(subject.as_bytes()) {
        true => Err(refusal(WRITES, subject.as_bytes(), "publish")),
        false => Ok(()),
    }
}

/// The verdict of a check, and its work in units of about 10 ns.
pub(crate) type Checked = (Result<(), ApiError>, usize);

/// Checks that a consumer of `stream` delivers only subjects that its creator may get.
pub(crate) fn check_consumer(
    account: &Account,
    denials: &Denials,
    stream: &StreamConfig,
    consumer: &ConsumerConfig,
) -> Checked {
    let mut search = Search::new(account, denials);
    let found = filters_of(consumer).try_for_each(|filter| {
        search.stored(stream, filter, 0)?;
        // A dead letter has another subject, and the stream can get any subject later.
        match consumer.dead_letter_subject().is_some() && denials.withholds_ordinary(filter) {
            true => Err(filter.into()),
            false => Ok(()),
        }
    });
    search.conclude(found, TOO_WIDE, "subscribe")
}

fn filters_of(consumer: &ConsumerConfig) -> impl Iterator<Item = &[u8]> {
    let all = consumer.filters().is_empty().then_some("");
    let filters = consumer.filters().iter().map(String::as_str).chain(all);
    filters.map(|it| if it.is_empty() { ">" } else { it }.as_bytes())
}

/// Lets a push consumer withhold the denied subjects that its stream may get later.
pub(crate) fn restrict_consumer(denials: &Denials, consumer: &mut ConsumerConfig) {
    if consumer.is_push() && filters_of(consumer).any(|it| denials.withholds_some(it)) {
        consumer.deny(&denials.subscribe_patterns());
    }
}

/// Checks and restricts a consumer in a backup, which the requester can have written.
pub(crate) fn admit_restored(
    denials: &Denials,
    consumer: &mut ConsumerConfig,
) -> Result<(), ApiError> {
    check_target(denials, &consumer.deliver_subject)?;
    let will = consumer.metadata.get(WILL_KEY).map(String::as_str);
    let mut written = consumer.dead_letter_subject().into_iter().chain(will);
    if let Some(subject) = written.find(|it| denials.forbids_publishing(it.as_bytes())) {
        return Err(refusal(WRITES, subject.as_bytes(), "publish"));
    }
    if consumer.dead_letter_subject().is_some()
        && let Some(filter) = filters_of(consumer).find(|it| denials.withholds_ordinary(it))
    {
        return Err(refusal(TOO_WIDE, filter, "subscribe"));
    }
    restrict_consumer(denials, consumer);
    Ok(())
}

/// Checks that a request defines no stream that takes in or writes a denied subject. Adds the
/// requester's [denied patterns](StreamConfig::denied_patterns) to the configuration in it.
pub(crate) fn admit_stream(account: &Account, denials: &Denials, request: &mut Request) -> Checked {
    let (old, new) = match request {
        Request::StreamCreate(it) if denials.may_be_of_session() && is_for_sessions(&it.config) => {
            return (Ok(()), 0);
        }
        Request::StreamCreate(it) | Request::StreamUpdate(it) => {
            (account.config_of(&it.config.name), &mut it.config)
        }
        Request::StreamRestore(it) => (None, &mut it.config),
        _ => return (Ok(()), 0),
    };
    new.apply_default_subject();
    let mut search = Search::new(account, denials);
    let old = old.as_deref().filter(|old| has_same_rules(old, new));
    let known = BTreeSet::from_iter(old.iter().flat_map(|it| &it.subjects));
    let added = Vec::from_iter(new.subjects.iter().filter(|it| !known.contains(it)));
    let outcome = match old.filter(|it| added.is_empty() && it.origins().eq(new.origins())) {
        // The stream of another user gains no list, and the requester cannot lift its own one.
        Some(old) => search.keep_denied_patterns(old, new),
        None => {
            if let forbidden @ Err(_) = search.written(new) {
                return search.conclude(forbidden, WRITES, "publish");
            }
            let taken = match has_rules(new) {
                true => search.taken(new, &Vec::from_iter(&new.subjects)),
                false => search.taken(new, &added),
            };
            new.deny(&denials.subscribe_patterns());
            taken
        }
    };
    let start = "the stream needs narrower subjects or filters than";
    search.conclude(outcome, start, "subscribe")
}

/// Returns whether a stream has the form of those that the server creates for MQTT sessions.
fn is_for_sessions(config: &StreamConfig) -> bool {
    config.name.starts_with("$MQTT_")
        && config.subjects.iter().all(|it| it.starts_with("$MQTT."))
        && config.origins().next().is_none()
        && !has_rules(config)
}

/// Returns whether a stream gives other subjects to the messages that it has taken in.
fn has_rules(config: &StreamConfig) -> bool {
    config.subject_transform.is_some() || republished(config).is_some()
}

/// Returns whether two configurations rename and publish their messages alike.
fn has_same_rules(old: &StreamConfig, new: &StreamConfig) -> bool {
    let republished = |config: &StreamConfig| {
        let it = config.republish.as_ref()?;
        Some((
            rule(&it.src, "").0.to_owned(),
            it.dest.clone(),
            it.headers_only,
        ))
    };
    old.subject_transform == new.subject_transform && republished(old) == republished(new)
}
