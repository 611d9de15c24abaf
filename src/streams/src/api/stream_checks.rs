//! Defaults and checks for the configuration of a stream.

use std::collections::BTreeSet;
use std::mem::take;

use super::error::{ApiError, refuse};
use super::level::{self, METADATA_BYTES_MAX};
use super::names::{
    Comparisons, DESCRIPTION_BYTES_MAX, NAME_BYTES_MAX, covers, find_overlap,
    is_reserved_destination, is_valid_name, is_valid_pattern, overlaps,
};
use super::source_checks::check_transform;
use super::source_keys::source_key;
use super::stream::{Discard, PersistMode, Retention, Storage, StreamConfig};
use super::subjects;
use super::time::{GoDuration, MILLISECOND, SECOND};
use crate::interface::{AccountLimits, Nanos, ServerLimits};

const DUPLICATE_WINDOW: Nanos = 120 * SECOND;
/// Largest `first_seq`. It leaves room for more messages than a stream can ever get.
const FIRST_SEQUENCE_MAX: u64 = 1 << 61;

fn invalid(reason: &str) -> ApiError {
    ApiError::invalid_config(reason)
}

impl StreamConfig {
    /// Applies the defaults and checks the result. `lookup` finds the streams of the account.
    ///
    /// The caller must then check that the name is free, or call
    /// [`check_update`](Self::check_update). [`check_overlap`](Self::check_overlap) comes last.
    pub fn check<'a>(
        &mut self,
        is_pedantic: bool,
        server: &ServerLimits,
        account: &AccountLimits,
        lookup: impl Fn(&str) -> Option<&'a StreamConfig>,
    ) -> Result<(), ApiError> {
        self.check_basics(is_pedantic)?;
        self.check_durations(is_pedantic, server)?;
        self.check_features(is_pedantic)?;
        self.check_origins(is_pedantic, &lookup)?;
        self.check_subjects()?;
        let limit = match self.storage {
            Storage::File => account.storage_max_stream_bytes,
            Storage::Memory => account.memory_max_stream_bytes,
        };
        refuse! {
            account.max_bytes_required && self.max_bytes <= 0 => ApiError::MAX_BYTES_REQUIRED,
            limit.is_some_and(|limit| limit > 0 && self.max_bytes.max(0) as u64 > limit) =>
                ApiError::MAX_STREAM_BYTES_EXCEEDED,
        }
        if let Some(rule) = &self.subject_transform {
            check_transform(
                rule,
                ApiError::transform_source,
                ApiError::transform_destination,
            )?;
        }
        self.check_republish(is_pedantic)?;
        refuse! {
            !self.placement.preferred.is_empty() =>
                invalid("preferred server not permitted in placement"),
        }
        Ok(())
    }

    /// Removes the parts that nats-server stores, that [`check`](Self::check) refuses, and that do
    /// not decide which messages the stream has or sends. Returns a warning for each part that has
    /// had an effect.
    pub(crate) fn drop_harmless_parts(&mut self) -> Vec<&'static str> {
        self.republish.take_if(|it| it.dest.is_empty());
        let mut keys = BTreeSet::new();
        self.sources.retain(|it| keys.insert(source_key(it)));
        self.placement.preferred.clear();
        let warning = "template_owner is removed, because templates create no more streams";
        Vec::from_iter((!take(&mut self.template_owner).is_empty()).then_some(warning))
    }

    fn check_basics(&mut self, is_pedantic: bool) -> Result<(), ApiError> {
        let required_level = if self.allow_batched {
            4
        } else if self.allow_msg_schedules
            || self.allow_atomic
            || self.allow_msg_counter
            || self.persist_mode == PersistMode::Async
        {
            2
        } else {
            u8::from(self.allow_msg_ttl || self.subject_delete_marker_ttl > 0)
        };
        level::make_stored(&mut self.metadata, required_level);
        let too_long = |part, max| {
            invalid(&format!(
                "stream {part} is too long, maximum allowed is {max}"
            ))
        };
        refuse! {
            !is_valid_name(&self.name) =>
                invalid(r"stream name is required and can not contain '.', '*', '>', '\', '/'"),
            self.name.len() > NAME_BYTES_MAX => too_long("name", NAME_BYTES_MAX),
            self.description.len() > DESCRIPTION_BYTES_MAX =>
                too_long("description", DESCRIPTION_BYTES_MAX),
            level::is_too_large(&self.metadata) => invalid(
                &format!("stream metadata exceeds maximum size of {METADATA_BYTES_MAX} bytes")),
            self.num_replicas > 5 => invalid("maximum replicas is 5"),
            self.num_replicas < 0 => ApiError::NEGATIVE_REPLICAS,
            self.first_seq > FIRST_SEQUENCE_MAX => invalid("first_seq is too large"),
            self.max_msg_size > i32::MAX.into() =>
                ApiError::invalid_json("max_msg_size is too large"),
        }
        self.num_replicas = self.num_replicas.max(1);
        for (field, limit) in [
            ("max_msgs", &mut self.max_msgs),
            ("max_msgs_per_subject", &mut self.max_msgs_per_subject),
            ("max_bytes", &mut self.max_bytes),
            ("max_msg_size", &mut self.max_msg_size),
            ("max_consumers", &mut self.max_consumers),
        ] {
            if is_pedantic && *limit < -1 {
                return Err(ApiError::pedantic(format!("{field} must be set to -1")));
            } else if *limit <= 0 {
                *limit = -1;
            }
        }
        Ok(())
    }

    fn check_durations(
        &mut self,
        is_pedantic: bool,
        server: &ServerLimits,
    ) -> Result<(), ApiError> {
        let too_short = 1..100 * MILLISECOND;
        refuse! {
            self.max_age < 0 => invalid("max age can not be negative"),
            too_short.contains(&self.max_age) => invalid("max age needs to be >= 100ms"),
        }
        let or_endless = |limit| if limit > 0 { limit } else { Nanos::MAX };
        let age = or_endless(self.max_age);
        let limit = or_endless(server.duplicate_window.unwrap_or(0));
        if self.duplicate_window == 0 && self.origins().next().is_none() {
            refuse! {
                is_pedantic && limit < DUPLICATE_WINDOW =>
                    ApiError::pedantic("duplicate window limits are higher than current limits"),
                is_pedantic && age < DUPLICATE_WINDOW =>
                    ApiError::pedantic("duplicate window cannot be bigger than max age"),
            }
            self.duplicate_window = DUPLICATE_WINDOW.min(limit).min(age);
        }
        let window = self.duplicate_window;
        refuse! {
            window < 0 => invalid("duplicates window can not be negative"),
            window > age => invalid("duplicates window can not be larger then max age"),
            window > limit => invalid(&format!(
                "duplicates window can not be larger then server limit of {}", GoDuration(limit))),
            too_short.contains(&window) => invalid("duplicates window needs to be >= 100ms"),
        }
        Ok(())
    }

    fn check_features(&mut self, is_pedantic: bool) -> Result<(), ApiError> {
        let marker_ttl = self.subject_delete_marker_ttl;
        let has_markers = marker_ttl > 0;
        let has_schedules = self.allow_msg_schedules;
        let lacks_rollups = is_pedantic && !self.allow_rollup_hdrs && !self.sealed;
        refuse! {
            self.deny_purge && self.allow_rollup_hdrs =>
                invalid("roll-ups require the purge permission"),
            self.allow_msg_counter && self.discard == Discard::New && !self.sealed =>
                invalid("counter stream cannot use discard new"),
            self.allow_msg_counter && (self.allow_msg_ttl || has_markers) =>
                invalid("counter stream cannot use message TTLs"),
            self.allow_msg_counter && has_schedules =>
                invalid("counter stream cannot use message schedules"),
            self.allow_msg_counter && self.retention != Retention::Limits =>
                invalid("counter stream can only use limits retention"),
            !self.template_owner.is_empty() => invalid("template_owner is not supported"),
            self.discard_new_per_subject && self.discard != Discard::New =>
                invalid("discard new per subject requires discard new policy to be set"),
            self.discard_new_per_subject && self.max_msgs_per_subject <= 0 =>
                invalid("discard new per subject requires max msgs per subject > 0"),
            marker_ttl < 0 => invalid("subject delete marker TTL must not be negative"),
            has_markers && marker_ttl < SECOND =>
                invalid("subject delete marker TTL must be at least 1 second"),
            has_markers && is_pedantic && !self.allow_msg_ttl =>
                invalid("subject delete marker cannot be set if message TTLs are disabled"),
            has_markers && lacks_rollups =>
                invalid("subject delete marker cannot be set if roll-ups are disabled"),
            has_schedules && lacks_rollups =>
                invalid("message scheduling cannot be set if roll-ups are disabled"),
            self.persist_mode == PersistMode::Async && self.storage != Storage::File =>
                invalid("async persist mode is only supported on file storage"),
            self.persist_mode == PersistMode::Async && self.allow_atomic =>
                invalid("async persist mode is not supported with atomic batch publish"),
        }
        self.allow_msg_ttl |= has_markers;
        if (has_markers || has_schedules) && !self.sealed {
            self.allow_rollup_hdrs = true;
            self.deny_purge = false;
        }
        Ok(())
    }

    /// Lets a stream without subjects and origins listen on its name.
    pub(crate) fn apply_default_subject(&mut self) {
        if self.subjects.is_empty() && self.origins().next().is_none() {
            self.subjects.push(self.name.clone());
        }
    }

    fn check_subjects(&mut self) -> Result<(), ApiError> {
        self.apply_default_subject();
        for subject in &self.subjects {
            let answers_in = |space| !self.no_ack && overlaps(subject, space);
            let answers_api = subjects::ANSWERED.into_iter().any(answers_in);
            refuse! {
                !is_valid_pattern(subject) => invalid("invalid subject"),
                subject == ">" && !self.no_ack =>
                    invalid("capturing all subjects requires no-ack to be true"),
                answers_api && !covers(subjects::ALL_EVENTS, subject) =>
                    invalid("subjects that overlap with jetstream api require no-ack to be true"),
                answers_in("$SYS.>") && !covers("$SYS.ACCOUNT.>", subject) =>
                    invalid("subjects that overlap with system api require no-ack to be true"),
            }
        }
        if let Some((a, b)) =
            find_overlap(&self.subjects, &mut Comparisons::default(), |_, _| true)?
        {
            let a = &self.subjects[a];
            let b = &self.subjects[b];
            return Err(invalid(&format!("subject {a:?} overlaps with {b:?}")));
        }
        Ok(())
    }

    fn check_republish(&mut self, is_pedantic: bool) -> Result<(), ApiError> {
        self.republish
            .take_if(|rule| rule.src.is_empty() && rule.dest.is_empty());
        let Some(rule) = &mut self.republish else {
            return Ok(());
        };
        if rule.src.is_empty() {
            refuse!(is_pedantic => ApiError::pedantic("republish source can not be empty"));
            rule.src = ">".into();
        }
        if let Some(transform) = &self.subject_transform
            && (rule.src == ">" && rule.dest == ">")
            && self.subjects == [&*transform.src]
        {
            refuse! {
                is_pedantic => ApiError::pedantic("implicit republish based on subject transform"),
            }
            rule.src = transform.dest.clone();
            rule.dest = transform.dest.clone();
        }
        let src = &rule.src;
        let dest = &rule.dest;
        let bad = |reason: &str| invalid(&format!("stream configuration for republish {reason}"));
        refuse! {
            self.subjects.iter().any(|subject| overlaps(subject, dest)) =>
                bad("destination forms a cycle"),
            dest.is_empty() || rule.compile().is_err() =>
                bad(&format!("with transform from '{src}' to '{dest}' not valid")),
            is_reserved_destination(dest) => bad("has a reserved destination"),
        }
        Ok(())
    }

    /// Checks that a checked configuration may replace `old`, and applies what sealing implies.
    pub fn check_update(&mut self, old: &StreamConfig) -> Result<(), ApiError> {
        let cannot = |change| invalid(&format!("stream configuration update can not {change}"));
        let is_queue = |config: &Self| config.retention == Retention::WorkQueue;
        refuse! {
            self.name != old.name => invalid("stream configuration name must match original"),
            self.storage != old.storage => cannot("change storage type"),
            is_queue(self) != is_queue(old) => cannot("change retention policy to/from workqueue"),
            old.sealed && !self.sealed => cannot("unseal a sealed stream"),
            old.deny_delete && !self.deny_delete => cannot("cancel deny message deletes"),
            old.deny_purge && !self.deny_purge => cannot("cancel deny purge"),
            self.mirror.is_some() && self.mirror != old.mirror => ApiError::MIRROR_NOT_UPDATABLE,
            old.allow_msg_ttl && !self.allow_msg_ttl =>
                invalid("message TTL status can not be disabled"),
            self.allow_msg_counter != old.allow_msg_counter =>
                cannot("change message counter setting"),
            old.allow_msg_schedules && !self.allow_msg_schedules =>
                invalid("message schedules can not be disabled"),
            self.persist_mode != old.persist_mode => cannot("change persist mode"),
        }
        if self.sealed {
            self.max_age = 0;
            self.discard = Discard::New;
            self.deny_delete = true;
            self.deny_purge = true;
            self.allow_rollup_hdrs = false;
        }
        Ok(())
    }

    /// Checks that the `consumers` of a stream are within its new limits.
    pub(crate) fn check_consumers<'a>(
        &self,
        consumers: impl Iterator<Item = &'a super::ConsumerConfig>,
    ) -> Result<(), ApiError> {
        let limits = &self.consumer_limits;
        let exceeding = consumers.filter(|it| !it.sourcing).filter(|consumer| {
            (1..consumer.inactive_threshold).contains(&limits.inactive_threshold)
                || (1..consumer.max_ack_pending).contains(&limits.max_ack_pending)
        });
        let names = Vec::from_iter(exceeding.map(|consumer| consumer.name.as_str())).join(", ");
        refuse!(!names.is_empty() => ApiError::stream_update(format!("change to limits violates consumers: {names}")));
        Ok(())
    }

    /// Checks that no stream with another name listens on one of the subjects.
    pub fn check_overlap<'a>(
        &self,
        streams: impl IntoIterator<Item = &'a StreamConfig>,
    ) -> Result<(), ApiError> {
        let others = streams.into_iter().filter(|other| other.name != self.name);
        let mut taken = others.flat_map(|other| &other.subjects);
        let count = self.subjects.len();
        // For a few subjects, one pass is cheaper than sorting.
        let has_overlap = if count <= 16 {
            taken.any(|taken| self.subjects.iter().any(|own| overlaps(own, taken)))
        } else {
            let mut all: Vec<&String> = taken.collect();
            all.splice(..0, &self.subjects);
            find_overlap(&all, &mut Comparisons::default(), |a, b| a.min(b) < count)?.is_some()
        };
        refuse!(has_overlap => ApiError::SUBJECT_OVERLAP);
        Ok(())
    }
}
