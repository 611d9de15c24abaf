//! Operations that the parser returns. They borrow from the receive buffer.

/// Complete protocol operation from a client.
#[derive(Debug, PartialEq, Eq)]
pub enum Op<'a> {
    /// Message published by `PUB` or `HPUB`.
    Publish(Publish<'a>),
    /// Creates a subscription: `SUB <subject> [queue] <sid>`.
    Subscribe {
        /// Subject or wildcard pattern of the subscription. It has not been validated.
        subject: &'a [u8],
        /// Name of the queue group, if there is one.
        queue: Option<&'a [u8]>,
        /// Subscription ID, an arbitrary string chosen by the client.
        sid: &'a [u8],
    },
    /// Cancels a subscription: `UNSUB <sid> [max]`.
    Unsubscribe {
        /// ID of the subscription to cancel.
        sid: &'a [u8],
        /// Number of messages after which to unsubscribe, or 0 to unsubscribe immediately. An
        /// invalid number is treated as 0.
        max: u64,
    },
    /// `PING`, which the server answers with `PONG`.
    Ping,
    /// `PONG`, the response to a `PING` from the server.
    Pong,
    /// `CONNECT` with its unparsed JSON argument.
    Connect(&'a [u8]),
    /// `INFO` with its unparsed JSON argument, whose contents the server ignores.
    Info(&'a [u8]),
    /// `+OK`, which the server ignores.
    Okay,
    /// `-ERR` with the client's error message.
    Error(&'a [u8]),
}

/// Message published by a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Subject of the message. It has not been validated, and wildcards have no special meaning.
    pub subject: &'a [u8],
    /// Reply subject, which is never validated.
    pub reply: Option<&'a [u8]>,
    /// Size of the message headers. `None` for messages published by `PUB`.
    pub headers: Option<Headers<'a>>,
    /// The total size field (headers plus payload) as the publisher sent it. It has at most nine
    /// digits, so it keeps its leading zeros only if they are few.
    pub size_text: &'a [u8],
    /// Headers and payload of the message, without the final CR LF.
    pub body: &'a [u8],
    /// Raw bytes following the subject, `[reply ][hdr ]size␍␊body␍␊`, which can be copied verbatim
    /// to subscribers.
    ///
    /// `None` if the line contains tabs, extra spaces or a padded size, or does not end in CRLF.
    pub tail: Option<&'a [u8]>,
}

/// Size of the header block in an `HPUB` operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headers<'a> {
    /// The header size field, in the form of [`Publish::size_text`].
    pub size_text: &'a [u8],
    /// Size of the header block in bytes, at most the length of the body.
    pub len: usize,
}

impl Publish<'_> {
    /// Returns whether the subject or the reply subject contains a CR. Other servers would read it
    /// as a separator.
    #[inline]
    pub fn has_line_break(&self) -> bool {
        // A line with a CR inside is never canonical.
        self.tail.is_none()
            && (self.subject.contains(&b'\r') || self.reply.is_some_and(|r| r.contains(&b'\r')))
    }

    /// Returns whether the message must reach nobody, because it is only meant to be traced.
    #[inline]
    pub fn is_traced(&self) -> bool {
        (self.headers).is_some_and(|headers| super::trace::is_traced(self.body, headers.len))
    }

    /// Returns the headers, which may be empty.
    pub fn header_bytes(&self) -> &[u8] {
        &self.body[..self.headers.map_or(0, |it| it.len)]
    }

    /// Returns whether the message is delivered with headers. An `HPUB` with an empty header block
    /// counts as a plain message.
    pub fn has_headers(&self) -> bool {
        self.headers.is_some_and(|h| h.len > 0)
    }
}
