//! The exports and imports in the JWT of an account, and the activation tokens that connect them.

use std::collections::HashSet;
use std::hash::Hash;
use std::time::Duration;

use gnatsd_core::accounts::{
    ExportSpec, ImportSpec, Kind, Latency, LocalSubject, ResponseType, Sampling,
};
use gnatsd_core::auth::{AccountTerms, Label, Revocations};
use gnatsd_core::subject::{covers, has_wildcard, is_valid_subscription};

use super::denial::{Denial, demand};
use super::fields::Fields;
use super::token::{Claims, expiry, is_revoked, revocations};
use crate::auth::nkey::KeyKind;

/// An export, and who may import it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Export {
    /// The export as if it needed no token.
    pub(super) spec: ExportSpec,
    needs_token: bool,
    revocations: Revocations,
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

    /// Checks that one of the `exports` of the account with these `terms` allows the import.
    pub(super) fn check(
        &self,
        importer: &str,
        exports: &[Export],
        terms: &AccountTerms,
        now: i64,
    ) -> Result<(), Denial> {
        let ImportSpec { kind, subject, .. } = &self.spec;
        let covering = exports
            .iter()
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
        .filter(|it| it.kind == Kind::Service);
    check_apart(
        "imported service",
        services.map(|it| (&it.account, local_pattern(it))),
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

/// Checks that no subject contains another one of its group.
fn check_apart<G: Eq + Hash>(
    what: &str,
    subjects: impl Iterator<Item = (G, String)>,
) -> Result<(), Denial> {
    let all = Vec::from_iter(subjects);
    let mut seen = HashSet::new();
    for entry @ (group, wide) in &all {
        let contains = |it: &(G, String)| it.0 == *group && it.1 != *wide && covers(wide, &it.1);
        if !seen.insert(entry) || has_wildcard(wide.as_bytes()) && all.iter().any(contains) {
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
    };
    let responds = !response.is_empty() || spec.threshold.is_some() || spec.latency.is_some();
    demand(
        spec.kind == Kind::Service || !responds,
        "a stream has no responses",
    )?;
    Ok(Export {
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
        account: fields.key("account", KeyKind::Account)?.into(),
        subject: subject.to_owned(),
        local,
        share: fields.flag("share")?,
        is_off: false,
    };
    demand(
        kind == Kind::Service || !spec.share,
        "only a service has share",
    )?;
    let activation = match fields.text("token")? {
        "" => None,
        token => Some(activation(token, &spec, importer).map_err(|it| it.within("token"))?),
    };
    Ok(Import { spec, activation })
}

fn activation(token: &str, import: &ImportSpec, importer: &str) -> Result<Activation, Denial> {
    let claims = Claims::signed(token.as_bytes(), "activation", KeyKind::Account)?;
    let fields = claims.fields();
    let nats = fields.object("nats")?;
    demand(
        claims.issuer_account()? == &*import.account,
        "it is not from the exporter",
    )?;
    demand(fields.text("sub")? == importer, "sub is not the importer")?;
    demand(
        kind(nats, "kind")? == import.kind,
        "kind is not the type of the import",
    )?;
    let subject = nats.text("subject")?;
    let includes = is_valid_subscription(subject.as_bytes()) && covers(subject, &import.subject);
    // An import with an invalid subject is left out anyway.
    let is_usable = is_valid_subscription(import.subject.as_bytes());
    demand(
        includes || !is_usable,
        "subject does not include the import",
    )?;
    Ok(Activation {
        label: claims.label()?,
        times: [fields.number("nbf")?, expiry(fields)?],
    })
}
