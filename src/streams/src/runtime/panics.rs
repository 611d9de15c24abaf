//! Keeping a panic within the task that has caused it.

use std::any::Any;
use std::cell::{Cell, Ref, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::Poll;

use gnatsd_core::quote::Printable;

/// A panic that has been caught. It is displayed with its message.
pub(crate) struct Panic(Box<dyn Any + Send>);

impl Panic {
    /// Runs `work`, and returns its panic as an error.
    pub(crate) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Self> {
        catch_unwind(AssertUnwindSafe(work)).map_err(Self)
    }

    /// Lets the panic go on, which ends the process.
    pub(crate) fn resume(self) -> ! {
        resume_unwind(self.0)
    }
}

impl fmt::Display for Panic {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let literal = self.0.downcast_ref::<&str>().copied();
        let text = literal.or(self.0.downcast_ref::<String>().map(String::as_str));
        let text = Printable(text.unwrap_or("no message").as_bytes());
        write!(formatter, "a fault in the program has stopped it: {text}")
    }
}

/// Runs `work`, and returns its result or its panic.
#[inline]
pub(crate) fn catch_panic<T>(
    mut work: Pin<&mut impl Future<Output = T>>,
) -> impl Future<Output = Result<T, Panic>> {
    poll_fn(
        move |context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
            Ok(polled) => polled.map(Ok),
            Err(payload) => Poll::Ready(Err(Panic(payload))),
        },
    )
}

/// State that several tasks change. It can tell whether a panic has interrupted a change.
#[derive(Default)]
pub(crate) struct Guarded<T> {
    value: RefCell<T>,
    /// Number of changes that have begun and not ended.
    open_changes: Cell<u32>,
}

impl<T> Guarded<T> {
    /// Returns the state for reading. The borrow must end before a task waits.
    #[inline]
    pub(crate) fn get(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    #[inline]
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        self.open_changes.update(|count| count + 1);
        let result = change(&mut self.value.borrow_mut());
        self.open_changes.update(|count| count - 1);
        result
    }

    /// Returns whether every change has run to its end.
    pub(crate) fn is_intact(&self) -> bool {
        self.open_changes.get() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_panic_within_a_change_spoils_the_state() {
        let state = Guarded::<u8>::default();
        let is_caught = |work: &dyn Fn()| catch_unwind(AssertUnwindSafe(work)).is_err();
        state.change(|value| *value = 1);
        assert!(is_caught(&|| panic!("{}", state.get())));
        assert!(state.is_intact());
        assert!(is_caught(&|| state.change(|_| panic!())));
        state.change(|value| *value = 2);
        assert!(!state.is_intact());
    }
}
