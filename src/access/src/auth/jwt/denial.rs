//! The reason why a JWT admits nobody.

use std::fmt;

use gnatsd_core::auth::{Credentials, Secret};
use gnatsd_core::quote::Printable;

/// Most characters of a foreign text in a reason.
const QUOTE_CHARACTERS_MAX: usize = 256;

/// A check that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// Own words, numbers and valid public keys.
    check: String,
    /// Text from the JWT, which could repeat a secret.
    quote: Option<String>,
    is_fault: bool,
}

impl Denial {
    /// Returns the denial for a JWT that is malformed, untrusted or out of date.
    pub fn fault(check: impl Into<String>) -> Self {
        Denial {
            check: check.into(),
            quote: None,
            is_fault: true,
        }
    }

    /// Returns the denial for a client that the issuer does not want to admit.
    pub(in crate::auth) fn intended(check: impl Into<String>) -> Self {
        Denial {
            is_fault: false,
            ..Denial::fault(check)
        }
    }

    /// Adds a text from the JWT.
    pub(in crate::auth) fn quoting(self, text: &str) -> Self {
        Denial {
            quote: Some(text.to_owned()),
            ..self
        }
    }

    /// Names the JWT whose check has failed.
    pub fn within(self, name: &str) -> Self {
        Denial {
            check: format!("{name}: {}", self.check),
            ..self
        }
    }

    /// Returns whether the issuer has made a mistake, as opposed to a decision.
    pub fn is_fault(&self) -> bool {
        self.is_fault
    }

    /// Returns the reason for the log. A quote with a secret from `shown` is left out as a whole,
    /// because the words around a gap can reveal what was in it.
    pub fn text(&self, shown: &Credentials) -> String {
        let Some(quote) = &self.quote else {
            return self.check.clone();
        };
        let seed = shown.nkey.as_deref().filter(|it| it.starts_with('S'));
        let secrets = [&shown.password, &shown.token, &shown.signature, &shown.jwt];
        let mut secrets = secrets
            .into_iter()
            .flatten()
            .map(Secret::reveal)
            .chain(seed);
        // The service may have escaped the quotation marks in a secret.
        let plain = quote.replace('\\', "");
        if secrets.any(|secret| !secret.is_empty() && plain.contains(&secret.replace('\\', ""))) {
            return format!("{}: [REDACTED]", self.check);
        }
        format!("{}: {quote:.QUOTE_CHARACTERS_MAX$}", self.check)
    }
}

/// Shows the reason for a JWT that is not part of a login.
impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Printable(self.text(&Credentials::default()).as_bytes()).fmt(f)
    }
}

/// Returns a [fault](Denial::fault) unless a condition `holds`.
pub(super) fn demand(holds: bool, check: impl fmt::Display) -> Result<(), Denial> {
    holds
        .then_some(())
        .ok_or_else(|| Denial::fault(check.to_string()))
}
