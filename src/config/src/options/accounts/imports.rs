//! Options of the entries of `imports`.

use gnatsd_core::accounts::{ImportSpec, Kind, LocalSubject, Part};

use super::blocks::{NO_SUBJECT, read_block, read_list, set_kind};
use crate::block::{Change, Effect, Opt};
use crate::conf::{Entry, Located};
use crate::draft::accounts::AccountDraft;
use crate::error::Reason;
use crate::findings::Findings;
#[cfg(test)]
use crate::test_support::{fails, reads, warns};
use crate::values::{self, text};

/// Entry of `imports` while it is read. An empty text is not set.
#[derive(Default)]
pub(crate) struct ImportDraft {
    kind: Option<Kind>,
    prefix: String,
    to: String,
    spec: ImportSpec,
}

impl ImportDraft {
    fn read_source(&mut self, kind: Kind, block: &Located, findings: &mut Findings) {
        if !read_block(SOURCE, block, &mut self.spec, findings) {
            return;
        }
        if self.spec.account.is_empty() || self.spec.subject.is_empty() {
            let text = "Expect an account name and a subject";
            findings.refuse(&block.position, Reason::Account(text.into()));
        }
        findings.take(&block.position, set_kind(&mut self.kind, kind));
    }
}

/// Options of an entry of `imports`.
pub(crate) const IMPORT: &[Opt<ImportDraft>] = &[
    Opt {
        keys: &["stream"],
        about: "Block with the `account` and the `subject` of the messages to receive.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|import, entry, findings| {
            import.read_source(Kind::Stream, &entry.value, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { imports: [{stream: {account: Z, subject: x}}] } }",
            "1:26: Error adding stream import \"x\": account \"Z\" is not defined",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["service"],
        about: "Block with the `account` and the `subject` to which requests go.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Read(|import, entry, findings| {
            import.read_source(Kind::Service, &entry.value, findings);
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { imports: [{service: {account: P, subject: x}}] }, P {} }",
            "1:26: Error adding service import \"x\": service import not authorized: \"P\" exports no \
             service that includes the subject",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["prefix"],
        about: "Tokens that precede the subjects of a stream in this account.",
        change: Change::Live,
        effect: Effect::Set(|import, value| {
            import.prefix = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[warns(
            "accounts { A { imports: [{service: {account: P, subject: x}, prefix: p}] }\n\
             P { exports: [{service: x}] } }",
            "1:26: prefix has no effect on a service; use to",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["to"],
        about: "Subject in this account. It uses each wildcard once, as `*` or as `$1`, `$2` and so on.",
        change: Change::Live,
        effect: Effect::Set(|import, value| {
            import.to = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { imports: [{stream: {account: A, subject: x}, prefix: p, to: y}] } }",
            "1:26: Stream import can not have a 'prefix' and a 'to' property",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["share"],
        about: "Whether a service learns the user, the name and the address of the client that sends a request.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|import, value| {
            import.spec.share = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { imports: [{service: {account: P, subject: x}, share: true}] }\n\
             P { exports: [{service: x}] } }",
            |o| o.accounts.accounts[0].imports[0].share,
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["allow_trace"],
        about: "Whether the trace of a message in this stream shows the exporter its way in this account.",
        default: "false",
        change: Change::Live,
        effect: Effect::Set(|import, value| {
            import.spec.allows_trace = values::bool(value)?;
            Ok(())
        }),
        #[cfg(test)]
        tests: &[reads(
            "accounts { A { imports: [{stream: {account: P, subject: x}, allow_trace: true}] }\n\
             P { exports: [{stream: x}] } }",
            |o| o.accounts.accounts[0].imports[0].allows_trace,
        )],
        ..Opt::NEW
    },
];

/// Options in the `stream` or `service` block of an import.
pub(crate) const SOURCE: &[Opt<ImportSpec>] = &[
    Opt {
        keys: &["account"],
        about: "Name of the exporting account.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|import, value| {
            import.account = text(value)?.into();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { imports: [{stream: {subject: x}}] } }",
            "1:35: Expect an account name and a subject",
        )],
        ..Opt::NEW
    },
    Opt {
        keys: &["subject"],
        about: "Subjects in the exporting account. One export must include all of them.",
        change: Change::Live,
        needs_value: true,
        effect: Effect::Set(|import, value| {
            import.subject = text(value)?.to_owned();
            Ok(())
        }),
        #[cfg(test)]
        tests: &[fails(
            "accounts { A { imports: [{stream: {account: A}}] } }",
            "1:35: Expect an account name and a subject",
        )],
        ..Opt::NEW
    },
];

/// Reads the list `imports` of an account.
pub(super) fn read(account: &mut AccountDraft, entry: &Entry, findings: &mut Findings) {
    let wanted = "a list of blocks such as {stream: {account: A, subject: x}}";
    for (import, position) in read_list(IMPORT, &entry.value, wanted, findings) {
        let Some(kind) = import.kind else {
            findings.ignore(position, NO_SUBJECT);
            continue;
        };
        let mut spec = ImportSpec {
            kind,
            ..import.spec
        };
        if !import.to.is_empty() {
            spec.local = LocalSubject::To(import.to);
        }
        match (kind, &spec.local) {
            _ if import.prefix.is_empty() => {}
            (Kind::Service, _) => {
                findings.ignore(position, "prefix has no effect on a service; use to");
            }
            (Kind::Stream, LocalSubject::Same) => spec.local = LocalSubject::Prefix(import.prefix),
            (Kind::Stream, _) => {
                let text = "Stream import can not have a 'prefix' and a 'to' property";
                findings.refuse(position, Reason::Account(text.into()));
            }
        }
        let part = Part::Import(account.spec.imports.len());
        account.positions.push((part, position.clone()));
        account.spec.imports.push(spec);
    }
}
