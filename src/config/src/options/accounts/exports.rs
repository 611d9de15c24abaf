//! Options of the entries of `exports`.

use gnatsd_core::accounts::{
    DEFAULT_RESPONSE_THRESHOLD, ExportSpec, Kind, Latency, Part, ResponseType, Sampling,
};

use super::blocks::{NO_SUBJECT, percent, read_block, read_list, set_kind};
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Located, Value};
use crate::draft::accounts::AccountDraft;
use crate::error::Reason;
use crate::findings::Findings;
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, text};

/// Entry of `exports` while it is read.
#[derive(Default)]
pub(crate) struct ExportDraft {
    kind: Option<Kind>,
    spec: ExportSpec,
}

impl ExportDraft {
    fn set_subject(&mut self, kind: Kind, value: &Value) -> Result<(), Reason> {
        self.spec.subject = text(value)?.to_owned();
        set_kind(&mut self.kind, kind)
    }
}

/// Options of an entry of `exports`.
pub(crate) const EXPORT: &[Opt<ExportDraft>] = &[
    Opt {
        keys: &["stream"],
        about: "Subjects whose messages the importers receive.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|export, value| export.set_subject(Kind::Stream, value)),
        #[cfg(test)]
        tests: &[fails(
            "accounts { P { exports: [{stream: x..y}] } }",
            "1:26: Error adding stream export \"x..y\": invalid subject",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["service"],
        about: "Subjects to which the importers send requests.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|export, value| export.set_subject(Kind::Service, value)),
        #[cfg(test)]
        tests: &[fails(
            "accounts { P { exports: [{stream: x, service: y}] } }",
            "1:47: Detected service but already saw a stream",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["accounts"],
        about: "Names of the accounts that may import the subjects. Without a name, all accounts may.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(read_importers),
        #[cfg(test)]
        tests: &[
            fails(
                "accounts { P { exports: [{stream: x, accounts: [C]}] } }",
                "1:26: Error adding stream export \"x\": account \"C\" is not defined",
            ),
            warns(
                "accounts { P { exports: [{stream: x, accounts: []}] } }",
                "1:48: an empty list of accounts lets every account import",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["account_token_position"],
        about: "Position of a `*` in the subject, from 1, at which an import must have the name of its own \
                account.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|export, value| {
            let position = values::positive_or(values::int(value)?, 0)?;
            export.spec.account_token_position = (position > 0).then_some(position);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { P { exports: [{stream: \"x.*\", account_token_position: 1}] } }",
            "1:26: Error adding stream export \"x.*\": account_token_position 1 is not at a *",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["response_type", "response"],
        about: "`singleton` passes one response of a service. `stream` and `chunked` pass responses up to an \
                empty one.",
        default: "singleton",
        change: Change::Live,
        effect: Effect::Set(|export, value| {
            export.spec.response = response_type(text(value)?)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[
            reads(
                "accounts { P { exports: [{service: x, response: Chunk}] } }",
                |o| o.accounts.accounts[0].exports[0].response == ResponseType::Chunked,
            ),
            fails(
                "accounts { P { exports: [{stream: x, response: stream}] } }",
                "1:26: Detected response directive on non-service",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &[
            "response_threshold",
            "threshold",
            "response_max_time",
            "response_time",
        ],
        about: "Time for which a request waits for a response of the service.",
        default: "\"2m\"",
        is_duration: true,
        change: Change::Live,
        effect: Effect::Set(|export, value| {
            let time = values::seconds_or_duration(value, DEFAULT_RESPONSE_THRESHOLD)?;
            export.spec.threshold = (time != DEFAULT_RESPONSE_THRESHOLD).then_some(time);
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { P { exports: [{service: x, threshold: \"300ms\"}] } }",
            |o| {
                o.accounts.accounts[0].exports[0]
                    .threshold
                    .unwrap()
                    .as_millis()
                    == 300
            },
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["latency"],
        about: "Subject for reports about the response times of the service, or a block with `subject` and \
                `sampling`.",
        change: Change::Live,
        effect: Effect::Read(|export, entry, findings| {
            export.spec.latency = read_latency(&entry.value, findings);
        }),
        #[cfg(test)]
        tests: &[
            fails(
                "accounts { P { exports: [{service: x, latency: \"t.*\"}] } }",
                "1:26: Error adding service export \"x\": invalid latency subject \"t.*\"",
            ),
            fails(
                "accounts { P { exports: [{stream: x, latency: t}] } }",
                "1:26: Detected latency directive on non-service",
            ),
        ],
        ..Opt::NEW
    },
    Opt {
        keys: &["allow_trace"],
        about: "Whether the trace of a request to this service shows the importer its way in this account.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|export, value| {
            export.spec.allows_trace = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { P { exports: [{service: x, allow_trace: true}] } }",
            |o| o.accounts.accounts[0].exports[0].allows_trace,
        )],
        ..Opt::NEW
    },
];

/// Options in the `latency` block of an export.
pub(crate) const LATENCY: &[Opt<Latency>] = &[
    Opt {
        keys: &["subject"],
        about: "Subject of the reports in the exporting account.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|latency, value| {
            latency.subject = text(value)?.into();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { P { exports: [{service: x, latency: {sampling: 5}}] } }",
            "1:48: Latency subject required, but missing",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["sampling"],
        about: "Share of the requests to report in percent, or `headers` for those whose tracing headers ask \
                for it.",
        default: "100",
        change: Change::Live,
        effect: Effect::Set(|latency, value| {
            let wanted = "a number from 1 to 100, or a string such as \"50%\" or headers";
            latency.sampling = match value {
                Value::String(word) if word.eq_ignore_ascii_case("headers") => Sampling::Headers,
                _ => Sampling::Percent(percent(value, wanted)?),
            };
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { P { exports: [{service: x, latency: {subject: t, sampling: 5%}}] } }",
            |o| {
                let latency = o.accounts.accounts[0].exports[0].latency.as_ref();
                latency.unwrap().sampling == Sampling::Percent(5)
            },
        )],
        ..Opt::NEW
    },
];

/// Reads the list `exports` of an account.
pub(super) fn read(account: &mut AccountDraft, entry: &Entry, findings: &mut Findings) {
    let wanted = "a list of blocks such as {stream: \"news.>\"}";
    for (ExportDraft { kind, spec }, position) in read_list(EXPORT, &entry.value, wanted, findings)
    {
        let Some(kind) = kind else {
            findings.ignore(position, NO_SUBJECT);
            continue;
        };
        let directives = [
            ("response", spec.response != ResponseType::Singleton),
            ("response threshold", spec.threshold.is_some()),
            ("latency", spec.latency.is_some()),
        ];
        for (name, is_set) in directives {
            if is_set && kind == Kind::Stream {
                let text = format!("Detected {name} directive on non-service");
                findings.refuse(position, Reason::Account(text));
            }
        }
        let part = Part::Export(account.spec.exports.len());
        account.positions.push((part, position.clone()));
        account.spec.exports.push(ExportSpec { kind, ..spec });
    }
}

fn read_importers(export: &mut ExportDraft, entry: &Entry, findings: &mut Findings) {
    let (list, wanted) = (&entry.value, "a list of account names");
    let Some(items) = findings.take(&list.position, values::array(&list.value, wanted)) else {
        return;
    };
    if items.is_empty() {
        let text = "an empty list of accounts lets every account import";
        findings.warn(&list.position, text);
    }
    let name = |item: &Located| {
        let name = values::item_text(&item.value, wanted);
        findings.take(&item.position, name.map(Into::into))
    };
    export.spec.accounts = items.iter().filter_map(name).collect();
}

fn response_type(word: &str) -> Result<ResponseType, Reason> {
    match word.to_lowercase().as_str() {
        "singleton" | "single" => Ok(ResponseType::Singleton),
        "stream" => Ok(ResponseType::Streamed),
        "chunked" | "chunk" => Ok(ResponseType::Chunked),
        _ => Err(Reason::Account(format!(
            "Unknown response type: {word:?} is none of singleton, stream, chunked"
        ))),
    }
}

fn read_latency(found: &Located, findings: &mut Findings) -> Option<Latency> {
    let mut latency = Latency {
        sampling: Sampling::Percent(100),
        subject: "".into(),
    };
    match &found.value {
        Value::String(subject) => latency.subject = subject.as_str().into(),
        Value::Map(_) => read_block(LATENCY, found, &mut latency, findings).then_some(())?,
        other => {
            let error = values::wrong_type(other, "a string or a block");
            findings.refuse(&found.position, error);
            return None;
        }
    }
    if latency.subject.is_empty() {
        let text = "Latency subject required, but missing";
        findings.refuse(&found.position, Reason::Account(text.into()));
    }
    Some(latency)
}
