//! Reads and checks the JWT of an account.

use std::collections::BTreeMap;
use std::sync::Arc;

use gnatsd_core::accounts::{AccountLimits, AccountSpec, DestinationSpec, MappingSpec, Part};
use gnatsd_core::auth::{AccountTerms, AuthService, Label, Scope};
use gnatsd_core::permissions::Rules;
use gnatsd_core::stream_limits::{AccountLimits as StreamLimits, Quota};
use jiff::Timestamp;
use serde_json::Value;

use super::denial::{Denial, demand};
use super::fields::{Fields, as_object, as_objects, decode_key};
use super::flaws::Flaws;
use super::operator::Trust;
use super::sharing::{self, Export, Import};
use super::token::{Claims, expiry, revocations, unverified_claims};
use super::user;
use crate::auth::nkey::KeyKind;
use crate::auth::permissions::compile_beside;

/// What a text claims about an account. Nothing of it is verified.
#[derive(Debug)]
pub struct Outline {
    /// `sub`, if that is the public key of an account.
    pub key: Option<String>,
    /// Whether the type is `account`.
    pub is_account: bool,
    /// `iat`, or 0.
    pub issued_at: i64,
    /// `nbf`, or 0.
    pub starts: i64,
    /// `exp`, or `i64::MAX`.
    pub expires: i64,
}

impl Outline {
    /// Decodes as much of `jwt` as possible.
    pub fn of(jwt: &str) -> Self {
        let claims = unverified_claims(jwt);
        let fields = Fields::new(&claims);
        Outline {
            key: fields.key("sub", KeyKind::Account).ok().map(str::to_owned),
            is_account: fields.object("nats").and_then(|it| it.text("type")) == Ok("account"),
            issued_at: fields.number("iat").unwrap_or_default(),
            starts: fields.number("nbf").unwrap_or_default(),
            expires: expiry(fields).unwrap_or(i64::MAX),
        }
    }
}

/// The well-formed JWT of an account, which a trusted operator has signed. It may have expired.
#[derive(Debug)]
pub struct AccountJwt {
    /// The account with all its imports, whether or not their exporters allow them.
    spec: AccountSpec,
    terms: Arc<AccountTerms>,
    exports: Vec<Export>,
    imports: Vec<Import>,
    quota: Option<Quota>,
    flaws: Option<Denial>,
}

impl AccountJwt {
    /// Checks the JWT of an account.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn read(jwt: &str, trust: &Trust, now: Timestamp) -> Result<Self, Denial> {
        let claims = Claims::signed(jwt.as_bytes(), "account", KeyKind::Operator)?;
        let label = claims.label()?;
        let operator = trust.operator_of(&label.issuer)?;
        claims.check_start(now)?;
        let key = claims.fields().key("sub", KeyKind::Account)?;
        let nats = claims.fields().object("nats")?;
        let limits = nats.object("limits")?;
        let mut signers = signing_keys(nats, &label)?;
        if !operator.is_strict {
            signers.entry(key.to_owned()).or_default();
        }
        let service = auth_service(nats.object("authorization")?)?;
        let (defaults, flaw) = default_permissions(nats)?;
        let terms = Arc::new(AccountTerms {
            jwt: jwt.to_owned(),
            label,
            expires: expiry(claims.fields())?,
            signers,
            revocations: revocations(nats)?,
            allows_bearer: !limits.flag("disallow_bearer")?,
            auth_user_permissions: service
                .as_ref()
                .and_then(|it| compile_beside(defaults.clone(), Some(it), true)),
            default_permissions: compile_beside(defaults, service.as_ref(), false),
            service,
        });
        let mut exports = sharing::exports(nats)?;
        let mut imports = sharing::imports(nats, key)?;
        let quota = quota(limits)?;
        let mut spec = AccountSpec {
            name: key.into(),
            limits: AccountLimits {
                connections_max: limits.limit("conn")?,
                leaves_max: limits.limit("leaf")?,
                subscriptions_max: limits.limit("subs")?,
                payload_bytes_max: limits.limit("payload")?,
            },
            exports: exports.iter().map(|it| it.spec.clone()).collect(),
            imports: imports.iter().map(|it| it.spec.clone()).collect(),
            mappings: mappings(nats)?,
            uses_jetstream: quota.is_some(),
            terms: Some(Arc::clone(&terms)),
        };
        let flaws = Flaws::of(&spec)?;
        flaws.remove_from(&mut exports, Part::Export);
        flaws.remove_from(&mut spec.exports, Part::Export);
        flaws.remove_from(&mut imports, Part::Import);
        flaws.remove_from(&mut spec.imports, Part::Import);
        flaws.remove_from(&mut spec.mappings, Part::Mapping);
        Ok(AccountJwt {
            spec,
            terms,
            exports,
            imports,
            quota,
            flaws: flaws.summary().or(flaw),
        })
    }

    /// Returns a system account without a JWT. If it `is_open`, it admits the users of its own key,
    /// and otherwise none. Returns `None` if an operator demands signing keys.
    pub fn stand_in(key: &str, trust: &Trust, is_open: bool) -> Option<Self> {
        let terms = AccountTerms {
            expires: i64::MAX,
            signers: is_open
                .then(|| (key.to_owned(), None))
                .into_iter()
                .collect(),
            allows_bearer: true,
            ..AccountTerms::default()
        };
        trust
            .operators
            .iter()
            .all(|it| !it.is_strict)
            .then(|| AccountJwt {
                spec: AccountSpec::named(key),
                terms: Arc::new(terms),
                exports: Vec::new(),
                imports: Vec::new(),
                quota: None,
                flaws: None,
            })
    }

    /// Returns whether this is a [`stand_in`](Self::stand_in).
    pub fn is_stand_in(&self) -> bool {
        self.terms.jwt.is_empty()
    }

    /// Adds the exports that a system account has without naming them.
    pub fn add_system_exports(&mut self) {
        for export in sharing::system_exports(&self.exports) {
            self.spec.exports.push(export.spec.clone());
            self.exports.push(export);
        }
    }

    /// Returns why some entries of the JWT are left out, if any are.
    pub fn flaws(&self) -> Option<&Denial> {
        self.flaws.as_ref()
    }

    /// Returns the public key of the account, which is its name.
    pub fn key(&self) -> &Arc<str> {
        &self.spec.name
    }

    /// Returns what the account demands of its users.
    pub fn terms(&self) -> &Arc<AccountTerms> {
        &self.terms
    }

    /// Returns the limits of the account's streams, or `None` if it has no JetStream.
    pub fn quota(&self) -> Option<&Quota> {
        self.quota.as_ref()
    }

    /// Returns the Unix time in each revocation of a user or an activation.
    pub fn revocation_times(&self) -> impl Iterator<Item = i64> {
        let lists = self
            .exports
            .iter()
            .map(|it| &it.revocations)
            .chain([&self.terms.revocations]);
        lists.flat_map(|it| it.values().copied())
    }

    /// Returns the exporter of each import.
    pub fn exporters(&self) -> impl Iterator<Item = &Arc<str>> {
        self.spec.imports.iter().map(|import| &import.account)
    }

    /// Returns whether importers see no difference between two JWTs of an account.
    pub fn has_same_exports(&self, other: &AccountJwt) -> bool {
        self.exports == other.exports && self.terms.signers.keys().eq(other.terms.signers.keys())
    }

    /// Returns the next Unix time after `now` at which an activation token begins or ends.
    pub fn next_change(&self, now: i64) -> Option<i64> {
        let times = self.imports.iter().flat_map(Import::times);
        times.filter(|&time| time > now && time != i64::MAX).min()
    }

    /// Describes the account at the Unix time `now`. An import that its exporter does not allow is
    /// off, and the list has the reason. `find` returns the JWT of an exporter.
    pub fn spec<'a>(
        &self,
        find: impl Fn(&str) -> Option<&'a AccountJwt>,
        now: i64,
    ) -> (AccountSpec, Vec<Denial>) {
        let mut spec = self.spec.clone();
        let mut denials = Vec::new();
        let mut budget = sharing::COMPARED_BYTES_MAX;
        for (import, result) in self.imports.iter().zip(&mut spec.imports) {
            let checked = match find(&result.account) {
                Some(exporter) => import.check(
                    self.key(),
                    &exporter.exports,
                    &exporter.terms,
                    now,
                    &mut budget,
                ),
                None => Err(Denial::fault("the exporter has no valid JWT")),
            };
            result.is_off = checked.is_err();
            let name = format!("{} from {:.56}", result.kind, result.account);
            denials.extend(
                checked
                    .err()
                    .map(|it| it.within(&name).quoting(&result.subject)),
            );
        }
        (spec, denials)
    }
}

/// Returns the default permissions, and why a part of them cannot be used.
fn default_permissions(nats: Fields<'_>) -> Result<(Option<Rules>, Option<Denial>), Denial> {
    let mut flaw = None;
    let mut rules = user::rules(nats.object("default_permissions")?, None, &mut flaw)?;
    if let Some(Err(denial)) = rules.as_ref().map(user::check_size) {
        let nothing = rules.insert(Rules::default());
        nothing.publish.allow = Some(Vec::new());
        nothing.subscribe.allow = Some(Vec::new());
        flaw = Some(denial);
    }
    Ok((
        rules,
        flaw.map(|it| it.within("its default_permissions allow less")),
    ))
}

fn signing_keys(
    nats: Fields<'_>,
    account: &Label,
) -> Result<BTreeMap<String, Option<Arc<Scope>>>, Denial> {
    let mut signers = BTreeMap::new();
    let account = &(account.name.as_str().into(), account.tags.as_slice().into());
    // Go skips the entries of other types.
    for entry in nats
        .list("signing_keys")?
        .iter()
        .filter(|it| it.is_object() || it.is_string())
    {
        let (key, scope) = match as_object(entry) {
            Some(entry) => (entry.text("key")?, Some(Arc::new(scope(entry, account)?))),
            None => (entry.as_str().unwrap_or_default(), None),
        };
        decode_key("a signing key", KeyKind::Account, key)?;
        signers.insert(key.to_owned(), scope);
    }
    Ok(signers)
}

/// Reads a scope. All scopes share the name and the tags of their `account`.
fn scope(entry: Fields<'_>, account: &(Arc<str>, Arc<[String]>)) -> Result<Scope, Denial> {
    demand(
        entry.text("kind")? == "user_scope",
        "the kind of a signing key is not user_scope",
    )?;
    let template = Value::Object(entry.object("template")?.to_map()).to_string();
    // The users of a scope are closed when it changes, so it has only what it needs.
    let text = template.to_lowercase();
    let used = |function| Some(account).filter(|_| text.contains(function));
    Ok(Scope {
        template,
        account_name: used("account-name(")
            .map(|it| Arc::clone(&it.0))
            .unwrap_or_default(),
        account_tags: used("account-tag(")
            .map(|it| Arc::clone(&it.1))
            .unwrap_or_default(),
    })
}

fn auth_service(fields: Fields<'_>) -> Result<Option<AuthService>, Denial> {
    let service = AuthService {
        auth_users: fields.keys("auth_users", KeyKind::User)?,
        allowed_accounts: match fields.texts("allowed_accounts")?[..] {
            ["*"] => vec!["*".to_owned()],
            _ => fields.keys("allowed_accounts", KeyKind::Account)?,
        },
        xkey: match fields.text("xkey")? {
            "" => None,
            text => Some(decode_key("xkey", KeyKind::Curve, text)?),
        },
    };
    let is_on = !service.auth_users.is_empty();
    demand(
        is_on || service.allowed_accounts.is_empty(),
        "allowed_accounts needs auth_users",
    )?;
    Ok(is_on.then_some(service))
}

fn mappings(nats: Fields<'_>) -> Result<Vec<MappingSpec>, Denial> {
    let destination = |fields: Fields<'_>| {
        Ok(DestinationSpec {
            subject: fields.text("subject")?.to_owned(),
            weight: match fields.number("weight")? {
                0 => 100,
                weight => weight.try_into().unwrap_or(u8::MAX),
            },
            cluster: Some(fields.text("cluster")?.to_owned()).filter(|it| !it.is_empty()),
        })
    };
    let mut mappings = Vec::new();
    for (source, list) in nats.entries("mappings", as_objects)? {
        let destinations = list
            .into_iter()
            .map(destination)
            .collect::<Result<Vec<_>, Denial>>()?;
        let mut totals = BTreeMap::new();
        for destination in &destinations {
            let total = totals.entry(&destination.cluster).or_insert(0);
            *total += usize::from(destination.weight);
            demand(*total <= 100, "the total weight of a mapping is over 100")
                .map_err(|it| it.quoting(&source))?;
        }
        mappings.push(MappingSpec {
            source,
            destinations,
        });
    }
    Ok(mappings)
}

fn quota(limits: Fields<'_>) -> Result<Option<Quota>, Denial> {
    let has_storage = |it: &StreamLimits| it.max_memory != Some(0) || it.max_storage != Some(0);
    let mut tiers = BTreeMap::new();
    for (name, tier) in limits.entries("tiered_limits", as_object)? {
        demand(!name.is_empty(), "a tier has no name")?;
        tiers.insert(name, stream_limits(tier)?);
    }
    // Go's library drops the plain limits beside tiers.
    let plain = Some(stream_limits(limits)?).filter(|it| tiers.is_empty() && has_storage(it));
    let tiered = tiers
        .values()
        .any(has_storage)
        .then_some(Quota::Tiered(tiers));
    Ok(plain.map(Quota::Plain).or(tiered))
}

fn stream_limits(fields: Fields<'_>) -> Result<StreamLimits, Denial> {
    let size = |name| fields.number(name).map(|it| u64::try_from(it).ok());
    let positive = |name| size(name).map(|it| it.filter(|&max| max > 0));
    Ok(StreamLimits {
        max_memory: size("mem_storage")?,
        max_storage: size("disk_storage")?,
        max_streams: positive("streams")?,
        max_consumers: positive("consumer")?,
        max_ack_pending: positive("max_ack_pending")?,
        memory_max_stream_bytes: positive("mem_max_stream_bytes")?,
        storage_max_stream_bytes: positive("disk_max_stream_bytes")?,
        max_bytes_required: fields.flag("max_bytes_required")?,
    })
}
