//! Writer for the text format of Prometheus, version 0.0.4.

use std::fmt::{Display, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::monitor::format;

/// Type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Counter,
    Gauge,
    Histogram,
    /// For a name of the exporter that does not follow the rules for its real type.
    Untyped,
}

/// Text of a scrape that is being written.
pub(super) struct Exposition {
    text: String,
    prefix: String,
    /// Label that every series has, with its value.
    server_label: String,
    /// Full name of the current metric.
    name: String,
    /// Comments for the current metric. They are written before its first series.
    header: String,
}

impl Exposition {
    /// Starts a scrape in which all names start with `prefix` and have the label `server_id`.
    pub(super) fn new(prefix: &str, server_id: &str) -> Self {
        let mut server_label = String::new();
        push_label(&mut server_label, "server_id", server_id);
        Exposition {
            text: String::with_capacity(32 * 1024),
            prefix: prefix.to_owned(),
            server_label,
            name: String::new(),
            header: String::new(),
        }
    }

    /// Changes the start of the names of the following metrics.
    pub(super) fn set_prefix(&mut self, prefix: &str) {
        prefix.clone_into(&mut self.prefix);
    }

    /// Starts a metric, whose series follow. The name of a counter gets the end `_total`. `help`
    /// has neither a line break nor a backslash.
    pub(super) fn metric(&mut self, name: &str, kind: Type, help: &str) -> &mut Self {
        let (end, kind) = match kind {
            Type::Counter => ("_total", "counter"),
            Type::Gauge => ("", "gauge"),
            Type::Histogram => ("", "histogram"),
            Type::Untyped => ("", "untyped"),
        };
        self.name = format!("{}_{name}{end}", self.prefix);
        self.header = format!("# HELP {0} {help}\n# TYPE {0} {kind}\n", self.name);
        self
    }

    /// Writes a series of the current metric. The values of `labels` may be any text.
    pub(super) fn series(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.part("", labels, value);
    }

    /// Writes a series of the current histogram. `end` is `_bucket`, `_sum` or `_count`.
    pub(super) fn part(&mut self, end: &str, labels: &[(&str, &str)], value: impl Display) {
        let text = &mut self.text;
        text.extend([&*self.header, &self.name, end, "{", &self.server_label]);
        self.header.clear();
        for (name, value) in labels {
            text.push(',');
            push_label(text, name, value);
        }
        let _ = writeln!(text, "}} {value}");
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.text.into_bytes()
    }
}

/// Appends `name="value"`. A long value is cut, and ends with a hash so that it stays unique.
fn push_label(text: &mut String, name: &str, value: &str) {
    text.extend([name, "=\""]);
    let shown = format::cut(value);
    for c in shown.chars() {
        match c {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            c => text.push(c),
        }
    }
    if shown != value {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        let _ = write!(text, "{:016x}", hasher.finish());
    }
    text.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(value: &str) -> String {
        let mut text = String::new();
        push_label(&mut text, "a", value);
        text
    }

    #[test]
    fn metric_without_series_is_left_out() {
        let mut out = Exposition::new("p", "s");
        out.metric("empty", Type::Gauge, "Nothing.");
        out.metric("msgs", Type::Counter, "Messages.")
            .series(&[("user", "u")], 1);
        out.series(&[], 2.5);
        let want = "# HELP p_msgs_total Messages.\n# TYPE p_msgs_total counter\n\
            p_msgs_total{server_id=\"s\",user=\"u\"} 1\np_msgs_total{server_id=\"s\"} 2.5\n";
        assert_eq!(out.text, want);
    }

    #[test]
    fn values_of_labels_are_escaped_and_cut() {
        assert_eq!(label("\"} 1\n\\é"), r#"a="\"} 1\n\\é""#);
        let long = |end| label(&format!("{}{end}", "€".repeat(10_000)));
        assert!(long(1).len() < 300 && long(1) != long(2) && long(1) == long(1));
    }
}
