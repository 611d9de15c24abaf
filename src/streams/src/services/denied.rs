//! Refuses the consumers and streams through which a requester would get a denied message.
//!
//! Such a definition works on after its request, so it is judged by the subjects that it can ever
//! have. While a message keeps its subject, each later reader is checked, too. A definition that
//! renames messages has no such second check, and relies on no other definition. A push consumer
//! can deliver to another account, where no list applies, so it keeps the list of its requester.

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

/// Starts of the two refusals, each of which several checks give.
const WRITES: &str = "the stream would write to";
const TOO_WIDE: &str = "the consumer needs a narrower filter than";

/// What a definition does with its messages. That decides what is assumed about their origins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Treatment {
    /// They keep their subjects. An unknown origin passes.
    Keeps,
    /// It gives them other subjects, which no deny list has. Any origin can get any subject later.
    Renames,
}

/// Search for a pattern with denied subjects, which is its error. That is empty if the search has
/// taken too many steps.
struct Search<'a> {
    account: &'a Account,
    denials: &'a Denials,
    treatment: Treatment,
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
    fn new(account: &'a Account, denials: &'a Denials, treatment: Treatment) -> Self {
        Search {
            account,
            denials,
            treatment,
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

    /// Checks the messages of an `origin` within `wanted`, which has denied subjects.
    fn copied(&mut self, origin: &Source, wanted: &[u8], depth: usize) -> Outcome {
        let is_local = origin.external.is_none() && origin.named_consumer().is_none();
        let known = self.account.config_of(&origin.name);
        match (
            self.treatment,
            known.filter(|_| is_local && depth < DEPTH_MAX),
        ) {
            (Treatment::Renames, _) => Err(wanted.into()),
            (_, Some(config)) => self.stored(&config, wanted, depth + 1),
            (_, None) => Ok(()),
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

    /// Checks the messages that a stream takes in, before it changes their subjects.
    fn taken(&mut self, config: &StreamConfig) -> Outcome {
        let renames = self.treatment == Treatment::Renames;
        for subject in config.subjects.iter().filter(|_| renames) {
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
    let mut search = Search::new(account, denials, Treatment::Keeps);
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

/// Checks and restricts a consumer in a backup of `stream`, which the requester can have written.
pub(crate) fn admit_restored(
    denials: &Denials,
    stream: &StreamConfig,
    consumer: &mut ConsumerConfig,
) -> Result<(), ApiError> {
    check_target(denials, &consumer.deliver_subject)?;
    let will = consumer.metadata.get(WILL_KEY).map(String::as_str);
    let mut written = consumer.dead_letter_subject().into_iter().chain(will);
    if let Some(subject) = written.find(|it| denials.forbids_publishing(it.as_bytes())) {
        return Err(refusal(WRITES, subject.as_bytes(), "publish"));
    }
    if consumer.dead_letter_subject().is_some() {
        let mut subjects = stream.subjects.iter();
        let takes_denied = subjects.any(|it| denials.withholds_some(it.as_bytes()));
        let is_wide = |it: &&[u8]| {
            denials.withholds_ordinary(it) || takes_denied && denials.withholds_some(it)
        };
        if let Some(filter) = filters_of(consumer).find(is_wide) {
            return Err(refusal(TOO_WIDE, filter, "subscribe"));
        }
    }
    restrict_consumer(denials, consumer);
    Ok(())
}

/// Checks that a request defines no stream that copies, renames or writes a denied subject.
pub(crate) fn check_stream(account: &Account, denials: &Denials, request: &Request) -> Checked {
    let new = match request {
        Request::StreamCreate(it) | Request::StreamUpdate(it) => &it.config,
        Request::StreamRestore(it) => &it.config,
        _ => return (Ok(()), 0),
    };
    if account
        .config_of(&new.name)
        .is_some_and(|old| has_same_messages(&old, new))
    {
        return (Ok(()), 0);
    }
    let stored = stored_destinations(new).into_iter().map(|it| (it, false));
    let written = Vec::from_iter(stored.chain(republished(new).map(|it| (it, true))));
    let treatment = if written.is_empty() {
        Treatment::Keeps
    } else {
        Treatment::Renames
    };
    let mut search = Search::new(account, denials, treatment);
    let forbidden = written.into_iter().try_for_each(|(pattern, is_published)| {
        search.step(&pattern, denials.work() / 10)?;
        let is_forbidden = match is_published {
            true => denials.forbids_publishing(&pattern),
            false => denials.forbids_storing(&pattern),
        };
        if is_forbidden { Err(pattern) } else { Ok(()) }
    });
    let forbidden = forbidden.and_then(|()| new.origins().try_for_each(|it| search.asked(it)));
    if forbidden.is_err() {
        return search.conclude(forbidden, WRITES, "publish");
    }
    let taken = search.taken(new);
    search.conclude(
        taken,
        "the stream needs narrower subjects or filters than",
        "subscribe",
    )
}

/// Returns whether two configurations take and pass on the same messages.
fn has_same_messages(old: &StreamConfig, new: &StreamConfig) -> bool {
    let republished = |config: &StreamConfig| {
        let it = config.republish.as_ref()?;
        Some((
            rule(&it.src, "").0.to_owned(),
            it.dest.clone(),
            it.headers_only,
        ))
    };
    old.subjects == new.subjects
        && old.origins().eq(new.origins())
        && old.subject_transform == new.subject_transform
        && republished(old) == republished(new)
}
