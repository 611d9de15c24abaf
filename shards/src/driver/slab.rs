//! Table of the attached sockets, which assigns their tokens.
//!
//! Each slot has a generation, which changes when the slot is reused. It distinguishes
//! notifications for the current socket from those for an earlier one. An old notification could
//! only be mistaken for a new one after four billion reuses of its slot.

use crate::Token;

#[derive(Debug)]
struct Slot<T> {
    generation: u32,
    value: Option<T>,
}

/// Slab that stores values in reusable slots, addressed by token.
#[derive(Debug)]
pub(super) struct Slab<T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
}

impl<T> Slab<T> {
    pub(super) fn new() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
        }
    }

    /// Iterates mutably over all values, along with their tokens and slot generations.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Token, u32, &mut T)> {
        (0..)
            .zip(&mut self.slots)
            .filter_map(|(index, slot)| Some((Token(index), slot.generation, slot.value.as_mut()?)))
    }

    /// Allocates a slot and fills it by calling `make` with the slot's token and generation.
    ///
    /// # Errors
    /// Propagates any error from `make` and leaves the table unchanged.
    pub(super) fn try_insert<E>(
        &mut self,
        make: impl FnOnce(Token, u32) -> Result<T, E>,
    ) -> Result<Token, E> {
        let next = u32::try_from(self.slots.len()).expect("fewer sockets than u32::MAX");
        let index = self.free.last().copied().unwrap_or(next);
        let token = Token(index);
        let value = make(token, self.generation(token))?;
        if self.free.pop().is_some() {
            self.slots[token.index()].value = Some(value);
        } else {
            self.slots.push(Slot {
                generation: 0,
                value: Some(value),
            });
        }
        Ok(token)
    }

    /// Allocates a slot that stays empty until [`take_back`](Self::take_back).
    pub(super) fn lend(&mut self) -> Token {
        Token(self.free.pop().unwrap_or_else(|| {
            let (generation, value) = (0, None);
            self.slots.push(Slot { generation, value });
            u32::try_from(self.slots.len() - 1).expect("fewer tokens than u32::MAX")
        }))
    }

    /// Frees a slot of [`lend`](Self::lend).
    pub(super) fn take_back(&mut self, token: Token) {
        debug_assert!(self.get_mut(token).is_none(), "the token has a socket");
        self.free.push(token.0);
    }

    /// Removes and returns the value for `token`, invalidating its pending readiness events.
    pub(super) fn remove(&mut self, token: Token) -> Option<T> {
        let slot = self.slots.get_mut(token.index())?;
        let value = slot.value.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(token.0);
        Some(value)
    }

    /// Returns the generation of a slot, a number that changes with each reuse. Returns 0 for
    /// unknown slots.
    pub(super) fn generation(&self, token: Token) -> u32 {
        self.slots
            .get(token.index())
            .map_or(0, |slot| slot.generation)
    }

    pub(super) fn get_mut(&mut self, token: Token) -> Option<&mut T> {
        self.slots.get_mut(token.index())?.value.as_mut()
    }

    /// Returns a mutable reference to the value for `token`, or `None` if its slot is empty or has
    /// been reused since `generation`.
    pub(super) fn get_current(&mut self, token: Token, generation: u32) -> Option<&mut T> {
        let slot = self.slots.get_mut(token.index())?;
        if slot.generation != generation {
            return None;
        }
        slot.value.as_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(slab: &mut Slab<&'static str>, value: &'static str) -> (Token, u32) {
        let mut generation = None;
        let token = slab
            .try_insert(|_, current| {
                generation = Some(current);
                Ok::<_, ()>(value)
            })
            .unwrap();
        (token, generation.unwrap())
    }

    #[test]
    fn a_reused_slot_has_a_new_generation() {
        let mut slab = Slab::new();
        let (first, old) = insert(&mut slab, "a");
        let (second, _) = insert(&mut slab, "b");
        assert_eq!((first.index(), second.index()), (0, 1));
        assert_eq!(slab.remove(first), Some("a"));
        assert_eq!(slab.remove(first), None);

        let (again, new) = insert(&mut slab, "c");
        assert_eq!(again, first);
        assert_ne!(old, new);
        assert_eq!(slab.get_current(again, old), None);
        assert_eq!(slab.get_current(again, new), Some(&mut "c"));
        assert!(slab.get_mut(second).is_some());
    }

    #[test]
    fn a_failed_insert_takes_nothing() {
        let mut slab = Slab::new();
        let (first, _) = insert(&mut slab, "a");
        slab.remove(first);
        assert_eq!(slab.try_insert(|_, _| Err("no")), Err("no"));
        assert_eq!(insert(&mut slab, "b").0, first);
    }

    #[test]
    fn a_token_never_given_out_finds_nothing() {
        let mut slab = Slab::<()>::new();
        assert_eq!(slab.get_mut(Token(7)), None);
        assert_eq!(slab.remove(Token(7)), None);
        assert_eq!(slab.generation(Token(7)), 0);
    }
}
