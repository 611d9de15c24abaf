//! Atomics and cells for the data that shards share. With `--cfg loom` they are those of loom.
//!
//! Loom runs the same rings, lanes and sleep protocol in every interleaving, with every value that
//! a relaxed load may return. See `models.rs`.

#[cfg(loom)]
pub(crate) use loom::cell::UnsafeCell;
#[cfg(loom)]
pub(crate) use loom::sync::Arc;
#[cfg(loom)]
pub(crate) use loom::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
#[cfg(not(loom))]
pub(crate) use std::sync::Arc;
#[cfg(not(loom))]
pub(crate) use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};

/// Wrapper around `std::cell::UnsafeCell` that mirrors loom's API.
///
/// The pointer is passed to a closure, so that loom can track how long it is used.
#[cfg(not(loom))]
#[derive(Debug)]
pub(crate) struct UnsafeCell<T>(std::cell::UnsafeCell<T>);

#[cfg(not(loom))]
impl<T> UnsafeCell<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(std::cell::UnsafeCell::new(value))
    }

    #[inline]
    pub(crate) fn with<R>(&self, f: impl FnOnce(*const T) -> R) -> R {
        f(self.0.get())
    }

    #[inline]
    pub(crate) fn with_mut<R>(&self, f: impl FnOnce(*mut T) -> R) -> R {
        f(self.0.get())
    }
}

/// Clears an atomic flag. Returns `false` if it was already clear.
///
/// This does not order other memory accesses. The callers use fences for that. It is not a `swap`,
/// because loom 0.7 lets a `swap` read an outdated value and then reports lost wake-ups that cannot
/// happen.
pub(crate) fn take_flag(flag: &AtomicBool) -> bool {
    flag.compare_exchange(true, false, Ordering::Relaxed, Ordering::Relaxed)
        .is_ok()
}

/// Pads a value to its own cache lines to prevent false sharing.
///
/// The alignment covers two lines, because processors fetch them in pairs.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Padded<T>(pub(crate) T);
