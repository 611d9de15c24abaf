//! Splits a protocol line into its arguments.

/// Arguments of a protocol line, separated by any number of blanks. They can be taken from both
/// ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Words<'a> {
    line: &'a [u8],
    /// Offset in `line` behind the last argument that was taken from the start.
    pub(super) start: usize,
    end: usize,
}

impl<'a> Words<'a> {
    pub(super) fn new(line: &'a [u8]) -> Self {
        let mut words = Words {
            line,
            start: 0,
            end: line.len(),
        };
        words.trim_end();
        words
    }

    fn trim_end(&mut self) {
        while self.end > self.start && is_blank(self.line[self.end - 1]) {
            self.end -= 1;
        }
    }

    /// Returns the arguments that were not taken yet, without blanks at the start and the end.
    pub(super) fn rest(&self) -> &'a [u8] {
        let rest = &self.line[self.start..self.end];
        let blanks = rest.iter().take_while(|&&b| is_blank(b)).count();
        &rest[blanks..]
    }

    /// Returns whether all arguments were taken.
    pub(super) fn is_empty(&self) -> bool {
        self.rest().is_empty()
    }

    /// Removes the first of the remaining arguments and returns it.
    pub(super) fn next(&mut self) -> Option<&'a [u8]> {
        let rest = self.rest();
        if rest.is_empty() {
            return None;
        }
        let len = rest.iter().take_while(|&&b| !is_blank(b)).count();
        self.start = self.end - rest.len() + len;
        Some(&rest[..len])
    }

    /// Takes the last argument.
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

/// Returns whether a byte separates arguments. A CR within a line is a separator, as in the Go
/// server.
pub(super) fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r')
}

/// Reads a decimal number. Returns `None` for any other text. Numbers that are too large become
/// `usize::MAX`, which exceeds every limit.
pub(super) fn number(text: &[u8]) -> Option<usize> {
    if text.is_empty() {
        return None;
    }
    text.iter().try_fold(0usize, |n, b| {
        b.is_ascii_digit()
            .then(|| n.saturating_mul(10).saturating_add(usize::from(b - b'0')))
    })
}
