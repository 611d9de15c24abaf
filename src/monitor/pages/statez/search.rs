//! Decides which connections the search of the start page finds.
//!
//! A connection is found by each text in its row, in the form in which `tables.js` shows it.

use gnatsd_core::client::CloseReason;
use gnatsd_core::engine::snapshot::ConnSnapshot;
use gnatsd_host::text::host_port;

use super::rows::{shown_type, user_label};
use crate::monitor::pages::metrics::NO_USER;

/// Text to search for.
pub(super) struct Search {
    /// The text in lower case, and the text that the page would show in this way.
    forms: [String; 2],
    /// Id of a connection, if the text is `12` or `#12`.
    cid: Option<u64>,
}

impl Search {
    pub(super) fn new(text: &str) -> Self {
        let is_blank = |name: &&str| !name.is_empty() && name.trim().is_empty();
        let quoted = text.strip_prefix('"').and_then(|t| t.strip_suffix('"'));
        let uncut = text.strip_suffix('…').filter(|start| !start.is_empty());
        let original = unescaped(quoted.filter(is_blank).or(uncut).unwrap_or(text));
        Search {
            forms: [text, &original].map(lowercase),
            cid: text.strip_prefix('#').unwrap_or(text).parse().ok(),
        }
    }

    /// Returns whether the text is the id `cid`.
    pub(super) fn is_for_id(&self, cid: u64) -> bool {
        self.cid == Some(cid)
    }

    /// Returns whether a connection is found. `account` is `None` if its row shows none.
    pub(super) fn matches(
        &self,
        conn: &ConnSnapshot,
        account: Option<&str>,
        is_slow: bool,
    ) -> bool {
        let label = user_label(conn);
        let user = match (account, label.as_deref().unwrap_or(&conn.user)) {
            (Some(account), "") => account.to_owned(),
            (Some(account), user) => format!("{account}/{user}"),
            (None, user) => user.to_owned(),
        };
        let keys = label.as_ref().and(conn.account.name()).map_or_else(
            || {
                account
                    .and(conn.account.name())
                    .unwrap_or_default()
                    .to_owned()
            },
            |key| format!("{key}/{}", conn.user),
        );
        let tls = conn.encryption.map_or("", |_| ", TLS");
        let texts = [
            if conn.name.is_empty() {
                "unnamed"
            } else {
                &conn.name
            },
            &user,
            &keys,
            if conn.user.is_empty() { NO_USER } else { "" },
            &host_port(&conn.ip.to_string(), conn.port),
            &format!("{}{tls}", shown_type(conn)),
            &format!("{} {}", conn.lang, conn.version),
            if is_slow { "slow" } else { "" },
            conn.stop.map_or("", |(_, reason)| match reason {
                CloseReason::ClientClosed => "Closed by the client",
                reason => reason.text(),
            }),
        ];
        self.is_for_id(conn.cid) || texts.into_iter().any(|text| self.is_in(text))
    }

    /// Returns whether `text` contains what is searched for, in any case.
    pub(super) fn is_in(&self, text: &str) -> bool {
        let text = lowercase(text);
        self.forms.iter().any(|form| text.contains(form))
    }
}

/// Converts each character to lower case, whatever its place in a word.
fn lowercase(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).collect()
}

/// Replaces escapes such as `\u001b`, which the page shows for invisible characters.
fn unescaped(text: &str) -> String {
    let mut parts = text.split("\\u");
    let mut original = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let code = part
            .get(..4)
            .and_then(|hex| u32::from_str_radix(hex, 16).ok());
        let character = code.and_then(char::from_u32);
        match character.filter(|c| c.is_control() || !c.is_ascii()) {
            Some(character) => original += &format!("{character}{}", &part[4..]),
            None => original += &format!("\\u{part}"),
        }
    }
    original
}

#[cfg(test)]
mod tests {
    use gnatsd_core::engine::snapshot::Encryption;
    use gnatsd_core::time::Time;

    use super::*;
    use crate::monitor::tests::conn;

    #[test]
    fn each_text_of_a_row_finds_it() {
        let full = ConnSnapshot {
            name: "Büro\x1b[1m \\u0041".into(),
            user: "ann".into(),
            ip: "::1".parse().unwrap(),
            encryption: Some(Encryption {
                suite: [0x13, 1],
                is_first: false,
            }),
            stop: Some((Time::ZERO, CloseReason::ClientClosed)),
            ..conn(72)
        };
        let blank = ConnSnapshot {
            name: "   ".into(),
            user: "bob".into(),
            ..conn(721)
        };
        let rows = [
            (full, Some("SHOP"), true),
            (blank, None, false),
            (conn(9), None, false),
        ];
        let found = |text: &str| -> Vec<u64> {
            let search = Search::new(text);
            let found = rows
                .iter()
                .filter(|row| search.matches(&row.0, row.1, row.2));
            found.map(|row| row.0.cid).collect()
        };
        for text in [
            "BÜRO",
            "ro\\u001b[1m",
            "\\u0041",
            "büro…",
            "shop/ANN",
            "[::1]:4000",
            "#72",
            "72",
            "nats, tls",
            "slow",
            "by the client",
        ] {
            assert_eq!(found(text), [72], "{text}");
        }
        assert_eq!(found("\"   \""), [721]);
        assert_eq!([found("unnamed"), found(NO_USER)], [[9], [9]]);
        assert_eq!(found("127.0.0.1:4000"), [721, 9]);
        for text in ["#7", "SHOP/bob", "…", "\"\"", "\\u", "\\u00é1", "\\ud800"] {
            assert_eq!(found(text).len(), usize::from(text == "\\u"), "{text}");
        }
    }
}
