//! Reads the parts of a client hello that this module needs before or besides rustls.

const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;

/// Length of a TLS record header, in bytes.
const RECORD_HEADER_BYTES: usize = 5;

/// Partially parsed `ClientHello`, the first message of a TLS handshake.
pub(super) struct ClientHello<'a> {
    /// Highest TLS version offered by the client. Superseded by the `supported_versions` extension,
    /// if present.
    pub(super) version: u16,
    /// Raw bytes of the `ClientHello` received so far.
    message: &'a [u8],
    /// Index of the first extension in `message`.
    extensions_at: usize,
}

/// TLS extension in a `ClientHello` message.
pub(super) struct Extension<'a> {
    /// Offset of the extension's type field within the `ClientHello`.
    pub(super) at: usize,
    pub(super) kind: u16,
    pub(super) body: &'a [u8],
}

impl<'a> ClientHello<'a> {
    /// Parses a handshake message as a client hello. Returns `None` if the message has another type
    /// or ends before the extensions.
    pub(super) fn read(message: &'a [u8]) -> Option<Self> {
        let mut rest = Cursor(message);
        (rest.byte()? == CLIENT_HELLO).then_some(())?;
        rest.skip(3)?;
        let version = rest.number()?;
        rest.skip(32)?;
        let session = rest.byte()?;
        rest.skip(session.into())?;
        let suites = rest.number()?;
        rest.skip(suites.into())?;
        let compressions = rest.byte()?;
        rest.skip(compressions.into())?;
        // Clients older than TLS 1.2 may omit the extensions. Otherwise, their length comes first.
        let _ = rest.skip(2);
        Some(ClientHello {
            version,
            message,
            extensions_at: message.len() - rest.0.len(),
        })
    }

    /// Parses the client hello at the start of a TLS record. Returns `None` if the message has
    /// another type or ends before the extensions.
    pub(super) fn in_record(record: &'a [u8]) -> Option<Self> {
        (record.first() == Some(&HANDSHAKE)).then_some(())?;
        Self::read(record.get(RECORD_HEADER_BYTES..)?)
    }

    /// Iterates over the TLS extensions, stopping at the first truncated one.
    pub(super) fn extensions(&self) -> impl Iterator<Item = Extension<'a>> + use<'a> {
        let message = self.message;
        let mut rest = Cursor(&message[self.extensions_at..]);
        std::iter::from_fn(move || {
            let at = message.len() - rest.0.len();
            let kind = rest.number()?;
            let len = rest.number()?;
            let body = rest.take(len.into())?;
            Some(Extension { at, kind, body })
        })
    }
}

/// Cursor for parsing a TLS message. Its methods return `None` when the input runs out.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (front, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(front)
    }

    fn skip(&mut self, len: usize) -> Option<()> {
        self.take(len).map(|_| ())
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    pub(super) fn number(&mut self) -> Option<u16> {
        match *self.take(2)? {
            [high, low] => Some(u16::from_be_bytes([high, low])),
            _ => None,
        }
    }
}
