//! Splits a protocol line into its arguments.

/// Double-ended cursor over the whitespace-separated arguments of a protocol line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Words<'a> {
    line: &'a [u8],
    /// Offset in `line` just past the last argument consumed from the front.
    pub(super) start: usize,
    end: usize,
}

impl<'a> Words<'a> {
    pub(super) fn new(line: &'a [u8]) -> Self {
        let is_text = |&byte: &u8| !is_blank(byte) && byte != b'\r';
        Words {
            line,
            start: 0,
            end: line.iter().rposition(is_text).map_or(0, |last| last + 1),
        }
    }

    fn trim_end(&mut self) {
        while self.end > self.start && is_blank(self.line[self.end - 1]) {
            self.end -= 1;
        }
    }

    /// Returns the remaining arguments, with surrounding whitespace trimmed.
    pub(super) fn rest(&self) -> &'a [u8] {
        let rest = &self.line[self.start..self.end];
        let blanks = rest.iter().take_while(|&&b| is_blank(b)).count();
        &rest[blanks..]
    }

    /// Returns `true` if no arguments remain.
    pub(super) fn is_empty(&self) -> bool {
        self.rest().is_empty()
    }

    /// Consumes and returns the next argument.
    pub(super) fn next(&mut self) -> Option<&'a [u8]> {
        let rest = self.rest();
        if rest.is_empty() {
            return None;
        }
        let len = rest.iter().take_while(|&&b| !is_blank(b)).count();
        self.start = self.end - rest.len() + len;
        Some(&rest[..len])
    }

    /// Consumes and returns the name of the account. A pinned connection has none.
    pub(super) fn account(&mut self, is_pinned: bool) -> Option<&'a [u8]> {
        if is_pinned { Some(&[]) } else { self.next() }
    }

    /// Consumes and returns the last remaining argument.
    pub(super) fn next_back(&mut self) -> Option<&'a [u8]> {
        let rest = self.rest();
        if rest.is_empty() {
            return None;
        }
        let len = rest.iter().rev().take_while(|&&b| !is_blank(b)).count();
        self.end -= len;
        self.trim_end();
        Some(&rest[rest.len() - len..])
    }
}

/// Returns whether a byte separates arguments.
///
/// A CR within a line does not, because nats-server lets its clients publish to a subject with one.
pub(super) fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

/// Parses a decimal number, returning `None` if `text` is not one. Saturates at `usize::MAX`, which
/// exceeds every limit.
pub(super) fn number(text: &[u8]) -> Option<usize> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0usize, |n, b| {
        b.is_ascii_digit()
            .then(|| n.saturating_mul(10).saturating_add(usize::from(b - b'0')))
    })
}
