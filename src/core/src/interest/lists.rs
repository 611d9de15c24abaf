//! Lists of subscriptions with the same subject.
//!
//! Nearly all lists have one member, for example those of inboxes. Such a list is only the id of
//! its member and uses no other memory. Longer lists are vectors in an arena. When a match set is
//! built, the processor can then load several records in parallel, which a linked list would
//! prevent. Adding and removing members takes constant time, because each record stores its index
//! in the list.
//!
//! A suspended search reads a long list through a [`ListCursor`], while the list may change.

use std::collections::BTreeMap;

use super::arena::Arena;
use super::subs::{SubId, Subs};

/// Handle to a list of subscriptions that share a subject. A single-element list is stored inline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SubList(SubId);

/// Bit that is set in a [`SubList`] with more than one member. The other bits are then the index of
/// a vector in [`SubLists`].
const LIST_BIT: u32 = 1 << 31;
/// Capacity at or below which a subscription list is never shrunk.
const CAPACITY_KEPT: usize = 16;

impl SubList {
    pub(super) const NONE: Self = Self(SubId(u32::MAX));

    pub(super) fn is_none(self) -> bool {
        self == Self::NONE
    }

    /// Returns a number that identifies the list until a subscription is added or removed.
    pub(super) fn bits(self) -> u32 {
        self.0.0
    }

    fn list(self) -> Option<u32> {
        (self.0.0 & LIST_BIT != 0 && !self.is_none()).then_some(self.0.0 & !LIST_BIT)
    }
}

/// Backing storage for per-subject subscription lists with two or more elements.
///
/// A vector that shrinks to one element stays here until its last cursor is closed.
#[derive(Debug, Default)]
pub(super) struct SubLists {
    vecs: Arena<Vec<SubId>>,
    /// Number of cursors for each vector that has some. Such a vector is not freed.
    cursors: BTreeMap<u32, u32>,
}

/// Position of a reader that visits a changing list from its end to its start.
///
/// Removals only move members towards the start. The reader therefore sees each member that stays
/// in the list, some of them twice. It may also see members that were added or removed later.
#[derive(Debug)]
pub(super) struct ListCursor {
    list: u32,
    /// Number of positions that have not been read.
    left: usize,
}

impl SubLists {
    /// Returns the subscriptions in a list, in no particular order.
    #[inline]
    pub(super) fn members<'a>(&'a self, entry: &'a SubList) -> &'a [SubId] {
        match entry.list() {
            Some(list) => &self.vecs[list],
            None if entry.is_none() => &[],
            None => std::slice::from_ref(&entry.0),
        }
    }

    /// Returns the first subscription in a non-empty list.
    #[inline]
    pub(super) fn first(&self, entry: SubList) -> SubId {
        entry.list().map_or(entry.0, |list| self.vecs[list][0])
    }

    /// Creates a cursor at the end of a list. Returns `None` if the list has fewer than two
    /// members. Pass the cursor to [`Self::close_cursor`] at the end.
    pub(super) fn open_cursor(&mut self, entry: SubList) -> Option<ListCursor> {
        let list = entry.list()?;
        *self.cursors.entry(list).or_default() += 1;
        let left = self.vecs[list].len();
        Some(ListCursor { list, left })
    }

    /// Returns up to `count` members and advances the cursor. The result is empty at the end.
    pub(super) fn read(&self, cursor: &mut ListCursor, count: usize) -> &[SubId] {
        let members = &self.vecs[cursor.list];
        let end = cursor.left.min(members.len());
        cursor.left = end.saturating_sub(count);
        &members[cursor.left..end]
    }

    /// Closes a cursor, and frees its vector if nothing else uses it.
    pub(super) fn close_cursor(&mut self, ListCursor { list, .. }: ListCursor) {
        match self.cursors.remove(&list) {
            Some(count @ 2..) => drop(self.cursors.insert(list, count - 1)),
            _ if self.vecs[list].len() == 1 => drop(self.vecs.remove(list, Vec::new())),
            _ => {}
        }
    }

    pub(super) fn push(&mut self, entry: &mut SubList, id: SubId, subs: &mut Subs) {
        let list = match entry.list() {
            Some(list) => list,
            None if entry.is_none() => {
                *entry = SubList(id);
                return;
            }
            None => {
                // Each list has at least two members, so there are fewer than 2^30 lists.
                let list = self.vecs.insert(vec![entry.0]);
                subs[entry.0].list_index = 0;
                *entry = SubList(SubId(list | LIST_BIT));
                list
            }
        };
        let vec = &mut self.vecs[list];
        subs[id].list_index = vec.len() as u32;
        vec.push(id);
    }

    /// Removes subscription `id` from a list of subscriptions with the same subject. `list_index`
    /// is its position in the list.
    pub(super) fn remove(
        &mut self,
        entry: &mut SubList,
        id: SubId,
        list_index: u32,
        subs: &mut Subs,
    ) {
        let Some(list) = entry.list() else {
            debug_assert_eq!(*entry, SubList(id), "removed from where it is not");
            *entry = SubList::NONE;
            return;
        };
        let vec = &mut self.vecs[list];
        let removed = vec.swap_remove(list_index as usize);
        debug_assert_eq!(removed, id, "a record has lost its place");
        if let Some(&moved) = vec.get(list_index as usize) {
            subs[moved].list_index = list_index;
        }
        if let [last] = vec[..] {
            *entry = SubList(last);
            if !self.cursors.contains_key(&list) {
                self.vecs.remove(list, Vec::new());
            }
        } else if vec.capacity() > CAPACITY_KEPT && vec.len() < vec.capacity() / 4 {
            vec.shrink_to(vec.len() * 2);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let slots: usize = self.vecs.iter().map(|(_, vec)| vec.capacity()).sum();
        self.vecs.bytes() + slots * size_of::<SubId>()
    }

    /// Returns the length of a subscription list, panicking if any element's stored position is
    /// wrong.
    pub(super) fn check_entry(&self, entry: SubList, trie_node: u32, subs: &Subs) -> usize {
        let members = self.members(&entry);
        for (list_index, &id) in members.iter().enumerate() {
            assert!(subs.is_live(id), "{id:?} is filed and not live");
            assert_eq!(subs[id].trie_node, trie_node, "{id:?} is filed elsewhere");
            assert!(
                members.len() == 1 || subs[id].list_index as usize == list_index,
                "place of {id:?}"
            );
        }
        assert!(
            entry.list().is_none() || members.len() > 1,
            "a list of {}",
            members.len()
        );
        members.len()
    }

    /// Panics if the storage is inconsistent or an unused vector has not been freed.
    pub(super) fn check_invariants(&self) {
        self.vecs.check_invariants();
        for (list, vec) in self.vecs.iter() {
            let is_used = vec.len() > 1 || self.cursors.contains_key(&list);
            assert!(is_used, "list {list} has {} members", vec.len());
        }
    }
}
