//! Values that are replaced as a whole while other threads read them.

use std::sync::{Arc, PoisonError, RwLock};

/// Shared value that can be replaced atomically while other threads read it.
///
/// Each reader gets an immutable snapshot, so it never sees a partial update.
#[derive(Debug, Default)]
pub struct Published<T>(RwLock<Arc<T>>);

impl<T> Published<T> {
    /// Creates a `Published` with the given initial value.
    pub fn new(value: T) -> Self {
        Published(RwLock::new(Arc::new(value)))
    }

    /// Returns a snapshot of the current value.
    pub fn read(&self) -> Arc<T> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Atomically replaces the value. Existing snapshots are unaffected.
    pub fn replace(&self, value: T) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_keep_their_version() {
        let published = Published::new(1);
        let before = published.read();
        published.replace(2);
        assert_eq!((*before, *published.read()), (1, 2));
    }
}
