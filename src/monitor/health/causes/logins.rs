//! Causes in certificates, JWTs, the resolver and the auth service.

use gnatsd_logins::resolver::DISK_TIMEOUT;
use jiff::Timestamp;

use crate::monitor::format::cut;
use crate::monitor::health::facts::Facts;
use crate::monitor::health::kind::{A_WHILE, Found, Gravity, Kind};
use crate::monitor::health::texts::account_name;

/// Time before its expiry from which a certificate is a cause, in seconds.
const CERTIFICATE_TIME_S: i64 = 30 * 24 * 60 * 60;

pub(super) const RESOLVER_SILENT: Kind = Kind {
    name: "resolver_silent",
    gravity: Gravity::Critical,
    title: "the resolver does not answer",
    remedy: "Check the disk of its directory. After a restart, push the latest JWTs again.",
    alert: Some(("GnatsdResolverSilent", "1m")),
    find: |facts, found| {
        let busy = facts
            .resolver
            .busy_since
            .map(|since| facts.now.since(since));
        let text = "The resolver or its directory hangs, so new JWTs are not stored.";
        found.add_if(busy > Some(DISK_TIMEOUT) && !facts.is_stopping, text);
    },
    ..Kind::NEW
};

pub(super) const CERTIFICATE_EXPIRED: Kind = Kind {
    name: "certificate_expired",
    gravity: Gravity::Critical,
    title: "a certificate has expired",
    remedy: "Replace its files, and reload the configuration.",
    log_after: A_WHILE,
    alert: Some(("GnatsdCertificateExpired", "0m")),
    find: |facts, found| add_certificates(facts, |left| left <= 0, "has expired", found),
    ..Kind::NEW
};

pub(super) const CALLOUT_FAILING: Kind = Kind {
    name: "callout_failing",
    // Some services refuse a wrong password by silence, so a stranger can cause this.
    gravity: Gravity::Warning,
    title: "the auth service gives no valid answer",
    remedy: "The log has the reason. Start or repair the service. Its next answer ends this.",
    log_after: A_WHILE,
    alert: Some(("GnatsdCalloutFailing", "1m")),
    find: |facts, found| {
        let accounts = &facts.config.accounts;
        for account in facts
            .failing_callouts
            .iter()
            .filter_map(|&id| accounts.get(id))
        {
            if account.terms().is_none_or(|it| it.service.is_some()) {
                let (name, text) = (
                    account.name(),
                    "gives no valid answer, so logins are refused",
                );
                found.add(
                    name,
                    format!(
                        "The auth service of account '{}' {text}.",
                        account_name(facts, name)
                    ),
                );
            }
        }
    },
    ..Kind::NEW
};

pub(super) const RESOLVER_FAILING: Kind = Kind {
    name: "resolver_failing",
    title: "the resolver cannot take new JWTs",
    remedy: "Repair its directory or its account server, or preload the system account.",
    alert: Some(("GnatsdResolverFailing", "0m")),
    find: |facts, found| {
        if let Some(reason) = &facts.resolver.disk_error {
            found.add("directory", format!("The resolver {reason}."));
        }
        if let Some(reason) = &facts.resolver.fetch_error {
            found.add("account server", format!("The resolver {reason}."));
        }
        let text = "The system account has no valid JWT, so nobody can push here.";
        found.add_if(facts.resolver.lacks_system_account, text);
    },
    ..Kind::NEW
};

pub(super) const JWT_NOT_APPLIED: Kind = Kind {
    name: "jwt_not_applied",
    title: "older rights of an account may be in force",
    remedy: "Push a valid JWT of the account, or delete it again, while all members are up.",
    alert: Some(("GnatsdJwtNotApplied", "0m")),
    find: |facts, found| {
        for (key, reason) in &facts.resolver.unapplied {
            found.add(
                key,
                format!(
                    "Account {} is out of date, because {reason}.",
                    account_name(facts, key)
                ),
            );
        }
    },
    ..Kind::NEW
};

pub(super) const JWT_EXPIRING: Kind = Kind {
    name: "jwt_expiring",
    title: "a JWT has less than a week left",
    remedy: "Push a new JWT of the account, or restart with one of the operator. For a \
             remote, replace its credentials file, which its next connection uses.",
    log_after: A_WHILE,
    alert: Some(("GnatsdJwtExpiring", "5m")),
    find: expiring_jwts,
    ..Kind::NEW
};

pub(super) const CERTIFICATE_EXPIRING: Kind = Kind {
    name: "certificate_expiring",
    title: "a certificate has less than 30 days left",
    remedy: "Replace its files, and reload the configuration.",
    log_after: A_WHILE,
    alert: Some(("GnatsdCertificateExpiring", "5m")),
    find: |facts, found| {
        let is_near = |left| (1..=CERTIFICATE_TIME_S).contains(&left);
        add_certificates(facts, is_near, "expires", found);
    },
    ..Kind::NEW
};

/// Adds the certificates for whose remaining seconds `is_cause` holds.
fn add_certificates(facts: &Facts<'_>, is_cause: fn(i64) -> bool, what: &str, found: &mut Found) {
    for (listener, tls) in facts.config.certificates() {
        if is_cause(tls.not_after().saturating_sub(Timestamp::now().as_second())) {
            let at = tls.not_after_text();
            found.add(
                listener,
                format!("The {listener} certificate {what} at {at}."),
            );
        }
    }
}

fn expiring_jwts(facts: &Facts<'_>, found: &mut Found) {
    const WEEK_S: i64 = 7 * 24 * 3600;
    let trust = &facts.config.options.authorization.trust;
    let operators = trust
        .iter()
        .flat_map(|it| &it.operators)
        .map(|it| ("operator", &*it.key, it.expires));
    let accounts = facts
        .resolver
        .expiries
        .iter()
        .map(|(at, key)| ("account", &**key, *at));
    for (kind, key, expires) in operators.chain(accounts) {
        if expires <= Timestamp::now().as_second() + WEEK_S {
            let at = Timestamp::from_second(expires).unwrap_or_default();
            found.add(
                key,
                format!(
                    "The JWT of {kind} {} is valid until {at}.",
                    account_name(facts, key)
                ),
            );
        }
    }
    let now = Timestamp::now().as_second();
    for remote in &facts.shards.remotes {
        if let Some(expires) = remote.login_expires.filter(|it| *it <= now + WEEK_S) {
            let (at, urls) = (
                Timestamp::from_second(expires).unwrap_or_default(),
                remote.urls.join(","),
            );
            let verb = if expires <= now {
                "have expired"
            } else {
                "expire"
            };
            found.add(
                &format!("{}/{urls}", remote.account),
                format!(
                    "The credentials for the hub at {} {verb} at {at}.",
                    cut(&urls)
                ),
            );
        }
    }
}
