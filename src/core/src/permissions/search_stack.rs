//! Stack for searches in a [`PatternTree`](super::pattern_tree::PatternTree).

/// Number of stack entries stored inline before spilling to the heap. Searches rarely need more.
const INLINE_LEN: usize = 4;

/// Stack of tree nodes left to visit, each paired with the unmatched remainder of the subject.
///
/// Used instead of recursion because the tree's depth depends on the configuration and could
/// overflow the call stack.
#[derive(Default)]
pub(super) struct SearchStack<'s> {
    inline: [SearchPosition<'s>; INLINE_LEN],
    /// Number of entries in `inline`. Entries spill to `heap` only once `inline` is full.
    len: usize,
    heap: Vec<SearchPosition<'s>>,
}

type SearchPosition<'s> = (u32, Option<&'s [u8]>);

impl<'s> SearchStack<'s> {
    #[inline]
    pub(super) fn push(&mut self, position: SearchPosition<'s>) {
        match self.inline.get_mut(self.len) {
            Some(slot) => {
                *slot = position;
                self.len += 1;
            }
            None => self.heap.push(position),
        }
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<SearchPosition<'s>> {
        if let Some(position) = self.heap.pop() {
            return Some(position);
        }
        self.len = self.len.checked_sub(1)?;
        Some(self.inline[self.len])
    }
}
