//! Whether a copy trusts the floor of its durable consumer.
//!
//! A copy cannot tell whether it has been loaded from an older volume. It therefore suspects the
//! first floor that it hears. A later one beyond its position is the will of the consumer's owner.

/// How far the position of a copy agrees with its durable consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Agreement {
    /// The sequence after the last floor that the copy has accepted, or 0 without one.
    next: u64,
    /// Whether it has accepted a floor since it was loaded.
    is_current: bool,
    /// See [`look_back`](Self::look_back).
    look_back: u64,
}

impl Agreement {
    /// Returns the sequence from which a copy at `position` may have lost confirmed messages.
    ///
    /// An imported position can be too low, so one without a floor counts only if it `is_own`.
    pub(crate) fn first_suspect(self, position: u64, is_own: bool) -> Option<u64> {
        if self.look_back > 0 {
            return Some(position + 1);
        }
        let has_read = self.next > 0 || (is_own && position > 0);
        (has_read && !self.is_current).then(|| self.next.max(position + 1))
    }

    /// Returns how far below the floor the copy must look for a message that it has.
    pub(crate) fn look_back(self) -> u64 {
        self.look_back
    }

    /// Notes that the copy has found no such message with this `look_back`.
    pub(crate) fn look_back_beyond(&mut self, look_back: u64) {
        self.look_back = look_back.max(1).saturating_mul(16);
    }

    /// Notes that the copy accepts a floor. Returns whether the journal lacks it.
    pub(crate) fn accept(&mut self, floor: u64) -> bool {
        self.is_current = true;
        self.look_back = 0;
        std::mem::replace(&mut self.next, floor + 1) != floor + 1
    }

    pub(super) fn stored(self) -> Option<u64> {
        (self.next > 0).then_some(self.next)
    }

    pub(super) fn load(accepted: Option<u64>) -> Self {
        Self {
            next: accepted.unwrap_or(0),
            ..Self::default()
        }
    }
}
