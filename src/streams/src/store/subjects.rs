//! Table of the subjects that have messages in a stream.
//!
//! A hash table finds one subject, and a [`NameOrder`] those that match a wildcard. A subject
//! enters the order only when a search has visited it in vain. Puts, the start and filters that
//! match all subjects therefore do not pay for the order.

use gnatsd_core::subject::matches;
use hashbrown::HashTable;

use crate::runtime::Runtime;
use crate::subjects::{Filter, NameOrder};

/// Number of searches that share the work of ordering all subjects, so that none takes very long.
pub(super) const ORDERING_SEARCHES: usize = 4;

/// Work of finding a place in the order, apart from that for the bytes of the name.
const ORDER_WORK: usize = 50;

/// Number of subjects whose places in the table stay in the CPU's cache between two loops.
const STEP: usize = 128;

/// Where a search with wildcards finds an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listed {
    /// The id is free.
    Nowhere,
    /// The id is in [`Subjects::unordered`]. It may be free.
    Unordered,
    /// The id is in [`Subjects::order`].
    Ordered,
}

/// Number of a subject in its table. It is used again after the subject's last message has gone.
pub(crate) type SubjectId = u32;

/// The messages of one subject.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Subject {
    /// Offset of the name in the upper 48 bits, and its length in the lower 16.
    name: u64,
    /// Number of messages. 0 marks a free place in the table.
    pub(crate) count: u64,
    /// Lower bound for the sequences of the subject's messages. The message with this sequence may
    /// be removed.
    pub(super) first: u64,
    /// Upper bound for the sequences of the subject's messages. The message with this sequence may
    /// be removed.
    pub(crate) last: u64,
}

impl Subject {
    fn name<'a>(&self, names: &'a [u8]) -> &'a [u8] {
        &names[(self.name >> 16) as usize..][..usize::from(self.name as u16)]
    }

    fn set_name(&mut self, name: &[u8], names: &mut Vec<u8>) {
        self.name = (names.len() as u64) << 16 | name.len() as u64;
        names.extend_from_slice(name);
    }
}

/// Hash table over one buffer with all names.
#[derive(Default)]
pub(crate) struct Subjects {
    /// Each id with the hash of its name, so that the table can grow without reading the names.
    table: HashTable<(SubjectId, u32)>,
    hasher: ahash::RandomState,
    subjects: Vec<Subject>,
    free: Vec<SubjectId>,
    names: Vec<u8>,
    unused_name_bytes: usize,
    order: NameOrder,
    /// Ids that each search with wildcards visits.
    unordered: Vec<SubjectId>,
    /// The state of each id that has existed at the last search with wildcards.
    listed: Vec<Listed>,
}

/// Widens a stored hash. The table uses the lowest and the highest bits.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

impl Subjects {
    /// Returns the number of subjects.
    pub(crate) fn count(&self) -> usize {
        self.table.len()
    }

    /// Returns a number above all ids.
    pub(super) fn id_end(&self) -> SubjectId {
        self.subjects.len() as SubjectId
    }

    pub(crate) fn get(&self, id: SubjectId) -> &Subject {
        &self.subjects[id as usize]
    }

    pub(super) fn get_mut(&mut self, id: SubjectId) -> &mut Subject {
        &mut self.subjects[id as usize]
    }

    pub(crate) fn name(&self, id: SubjectId) -> &[u8] {
        self.get(id).name(&self.names)
    }

    fn hash(&self, name: &[u8]) -> u32 {
        self.hasher.hash_one(name) as u32
    }

    #[inline(always)]
    fn find_hashed(&self, name: &[u8], hash: u32) -> Option<SubjectId> {
        self.table
            .find(widen(hash), |(id, other)| {
                *other == hash && self.name(*id) == name
            })
            .map(|(id, _)| *id)
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<SubjectId> {
        self.find_hashed(name, self.hash(name))
    }

    /// Works like [`find`](Self::find) for many subjects, and returns their ids in order.
    pub(super) fn find_all<'a>(
        &self,
        mut names: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> Vec<Option<SubjectId>> {
        let mut ids = Vec::with_capacity(names.len());
        let mut step = Vec::new();
        while self.find_step(&mut names, &mut step) {
            ids.extend(step.iter().map(|(.., id)| *id));
        }
        ids
    }

    /// Fills `step` with the next names, their hashes and their ids. Returns whether it has any.
    ///
    /// A search reads three places, each of which tells the next. In a short loop for each of them,
    /// the CPU waits for several cache misses at once.
    fn find_step<'a>(
        &self,
        names: &mut impl Iterator<Item = &'a [u8]>,
        step: &mut Vec<(&'a [u8], u32, Option<SubjectId>)>,
    ) -> bool {
        step.clear();
        step.extend(names.take(STEP).map(|name| (name, self.hash(name), None)));
        for (_, hash, id) in step.iter_mut() {
            *id = self
                .table
                .find(widen(*hash), |it| it.1 == *hash)
                .map(|it| it.0);
        }
        for id in step.iter().filter_map(|it| it.2) {
            std::hint::black_box(self.name(id).last().copied());
        }
        for (name, hash, id) in step.iter_mut() {
            if id.is_some_and(|id| self.name(id) != *name) {
                *id = self.find_hashed(name, *hash);
            }
        }
        !step.is_empty()
    }

    /// Returns the id of a subject, which is added if necessary. The caller must count a message.
    pub(super) fn intern(&mut self, name: &[u8]) -> SubjectId {
        self.intern_hashed(name, self.hash(name))
    }

    /// Works like [`intern`](Self::intern) for many subjects, and returns their ids in order.
    pub(super) async fn intern_all<'a>(
        &mut self,
        mut names: impl ExactSizeIterator<Item = &'a [u8]>,
        runtime: &Runtime,
    ) -> Vec<SubjectId> {
        let mut ids = Vec::with_capacity(names.len());
        let mut step = Vec::new();
        while self.find_step(&mut names, &mut step) {
            for (name, hash, id) in &step {
                ids.push(id.unwrap_or_else(|| self.intern_hashed(name, *hash)));
            }
            runtime.pace(10 * STEP).await;
        }
        ids
    }

    #[inline(always)]
    fn intern_hashed(&mut self, name: &[u8], hash: u32) -> SubjectId {
        if let Some(id) = self.find_hashed(name, hash) {
            return id;
        }
        let id = self.free.pop().unwrap_or_else(|| {
            self.subjects.push(Subject::default());
            self.id_end() - 1
        });
        self.subjects[id as usize].set_name(name, &mut self.names);
        self.table
            .insert_unique(widen(hash), (id, hash), |(_, hash)| widen(*hash));
        if self.listed.get(id as usize) == Some(&Listed::Nowhere) {
            self.list_unordered(id);
        }
        id
    }

    fn list_unordered(&mut self, id: SubjectId) {
        self.listed[id as usize] = Listed::Unordered;
        self.unordered.push(id);
    }

    /// Returns whether [`matching`](Self::matching) is a better start than a scan of so many
    /// messages.
    pub(super) async fn beats_scan(
        &self,
        filter: &Filter,
        messages: u64,
        runtime: &Runtime,
    ) -> bool {
        if let Some(literals) = filter.literals() {
            return literals.len() as u64 <= messages;
        } else if filter.is_everything() {
            return false;
        }
        // These count less, because their visit makes later searches faster.
        let unordered = self.unordered.len() + self.subjects.len() - self.listed.len();
        let mut visits = unordered / (2 * ORDERING_SEARCHES);
        let patterns = filter.patterns().iter();
        let mut groups = patterns.flat_map(|pattern| self.order.candidates(pattern));
        while visits as u64 <= messages {
            let Some(group) = groups.next() else {
                return true;
            };
            visits += group.len();
            runtime.pace(ORDER_WORK + filter.work()).await;
        }
        false
    }

    /// Returns the subjects that match a filter, each of them once.
    pub(super) async fn matching(&mut self, filter: &Filter, runtime: &Runtime) -> Vec<SubjectId> {
        if let Some(literals) = filter.literals() {
            runtime.pace(5 * literals.len()).await;
            return literals.iter().filter_map(|it| self.find(it)).collect();
        }
        let mut ids = Vec::new();
        if filter.is_everything() {
            for id in 0..self.id_end() {
                ids.extend((self.get(id).count > 0).then_some(id));
                runtime.pace(1).await;
            }
            return ids;
        }
        for (place, pattern) in filter.patterns().iter().enumerate() {
            let earlier = &filter.patterns()[..place];
            for id in self.order.candidates(pattern).flatten() {
                let name = self.name(*id);
                if matches(pattern, name) && !earlier.iter().any(|it| matches(it, name)) {
                    ids.push(*id);
                }
                // Neighbours in the order are far apart in memory.
                runtime.pace(10 + filter.work()).await;
            }
        }
        self.search_unordered(filter, &mut ids, runtime).await;
        ids
    }

    /// Adds the matching subjects outside of the order to `ids`, and moves others into the order.
    async fn search_unordered(
        &mut self,
        filter: &Filter,
        ids: &mut Vec<SubjectId>,
        runtime: &Runtime,
    ) {
        self.unordered
            .extend(self.listed.len() as SubjectId..self.id_end());
        self.listed.resize(self.subjects.len(), Listed::Unordered);
        let mut moves_left = self.count().div_ceil(ORDERING_SEARCHES);
        let name = |id: SubjectId| self.subjects[id as usize].name(&self.names);
        for id in std::mem::take(&mut self.unordered) {
            if self.subjects[id as usize].count == 0 {
                self.listed[id as usize] = Listed::Nowhere;
            } else if filter.matches(name(id)) {
                ids.push(id);
                self.unordered.push(id);
            } else if moves_left > 0 {
                moves_left -= 1;
                self.order.insert(id, name);
                self.listed[id as usize] = Listed::Ordered;
                runtime.charge(ORDER_WORK + name(id).len() / 4);
            } else {
                self.unordered.push(id);
            }
            runtime.pace(filter.work()).await;
        }
    }

    /// Panics unless a search with wildcards can find each subject exactly once.
    pub(super) fn check_invariants(&self) {
        let mut found = vec![Listed::Nowhere; self.listed.len()];
        let ordered = self.order.candidates(b">").flatten();
        let unordered = self.unordered.iter().map(|id| (*id, Listed::Unordered));
        for (id, listed) in ordered.map(|id| (*id, Listed::Ordered)).chain(unordered) {
            let before = std::mem::replace(&mut found[id as usize], listed);
            assert_eq!(before, Listed::Nowhere, "a subject is listed twice");
        }
        assert_eq!(found, self.listed, "lists of the subjects");
        for (listed, subject) in found.into_iter().zip(&self.subjects) {
            let is_ordered = listed == Listed::Ordered;
            assert!(listed == Listed::Unordered || is_ordered == (subject.count > 0));
        }
    }

    /// Forgets a subject whose count has become 0.
    pub(super) fn release(&mut self, id: SubjectId) {
        /// Size below which unused names and places are kept.
        const SLACK: usize = 4096;
        if let Ok(entry) = self
            .table
            .find_entry(widen(self.hash(self.name(id))), |(other, _)| *other == id)
        {
            entry.remove();
        }
        if let Some(listed @ Listed::Ordered) = self.listed.get_mut(id as usize) {
            *listed = Listed::Nowhere;
            let name = self.subjects[id as usize].name(&self.names);
            for other in self.order.remove(id, name) {
                self.list_unordered(other);
            }
        }
        self.unused_name_bytes += self.name(id).len();
        self.free.push(id);
        if self.table.is_empty() && self.subjects.len() > 16 * SLACK {
            *self = Self::default();
        } else if self.unused_name_bytes > self.names.len() / 2 + self.subjects.len() + SLACK {
            let old = std::mem::take(&mut self.names);
            for subject in self.subjects.iter_mut().filter(|subject| subject.count > 0) {
                subject.set_name(subject.name(&old), &mut self.names);
            }
            self.unused_name_bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(subjects: &mut Subjects, name: &str) -> SubjectId {
        let id = subjects.intern(name.as_bytes());
        subjects.get_mut(id).count += 1;
        id
    }

    #[test]
    fn names_and_ids_stay_while_other_subjects_come_and_go() {
        let mut subjects = Subjects::default();
        let first = add(&mut subjects, "first");
        let mut second = None;
        for number in 0..5000 {
            let id = add(&mut subjects, &format!("passing.{number}"));
            second.get_or_insert_with(|| add(&mut subjects, "second"));
            subjects.get_mut(id).count = 0;
            subjects.release(id);
        }
        assert_eq!(subjects.count(), 2);
        assert_eq!(subjects.id_end(), 3);
        assert!(subjects.names.len() < 10_000);
        assert_eq!(add(&mut subjects, "first"), first);
        assert_eq!(subjects.find(b"second"), second);
        assert_eq!(subjects.find(b"passing.4999"), None);
    }

    #[test]
    fn search_for_many_subjects_tells_equal_hashes_apart() {
        let mut subjects = Subjects::default();
        subjects.intern_hashed(b"like.present", subjects.hash(b"present"));
        subjects.intern_hashed(b"like.absent", subjects.hash(b"absent"));
        let id = subjects.intern(b"present");
        let names = [&b"present"[..], b"absent"].repeat(STEP);
        assert_eq!(
            subjects.find_all(names.into_iter()),
            [Some(id), None].repeat(STEP)
        );
    }
}
