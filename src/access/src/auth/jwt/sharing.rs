//! The exports and imports in the JWT of an account, and the activation tokens that connect them.

use std::collections::HashSet;
use std::hash::Hash;
use std::time::Duration;

use gnatsd_core::accounts::{
    ExportSpec, ImportSpec, Kind, Latency, LocalSubject, ResponseType, Sampling, literal_prefix,
};
use gnatsd_core::auth::{AccountTerms, Label, Revocations};
use gnatsd_core::subject::{covers, has_wildcard, is_valid_subscription, overlaps};
use serde_json::json;

use super::denial::{Denial, demand};
use super::fields::{Fields, as_object};
use super::token::{Claims, expiry, is_revoked, revocations};
use crate::auth::nkey::KeyKind;

/// Most bytes of subjects that are compared for the lists of one account. The work grows with the
/// product of two lists, and other accounts wait for it.
pub(super) const COMPARED_BYTES_MAX: usize = 1 << 27;

/// An export, and who may import it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Export {
    /// The export as if it needed no token.
    pub(super) spec: ExportSpec,
    /// Length of the subject before its first wildcard.
    prefix_len: usize,
    needs_token: bool,
    pub(super) revocations: Revocations,
}

/// An import, which its exporter may not allow.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) spec: ImportSpec,
    activation: Option<Activation>,
}

/// A token that fits its import. Its issuer claims to sign for the exporter.
#[derive(Debug)]
struct Activation {
    label: Label,
    /// Unix times between which the token is valid.
    times: [i64; 2],
}

impl Import {
    pub(super) fn times(&self) -> impl Iterator<Item = i64> {
        self.activation.iter().flat_map(|it| it.times)
    }

    /// Checks that one of the `exports` of the account with these `terms` allows the import. The
    /// compared bytes are taken from `budget`.
    pub(super) fn check(
        &self,
        importer: &str,
        exports: &[Export],
        terms: &AccountTerms,
        now: i64,
        budget: &mut usize,
    ) -> Result<(), Denial> {
        let ImportSpec { kind, subject, .. } = &self.spec;
        let exhausted = || Denial::fault("there are too many similar imports and exports");
        *budget = budget
            .checked_sub(2 * exports.len())
            .ok_or_else(exhausted)?;
        let similar = Vec::from_iter(
            exports
                .iter()
                .filter(|it| subject.starts_with(&it.spec.subject[..it.prefix_len])),
        );
        let bytes = similar
            .iter()
            .map(|it| it.spec.subject.len() + subject.len())
            .sum();
        *budget = budget.checked_sub(bytes).ok_or_else(exhausted)?;
        let covering = similar
            .into_iter()
            .filter(|it| it.spec.kind == *kind && covers(&it.spec.subject, subject));
        let results = covering.map(|export| match export.spec.account_token_position {
            Some(at) => demand(
                subject.split('.').nth(at - 1) == Some(importer),
                "the subject names another account",
            ),
            None if export.needs_token => self.check_activation(importer, export, terms, now),
            None => Ok(()),
        });
        results.fold(Err(Denial::fault("no export includes it")), Result::or)
    }

    fn check_activation(
        &self,
        importer: &str,
        export: &Export,
        terms: &AccountTerms,
        now: i64,
    ) -> Result<(), Denial> {
        let Some(Activation {
            label,
            times: [start, end],
        }) = &self.activation
        else {
            return Err(Denial::fault("it needs an activation token"));
        };
        let issuer = &label.issuer;
        let is_listed = **issuer == *self.spec.account || terms.signers.contains_key(issuer);
        demand(
            is_listed,
            format_args!("iss {issuer} of its token is no key of the exporter"),
        )?;
        demand(*start <= now, "its token is not valid yet")?;
        demand(now < *end, "its token has expired")?;
        demand(
            !is_revoked(&export.revocations, importer, label),
            "its token is revoked",
        )
    }
}

/// Returns the entries of the list `name`, whose length the limit of the same name bounds.
fn limited_list<'a>(nats: Fields<'a>, name: &str) -> Result<Vec<Fields<'a>>, Denial> {
    let list = nats.objects(name)?;
    let max = nats.object("limits")?.limit(name)?.unwrap_or(usize::MAX);
    demand(
        list.len() <= max,
        format_args!("it has more than {max} {name}"),
    )?;
    Ok(list)
}

/// Reads the exports in the claims `nats` of an account.
pub(super) fn exports(nats: Fields<'_>) -> Result<Vec<Export>, Denial> {
    let list = limited_list(nats, "exports")?.into_iter().map(export);
    let exports = list
        .collect::<Result<Vec<_>, _>>()
        .map_err(|it| it.within("export"))?;
    let limits = nats.object("limits")?;
    let allows_wildcards = limits.flag("wildcards")? || limits.limit("exports")?.is_none();
    let has_wildcards = exports
        .iter()
        .any(|it| has_wildcard(it.spec.subject.as_bytes()));
    demand(
        allows_wildcards || !has_wildcards,
        "its limits forbid wildcards in exports",
    )?;
    check_apart(
        "export",
        exports
            .iter()
            .map(|it| (it.spec.kind, it.spec.subject.clone())),
    )?;
    Ok(exports)
}

/// Returns the built-in exports of a system account, except where its `own` ones decide. Each
/// account may import the requests about itself.
pub(super) fn system_exports(own: &[Export]) -> Vec<Export> {
    let built_in = ["CONNZ", "STATZ"].map(|request| {
        json!({
            "type": "service",
            "subject": format!("$SYS.REQ.ACCOUNT.*.{request}"),
            "response_type": "Stream",
            "account_token_position": 4,
        })
    });
    let is_new = |new: &Export| {
        own.iter().all(|it| {
            it.spec.kind != Kind::Service || !overlaps(&it.spec.subject, &new.spec.subject)
        })
    };
    built_in
        .iter()
        .filter_map(as_object)
        .flat_map(export)
        .filter(is_new)
        .collect()
}

/// Reads the imports in the claims `nats` of the account `importer`.
pub(super) fn imports(nats: Fields<'_>, importer: &str) -> Result<Vec<Import>, Denial> {
    let list = limited_list(nats, "imports")?
        .into_iter()
        .map(|it| import(it, importer));
    let imports = list
        .collect::<Result<Vec<_>, _>>()
        .map_err(|it| it.within("import"))?;
    let services = imports
        .iter()
        .map(|it| &it.spec)
        .zip(nats.objects("imports")?)
        .filter(|it| it.0.kind == Kind::Service);
    // With the older field `to`, Go's library compares the subjects of the exporter.
    let compared = |spec, fields: Fields<'_>| match fields.text("to") {
        Ok(to) if !to.is_empty() => to.to_owned(),
        _ => local_pattern(spec),
    };
    check_apart(
        "imported service",
        services.map(|(spec, fields)| (&spec.account, compared(spec, fields))),
    )?;
    Ok(imports)
}

/// Returns the local subject of an import with `*` in place of each reference such as `$1`.
fn local_pattern(import: &ImportSpec) -> String {
    let subject = import.local_subject();
    let is_reference = |token: &str| {
        token
            .strip_prefix('$')
            .is_some_and(|it| it.parse::<u32>().is_ok())
    };
    let tokens = subject
        .split('.')
        .map(|token| if is_reference(token) { "*" } else { token });
    Vec::from_iter(tokens).join(".")
}

/// Checks that no subject contains another one of its group, as Go's library does. Such
/// subjects do no harm here, so the check ends when it has been too much work.
fn check_apart<G: Eq + Hash>(
    what: &str,
    subjects: impl Iterator<Item = (G, String)>,
) -> Result<(), Denial> {
    let all = Vec::from_iter(subjects);
    let mut seen = HashSet::new();
    let bytes: usize = all.iter().map(|it| it.1.len()).sum();
    let mut work = 0;
    for entry @ (group, wide) in &all {
        let is_wide = has_wildcard(wide.as_bytes());
        work += usize::from(is_wide) * (bytes + all.len() * wide.len());
        let contains = |it: &(G, String)| it.0 == *group && it.1 != *wide && covers(wide, &it.1);
        if !seen.insert(entry)
            || is_wide && work <= COMPARED_BYTES_MAX / 16 && all.iter().any(contains)
        {
            return Err(Denial::fault(format!("an {what} contains another one")).quoting(wide));
        }
    }
    Ok(())
}

fn kind(fields: Fields<'_>, name: &str) -> Result<Kind, Denial> {
    match fields.text(name)? {
        "stream" => Ok(Kind::Stream),
        "service" => Ok(Kind::Service),
        _ => Err(Denial::fault(format!(
            "{name} is neither stream nor service"
        ))),
    }
}

fn export(fields: Fields<'_>) -> Result<Export, Denial> {
    let if_set = |name| match u64::try_from(fields.number(name)?) {
        Ok(number) => Ok(Some(number).filter(|&it| it > 0)),
        Err(_) => Err(Denial::fault(format!("{name} is negative"))),
    };
    let response = fields.text("response_type")?;
    let spec = ExportSpec {
        kind: kind(fields, "type")?,
        subject: fields.text("subject")?.to_owned(),
        accounts: Vec::new(),
        account_token_position: if_set("account_token_position")?.map(|it| it as usize),
        response: match response {
            "" | "Singleton" => ResponseType::Singleton,
            "Stream" => ResponseType::Streamed,
            "Chunked" => ResponseType::Chunked,
            _ => return Err(Denial::fault("response_type is unknown").quoting(response)),
        },
        threshold: if_set("response_threshold")?.map(Duration::from_nanos),
        latency: latency(fields.object("service_latency")?)?,
        allows_trace: fields.flag("allow_trace").unwrap_or(false),
    };
    let responds = !response.is_empty() || spec.threshold.is_some() || spec.latency.is_some();
    demand(
        spec.kind == Kind::Service || !responds,
        "a stream has no responses",
    )?;
    Ok(Export {
        prefix_len: literal_prefix(spec.subject.as_bytes()).len(),
        spec,
        needs_token: fields.flag("token_req")?,
        revocations: revocations(fields)?,
    })
}

fn latency(fields: Fields<'_>) -> Result<Option<Latency>, Denial> {
    let by_headers = fields
        .text("sampling")
        .is_ok_and(|it| it.eq_ignore_ascii_case("headers"));
    let sampling = match if by_headers {
        0
    } else {
        fields.number("sampling")?
    } {
        0 => Sampling::Headers,
        percent => Sampling::Percent(percent.try_into().unwrap_or(u8::MAX)),
    };
    let subject = fields.text("results")?.into();
    Ok(fields.is_present().then_some(Latency { sampling, subject }))
}

fn import(fields: Fields<'_>, importer: &str) -> Result<Import, Denial> {
    let kind = kind(fields, "type")?;
    let subject = fields.text("subject")?;
    let (subject, local) = match (fields.text("local_subject")?, fields.text("to")?, kind) {
        ("", "", _) => (subject, LocalSubject::Same),
        ("", to, Kind::Stream) => (subject, LocalSubject::Prefix(to.into())),
        ("", to, Kind::Service) => (to, LocalSubject::To(subject.into())),
        (local, "", _) => (subject, LocalSubject::To(local.into())),
        _ => return Err(Denial::fault("it has both local_subject and to")),
    };
    let spec = ImportSpec {
        kind,
        account: fields.text("account")?.into(),
        subject: subject.to_owned(),
        local,
        share: fields.flag("share")?,
        allows_trace: fields.flag("allow_trace").unwrap_or(false),
        is_off: false,
    };
    demand(
        kind == Kind::Service || !spec.share,
        "only a service has share",
    )?;
    let activation = match fields.text("token")? {
        "" => None,
        token => activation(token, &spec, importer).map_err(|it| it.within("token"))?,
    };
    Ok(Import { spec, activation })
}

/// Reads a token. Returns `None` for one that Go's library accepts, but that does not fit.
fn activation(
    token: &str,
    import: &ImportSpec,
    importer: &str,
) -> Result<Option<Activation>, Denial> {
    let signed = |kind| Claims::signed(token.as_bytes(), "activation", kind);
    if signed(KeyKind::Operator).is_ok() {
        return Ok(None);
    }
    let claims = signed(KeyKind::Account)?;
    let fields = claims.fields();
    let nats = fields.object("nats")?;
    let is_for_exporter = claims.issuer_account()? == &*import.account;
    demand(
        is_for_exporter || fields.text("iss")? == &*import.account,
        "it is not from the exporter",
    )?;
    demand(fields.text("sub")? == importer, "sub is not the importer")?;
    demand(
        kind(nats, "kind")? == import.kind,
        "kind is not the type of the import",
    )?;
    let subject = nats.text("subject")?;
    let includes = is_valid_subscription(subject.as_bytes()) && covers(subject, &import.subject);
    // An import with an invalid subject is left out anyway. For Go, `*` includes `>`.
    let is_usable = is_valid_subscription(import.subject.as_bytes());
    demand(
        includes || !is_usable || covers(subject, import.subject.replace('>', "*")),
        "subject does not include the import",
    )?;
    Ok((includes && is_for_exporter).then_some(Activation {
        label: claims.label()?,
        times: [fields.number("nbf")?, expiry(fields)?],
    }))
}
