//! Checks for the mirror and the sources of a stream.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::error::{ApiError, refuse};
use super::names::{
    Comparisons, NAME_BYTES_MAX, are_nested, find_overlap, is_reserved_destination,
    is_valid_literal, is_valid_name, is_valid_pattern,
};
use super::stream::{Source, StreamConfig, TransformConfig};
use super::subjects;

/// Most pairs of a delivery prefix and a subject that one request compares.
const PREFIX_CHECKS_MAX: usize = 100_000;

/// Finds a stream of the account by its name.
type Lookup<'f, 'a> = &'f dyn Fn(&str) -> Option<&'a StreamConfig>;
type MakeError = fn(String) -> ApiError;

pub(super) fn check_transform(
    rule: &TransformConfig,
    bad_source: MakeError,
    bad_destination: MakeError,
) -> Result<(), ApiError> {
    check_filter(&rule.src, bad_source)?;
    let reason = match rule.compile() {
        Err(reason) => reason,
        Ok(_) if rule.dest.contains(|it: char| it.is_control() && it != '\t') => {
            "invalid transform".into()
        }
        Ok(_) => return Ok(()),
    };
    Err(bad_destination(format!(
        "invalid mapping destination: {reason}"
    )))
}

fn check_filter(filter: &str, error: MakeError) -> Result<(), ApiError> {
    refuse! {
        !filter.is_empty() && !is_valid_pattern(filter) =>
            error(format!("invalid subject {filter}")),
    }
    Ok(())
}

impl Source {
    fn has_valid_name(&self) -> bool {
        is_valid_name(&self.name) && self.name.len() <= NAME_BYTES_MAX
    }

    /// Returns whether a named consumer is invalid, or would ignore the start or the filter.
    fn has_invalid_consumer(&self) -> bool {
        self.named_consumer().is_some_and(|[name, subject]| {
            !is_valid_name(name)
                || name.len() > NAME_BYTES_MAX
                || !is_valid_literal(subject)
                || is_reserved_destination(subject)
                || self.opt_start_seq > 0
                || self.opt_start_time.is_some()
                || !self.filter_subject.is_empty()
        })
    }

    fn has_both_filters(&self) -> bool {
        !self.filter_subject.is_empty() && !self.subject_transforms.is_empty()
    }

    fn check(&self, bad_filter: MakeError, bad_destination: MakeError) -> Result<(), ApiError> {
        check_filter(&self.filter_subject, bad_filter)?;
        let mut rules = self.subject_transforms.iter();
        rules.try_for_each(|rule| check_transform(rule, bad_filter, bad_destination))
    }

    /// Returns the copied stream, if it exists in the same account.
    fn find<'a>(&self, lookup: Lookup<'_, 'a>) -> Option<&'a StreamConfig> {
        lookup(&self.name).filter(|_| self.external.is_none())
    }
}

impl StreamConfig {
    pub(super) fn check_origins(
        &mut self,
        is_pedantic: bool,
        lookup: Lookup,
    ) -> Result<(), ApiError> {
        self.check_mirror(is_pedantic, lookup)?;
        // All sources share one limit.
        let comparisons = &mut Comparisons::default();
        let mut identities = BTreeSet::new();
        let mut deliveries = BTreeSet::new();
        let mut consumers = BTreeSet::new();
        for source in &self.sources {
            let consumer = source.named_consumer().map(|[name, _]| name);
            let api = source.external.as_ref().map(|it| &it.api);
            refuse! {
                self.allow_msg_schedules => ApiError::SOURCE_WITH_SCHEDULES,
                !source.has_valid_name() => ApiError::SOURCE_NAME_INVALID,
                !identities.insert((source.identity(), consumer)) => ApiError::SOURCE_DUPLICATE,
                source.has_invalid_consumer() => ApiError::SOURCE_CONSUMER_INVALID,
                consumer.is_some() && !consumers.insert((&source.name, api, consumer)) =>
                    ApiError::SOURCE_CONSUMER_DUPLICATE,
                source.named_consumer().is_some_and(|[_, subject]| !deliveries.insert(subject)) =>
                    ApiError::SOURCE_CONSUMER_DUPLICATE,
                source.has_both_filters() => ApiError::SOURCE_BOTH_FILTERS,
            }
            source.check(ApiError::source_filter, ApiError::source_transform)?;
            let filters = source.filters();
            let is_nested = |a: usize, b: usize| are_nested(filters[a], filters[b]);
            refuse! {
                find_overlap(&filters, comparisons, is_nested)?.is_some() =>
                    ApiError::SOURCE_FILTERS_OVERLAP,
                source.find(lookup).is_some_and(|origin| self.has_smaller_messages(origin)) =>
                    ApiError::SOURCE_MESSAGE_SIZE,
            }
        }
        self.check_prefixes(lookup, comparisons)?;
        refuse!(self.has_cycle(lookup, comparisons)? => ApiError::invalid_config("detected cycle"));
        Ok(())
    }

    fn has_smaller_messages(&self, origin: &StreamConfig) -> bool {
        (1..origin.max_msg_size).contains(&self.max_msg_size)
    }

    fn check_mirror(&mut self, is_pedantic: bool, lookup: Lookup) -> Result<(), ApiError> {
        let Some(mirror) = &self.mirror else {
            return Ok(());
        };
        refuse! {
            self.first_seq > 0 => ApiError::MIRROR_WITH_FIRST_SEQ,
            !self.subjects.is_empty() => ApiError::MIRROR_WITH_SUBJECTS,
            !self.sources.is_empty() => ApiError::MIRROR_WITH_SOURCES,
            self.allow_msg_counter => ApiError::MIRROR_WITH_COUNTERS,
            self.allow_atomic => ApiError::MIRROR_WITH_ATOMIC,
            self.allow_batched => ApiError::MIRROR_WITH_FAST_BATCHES,
            self.allow_msg_schedules => ApiError::MIRROR_WITH_SCHEDULES,
            mirror.has_invalid_consumer() => ApiError::MIRROR_CONSUMER_INVALID,
            mirror.has_both_filters() => ApiError::MIRROR_BOTH_FILTERS,
            self.subject_delete_marker_ttl > 0 =>
                ApiError::invalid_config("subject delete markers forbidden on mirrors"),
        }
        mirror.check(ApiError::mirror_filter, ApiError::mirror_transform)?;
        refuse! {
            find_overlap(&mirror.filters(), &mut Comparisons::default(), |_, _| true)?.is_some() =>
                ApiError::MIRROR_FILTERS_OVERLAP,
            !mirror.has_valid_name() => ApiError::MIRROR_NAME_INVALID,
        }
        if let Some(origin) = mirror.find(lookup) {
            refuse! {
                self.has_smaller_messages(origin) => ApiError::MIRROR_MESSAGE_SIZE,
                is_pedantic && self.mirror_direct != origin.allow_direct =>
                    ApiError::pedantic("origin stream has direct get set, mirror has it disabled"),
            }
            self.mirror_direct = origin.allow_direct;
        }
        Ok(())
    }

    fn check_prefixes(
        &self,
        lookup: Lookup,
        comparisons: &mut Comparisons,
    ) -> Result<(), ApiError> {
        let externals = || self.origins().filter_map(|source| source.external.as_ref());
        // Only a pattern that ends with `>` can overlap with itself behind a prefix.
        let locals = self.origins().filter_map(|source| source.find(lookup));
        let locals = BTreeMap::from_iter(locals.map(|origin| (&origin.name, origin)));
        let subjects = locals.values().flat_map(|origin| &origin.subjects);
        let open: BTreeSet<_> = subjects.filter(|subject| subject.ends_with('>')).collect();
        let prefixes =
            BTreeSet::from_iter(externals().map(|e| &e.deliver).filter(|p| !p.is_empty()));
        refuse! {
            prefixes.len().saturating_mul(open.len()) > PREFIX_CHECKS_MAX =>
                ApiError::invalid_config("too many subjects with wildcards"),
        }
        for prefix in prefixes {
            refuse! {
                !is_valid_literal(prefix) => ApiError::external_delivery_invalid(prefix),
                is_reserved_destination(format!("{prefix}.")) =>
                    ApiError::invalid_config("stream external delivery prefix is reserved"),
            }
            for subject in &open {
                refuse! {
                    comparisons.overlap(subject, &format!("{prefix}.{subject}"))? =>
                        ApiError::external_delivery_overlap(prefix, subject),
                }
            }
        }
        for prefix in externals().map(|e| &e.api).filter(|p| !p.is_empty()) {
            refuse! {
                !is_valid_literal(prefix) => ApiError::invalid_config(format!(
                    "stream external api prefix {prefix:?} must be a valid subject without \
                     wildcards")),
                subjects::api_call(format!("{prefix}.").as_bytes()).is_some()
                    && !subjects::is_other_api(prefix) =>
                    ApiError::external_api_overlap(prefix, subjects::API),
                is_reserved_destination(format!("{prefix}.")) && !subjects::is_other_api(prefix) =>
                    ApiError::invalid_config("stream external api prefix is reserved"),
            }
        }
        Ok(())
    }

    /// Returns whether this stream copies from one that copies its own subjects back. As in
    /// nats-server, a second way to an origin counts too, because it would copy each message twice.
    fn has_cycle(&self, lookup: Lookup, comparisons: &mut Comparisons) -> Result<bool, ApiError> {
        let mut waiting = VecDeque::from([self]);
        let mut seen = BTreeSet::new();
        while let Some(config) = waiting.pop_front() {
            if !seen.insert(&config.name) {
                continue;
            }
            for source in config.origins().filter(|source| source.external.is_none()) {
                let filter = &source.filter_subject;
                if !seen.contains(&source.name) {
                    waiting.extend(lookup(&source.name));
                    continue;
                } else if config.mirror.is_some() || filter.is_empty() {
                    return Ok(true);
                }
                for own in &config.subjects {
                    if comparisons.overlap(own, filter)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }
}
