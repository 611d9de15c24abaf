//! Table of the subjects that have messages in a stream.

use hashbrown::HashTable;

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

    /// Returns the id of a subject, which is added if necessary. The caller must count a message.
    pub(super) fn intern(&mut self, name: &[u8]) -> SubjectId {
        let hash = self.hash(name);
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
        id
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
}
