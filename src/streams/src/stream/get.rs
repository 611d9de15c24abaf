//! Reading single messages and batches without a consumer.

use std::io::Write;

use super::Stream;
use crate::api::{self, GetRequest, StoredMessage, Time};
use crate::format::{Entry, HEAD_BYTES, Record, SEQUENCE_MAX};
use crate::links::protocol::{self, Headers, Message};
use crate::store::Fault;
use crate::subjects::Filter;

/// Most bytes in the answer to a batched get. Its last status tells how many messages remain.
const BATCH_BYTES_MAX: usize = 32 << 20;

/// Most subjects in the answer to `multi_last`.
const SUBJECTS_MAX: usize = 1024;

/// Starts the headers of a stored message that is sent under another subject.
pub(super) fn describe<'a>(buffer: &'a mut Vec<u8>, record: &Record, stream: &str) -> Headers<'a> {
    Headers::copy(
        buffer,
        record.headers,
        &[
            "Nats-Stream:",
            "Nats-Subject:",
            "Nats-Sequence:",
            "Nats-Time-Stamp:",
        ],
    )
    .text("Stream", stream)
    .text("Subject", record.subject)
    .number("Sequence", record.sequence)
    .with("Time-Stamp", |out| {
        drop(write!(out, "{}", Time(record.time)))
    })
}

impl Stream {
    async fn start_of(&mut self, request: &GetRequest) -> Result<u64, Fault> {
        match request.start_time {
            Some(Time(time)) => self.store.sequence_at(time).await,
            None => Ok(request.seq.min(SEQUENCE_MAX)),
        }
    }

    /// Finds the one message that a request selects.
    async fn select(
        &mut self,
        request: &GetRequest,
        last_by_subject: &[u8],
    ) -> Result<Option<Entry>, Fault> {
        let entry = if last_by_subject.is_empty() {
            let from = self.start_of(request).await?;
            match request.next_by_subj.as_str() {
                "" => self.store.entry(from).await?,
                pattern => self.store.next(from, &Filter::new([pattern])).await?,
            }
        } else {
            self.store.last_by_subject(last_by_subject).await?
        };
        Ok(entry.inspect(|entry| self.store.note_get(entry)))
    }

    /// Answers `STREAM.MSG.GET`.
    pub(super) async fn get(
        &mut self,
        request: &GetRequest,
    ) -> Result<Option<StoredMessage>, Fault> {
        while let Some(entry) = self
            .select(request, request.last_by_subj.as_bytes())
            .await?
        {
            match self.store.read(&entry).await {
                Ok(Record {
                    sequence,
                    time,
                    subject,
                    headers,
                    payload,
                    ..
                }) => {
                    return Ok(Some(StoredMessage::new(
                        sequence,
                        time,
                        subject,
                        if request.no_hdr { &[] } else { headers },
                        payload,
                    )));
                }
                Err(fault) => self.lose(fault).await?,
            }
        }
        Ok(None)
    }

    /// Publishes a direct get again if it is for an origin that has appeared in the same account,
    /// and leaves further ones to that stream. Returns whether it has done so.
    pub(super) fn pass_to_origin(&mut self, message: Message) -> bool {
        let name = message.subject.split(|byte| *byte == b'.').nth(4);
        let is_for_origin = self.config.mirror.as_ref().is_some_and(|mirror| {
            mirror.external.is_none()
                && mirror.name != self.config.name
                && name == Some(mirror.name.as_bytes())
                && self.account.streams().contains_key(&mirror.name)
        });
        if is_for_origin {
            self.subscriptions
                .update(Some(&self.config), &mut self.gate);
            message.publish(self.gate.events());
        }
        is_for_origin
    }

    pub(super) async fn direct_get(&mut self, message: Message<'_>) -> Result<(), Fault> {
        self.await_room().await;
        let (reply, subject) = (
            message.reply,
            message.subject.splitn(6, |byte| *byte == b'.').nth(5),
        );
        let status = match GetRequest::parse_direct(message.payload, subject.is_some()) {
            _ if !protocol::nats_field(message.headers, "Required-Api-Level")
                .is_none_or(api::is_level_supported) =>
            {
                "412 Required Api Level"
            }
            Err(status) => status,
            Ok(request) if request.batch > 0 || !request.multi_last.is_empty() => {
                match Box::pin(self.get_batch(reply, &request)).await? {
                    Some(status) => status,
                    None => return Ok(()),
                }
            }
            Ok(request) => {
                while let Some(entry) = self
                    .select(&request, subject.unwrap_or(request.last_by_subj.as_bytes()))
                    .await?
                {
                    if self.send(reply, &entry, &request, None).await? {
                        return Ok(());
                    }
                }
                "404 Message Not Found"
            }
        };
        protocol::status(self.gate.events(), reply, status, &[]);
        Ok(())
    }

    /// Sends a message. In a batch, `place` has the number of following messages and the sequence
    /// of the previous one. Returns `false` if the message was damaged.
    async fn send(
        &mut self,
        reply: &[u8],
        entry: &Entry,
        request: &GetRequest,
        place: Option<(u64, u64)>,
    ) -> Result<bool, Fault> {
        self.runtime.pace(100 + entry.length as usize / 32).await;
        let record = match self.store.read(entry).await {
            Ok(record) => record,
            Err(fault) => return Box::pin(self.lose(fault)).await.map(|()| false),
        };
        let (pending, previous) = place.unzip();
        let headers = describe(&mut self.header_buffer, &record, &self.config.name)
            .number("Num-Pending", pending)
            .number("Last-Sequence", previous)
            .end();
        let out = if place.is_some() {
            self.gate.events()
        } else {
            self.gate.revealing(entry.sequence)
        };
        Message {
            subject: reply,
            reply: b"",
            headers: if request.no_hdr { &[] } else { headers },
            payload: record.payload,
        }
        .publish(out);
        Ok(true)
    }

    /// Sends a batch, or returns the status that takes its place.
    async fn get_batch(
        &mut self,
        reply: &[u8],
        request: &GetRequest,
    ) -> Result<Option<&'static str>, Fault> {
        let (mut from, filter) = (
            self.start_of(request).await?,
            Filter::new([&request.next_by_subj]),
        );
        let until = match request.up_to_time {
            Some(Time(time)) => self.store.sequence_at(time).await? - 1,
            None if request.up_to_seq > 0 => request.up_to_seq,
            None => self.store.last(),
        };
        let (is_multiple, mut chosen) = (!request.multi_last.is_empty(), Vec::new());
        if is_multiple {
            chosen = self
                .store
                .last_per_subject(&Filter::new(&request.multi_last), until)
                .await?;
            match chosen.len() {
                0 => return Ok(Some("404 No Results")),
                1..=SUBJECTS_MAX => chosen.retain(|sequence| *sequence >= from),
                _ => return Ok(Some("413 Too Many Results")),
            }
        }
        let mut pending = if is_multiple {
            chosen.len() as u64
        } else {
            self.store.count(from, &filter).await?
        };
        if pending == 0 && !is_multiple {
            return Ok(Some("404 Message Not Found"));
        }
        let or_endless = |limit: i64| if limit > 0 { limit as u64 } else { u64::MAX };
        let (mut previous, mut bytes, mut chosen) = (0, 0, chosen.into_iter());
        for _ in 0..pending.min(or_endless(request.batch)) {
            let Some(entry) = self
                .store
                .next(chosen.next().unwrap_or(from), &filter)
                .await?
            else {
                break;
            };
            (from, pending) = (entry.sequence + 1, pending - 1);
            if self
                .send(reply, &entry, request, Some((pending, previous)))
                .await?
            {
                previous = entry.sequence;
                bytes += u64::from(entry.length) - HEAD_BYTES as u64;
            }
            if bytes >= or_endless(request.max_bytes) || self.gate.held_bytes() >= BATCH_BYTES_MAX {
                break;
            }
        }
        let fields = [
            ("Num-Pending", pending),
            ("Last-Sequence", previous),
            ("UpTo-Sequence", until),
        ];
        protocol::status(
            self.gate.events(),
            reply,
            "204 EOB",
            &fields[..2 + usize::from(is_multiple)],
        );
        Ok(None)
    }
}
