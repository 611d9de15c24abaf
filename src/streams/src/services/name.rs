//! The name of a stream in the log.

use std::fmt;

use gnatsd_core::quote::Printable;

/// The names of a stream and of its account. It is displayed as the start of a log line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamName {
    account: String,
    stream: String,
}

impl StreamName {
    pub(crate) fn new(account: &str, stream: &str) -> Self {
        Self {
            account: account.to_owned(),
            stream: stream.to_owned(),
        }
    }

    pub(crate) fn account(&self) -> &str {
        &self.account
    }

    pub(crate) fn stream(&self) -> &str {
        &self.stream
    }
}

impl fmt::Display for StreamName {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let account = Printable(self.account.as_bytes());
        let stream = Printable(self.stream.as_bytes());
        write!(formatter, "Stream '{account} > {stream}'")
    }
}
