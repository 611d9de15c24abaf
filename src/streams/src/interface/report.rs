//! State of the streams for monitoring.

use serde_json::Value;

use super::AccountLimits;

/// Selects the details of a [`Report`]. Totals always cover everything.
#[derive(Clone, Debug, Default)]
pub struct ReportRequest {
    /// Lists only this account.
    pub account: Option<String>,
    /// Lists only this stream.
    pub stream: Option<String>,
    /// Whether streams are listed.
    pub with_streams: bool,
    /// Whether the consumers of the listed streams are listed.
    pub with_consumers: bool,
    /// Most streams, and most consumers in all, that are listed.
    pub items_max: Option<usize>,
}

/// State of all streams.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Totals of all accounts.
    pub usage: Usage,
    /// Number of accounts with JetStream.
    pub account_count: usize,
    /// The selected accounts, ordered by name.
    pub accounts: Vec<AccountReport>,
    /// Whether messages for files are refused because the disk is full.
    pub is_disk_full: bool,
    /// Number of streams that cannot be opened, or that refuse changes after an error of the disk.
    pub failed_streams: u64,
    /// Messages that were found damaged or missing since the start.
    pub lost_messages: u64,
    /// Messages and requests that were refused since the start, because too many were waiting.
    pub refused_messages: u64,
}

/// What an account or the whole server uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes of the messages in memory.
    pub memory: u64,
    /// Bytes of the messages in files.
    pub storage: u64,
    /// Sum of `max_bytes` of the streams in memory.
    pub reserved_memory: u64,
    /// Sum of `max_bytes` of the streams in files.
    pub reserved_storage: u64,
    /// Number of streams.
    pub streams: u64,
    /// Number of consumers.
    pub consumers: u64,
    /// Number of stored messages.
    pub messages: u64,
    /// API requests since the start.
    pub api_requests: u64,
    /// API requests that got an error.
    pub api_errors: u64,
}

/// State of an account with JetStream.
#[derive(Clone, Debug)]
pub struct AccountReport {
    /// Name of the account.
    pub name: String,
    /// What the account uses.
    pub usage: Usage,
    /// What the account may use.
    pub limits: AccountLimits,
    /// The selected streams, ordered by name.
    pub streams: Vec<StreamReport>,
}

/// State of a stream.
#[derive(Clone, Debug)]
pub struct StreamReport {
    /// Name of the stream.
    pub name: String,
    /// The answer to `STREAM.INFO`, or `null` if the stream cannot be opened.
    pub info: Value,
    /// The answers to `CONSUMER.INFO`, ordered by name. It is `None` if they were not requested, or
    /// while the stream waits for the disk or works through a long scan.
    pub consumers: Option<Vec<Value>>,
    /// Why the stream cannot be opened, or refuses changes.
    pub failure: Option<String>,
}
