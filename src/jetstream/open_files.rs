//! Bounded cache of open files. Its lock is never held during a call that can block.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What a file is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
    Sync,
}

/// Open files by their paths.
#[derive(Debug)]
pub(super) struct OpenFiles {
    state: Mutex<State>,
    len_max: usize,
}

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<String, Entry>,
    /// Number of uses so far.
    uses: u64,
    /// Number of renames and removals so far.
    changes: u64,
}

#[derive(Debug)]
struct Entry {
    file: Arc<File>,
    is_writable: bool,
    /// Whether the file has been written since its last sync. Such files are closed last, because
    /// the system can forget the write error of a file that nobody has open.
    is_dirty: bool,
    last_use: u64,
}

impl State {
    fn find(&mut self, path: &str, access: Access) -> Option<&Arc<File>> {
        let entry = self
            .files
            .get_mut(path)
            .filter(|it| it.is_writable || access != Access::Write)?;
        self.uses += 1;
        entry.last_use = self.uses;
        entry.is_dirty = access == Access::Write || entry.is_dirty && access == Access::Read;
        Some(&entry.file)
    }

    /// Removes and returns the eighth of the files that is needed least.
    fn evict(&mut self) -> Vec<(String, Entry)> {
        let rank = |entry: &Entry| (entry.is_dirty, entry.last_use);
        let mut ranks: Vec<_> = self.files.values().map(rank).collect();
        let last = *ranks.select_nth_unstable(self.files.len() / 8).1;
        self.files
            .extract_if(.., |_, entry| rank(entry) <= last)
            .collect()
    }
}

impl OpenFiles {
    pub(super) fn new(len_max: usize) -> Self {
        OpenFiles {
            state: Mutex::default(),
            len_max,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the file at `path`, and calls `open` if the cache does not have it.
    pub(super) fn get(
        &self,
        path: &str,
        access: Access,
        open: impl FnOnce() -> io::Result<File>,
    ) -> io::Result<Arc<File>> {
        let mut state = self.lock();
        if let Some(file) = state.find(path, access) {
            return Ok(Arc::clone(file));
        }
        let changes = state.changes;
        drop(state);
        let (file, is_writable) = (Arc::new(open()?), access == Access::Write);
        let mut state = self.lock();
        // After a change, the path may name another file.
        if state.changes == changes && state.find(path, access).is_none() {
            state.uses += 1;
            let entry = Entry {
                file: Arc::clone(&file),
                is_writable,
                is_dirty: is_writable,
                last_use: state.uses,
            };
            let evicted = (state.files.len() >= self.len_max).then(|| state.evict());
            let replaced = state.files.insert(path.to_owned(), entry);
            drop(state);
            drop((evicted, replaced));
        }
        Ok(file)
    }

    /// Calls `read`, which must not block, if the file is open. The caller never becomes the last
    /// owner of the file, because closing a removed one waits for the disk.
    pub(super) fn peek<T>(&self, path: &str, read: impl FnOnce(&File) -> T) -> Option<T> {
        self.lock().find(path, Access::Read).map(|file| read(file))
    }

    /// Closes the files that are needed least.
    pub(super) fn close_some(&self) {
        let mut state = self.lock();
        let evicted = (!state.files.is_empty()).then(|| state.evict());
        drop(state);
        drop(evicted);
    }

    /// Closes the file at `path`, or all below it. Call this after it was renamed or removed.
    pub(super) fn forget(&self, path: &str) {
        // `0` is the character after `/`.
        let below = format!("{path}/")..format!("{path}0");
        let mut state = self.lock();
        state.changes += 1;
        let mut closed: Vec<_> = state.files.extract_if(below, |_, _| true).collect();
        closed.extend(state.files.remove_entry(path));
        drop(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_cache_closes_old_files_and_keeps_unsynced_ones() {
        let files = OpenFiles::new(8);
        files
            .get("dirty", Access::Write, tempfile::tempfile)
            .unwrap();
        for number in 0..50 {
            files
                .get(&number.to_string(), Access::Read, tempfile::tempfile)
                .unwrap();
            assert!(files.lock().files.len() <= 8);
        }
        let open = ["dirty", "0", "49"].map(|path| files.peek(path, |_| ()).is_some());
        assert_eq!(open, [true, false, true]);
    }

    #[test]
    fn file_that_is_replaced_while_it_is_opened_is_not_kept() {
        let files = OpenFiles::new(8);
        let open = || tempfile::tempfile().inspect(|_| files.forget("a"));
        files.get("a", Access::Read, open).unwrap();
        assert_eq!(files.peek("a", |_| ()), None);
    }
}
