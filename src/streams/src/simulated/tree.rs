//! Directories of the simulated disk, with their synced and unsynced names.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use super::file::File;
use super::random::Random;

/// Number of a file or directory, independent of its name.
type Inode = u64;

/// Inode of the store directory.
const ROOT: Inode = 0;

/// Atomic change of a directory. The inode loses its name, and gets the new one if there is one.
#[derive(Clone)]
struct Naming(Inode, Option<String>);

impl Naming {
    fn apply(&self, names: &mut BTreeMap<String, Inode>) {
        names.retain(|_, inode| *inode != self.0);
        names.extend(self.1.clone().map(|name| (name, self.0)));
    }
}

#[derive(Clone, Default)]
struct Directory {
    names: BTreeMap<String, Inode>,
    durable_names: BTreeMap<String, Inode>,
    unsynced: Vec<Naming>,
}

impl Directory {
    /// Returns the inodes that have a name now or can have one after a power failure.
    fn inodes(&self) -> impl Iterator<Item = Inode> {
        let unsynced = self.unsynced.iter().map(|naming| naming.0);
        self.durable_names.values().copied().chain(unsynced)
    }
}

/// All files and directories.
#[derive(Clone)]
pub(super) struct Tree {
    files: BTreeMap<Inode, File>,
    directories: BTreeMap<Inode, Directory>,
    last_inode: Inode,
}

impl Default for Tree {
    fn default() -> Self {
        Self {
            files: BTreeMap::new(),
            directories: BTreeMap::from([(ROOT, Directory::default())]),
            last_inode: ROOT,
        }
    }
}

/// Splits a path into its directory and its name.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

impl Tree {
    /// Finds a file or directory. Panics for a path that could leave the store directory.
    fn inode(&self, path: &str) -> io::Result<Inode> {
        let mut inode = ROOT;
        for name in path.split_terminator('/') {
            assert!(!["", ".", ".."].contains(&name), "bad path {path:?}");
            if name.len() > 255 || name.contains('\0') {
                return Err(ErrorKind::InvalidFilename.into());
            }
            let directory = self.directories.get(&inode);
            let names = &directory.ok_or(ErrorKind::NotADirectory)?.names;
            inode = *names.get(name).ok_or(ErrorKind::NotFound)?;
        }
        Ok(inode)
    }

    fn directory(&mut self, path: &str) -> io::Result<&mut Directory> {
        let directory = self.directories.get_mut(&self.inode(path)?);
        Ok(directory.ok_or(ErrorKind::NotADirectory)?)
    }

    pub(super) fn file(&mut self, path: &str) -> io::Result<&mut File> {
        let file = self.files.get_mut(&self.inode(path)?);
        Ok(file.ok_or(ErrorKind::IsADirectory)?)
    }

    pub(super) fn list(&mut self, path: &str) -> io::Result<Vec<String>> {
        Ok(self.directory(path)?.names.keys().cloned().collect())
    }

    fn change(&mut self, directory: &str, naming: Naming) -> io::Result<()> {
        let directory = self.directory(directory)?;
        naming.apply(&mut directory.names);
        directory.unsynced.push(naming);
        Ok(())
    }

    /// Gives the path a new inode. Returns `None` if the path exists.
    fn add_name(&mut self, path: &str) -> io::Result<Option<Inode>> {
        match self.inode(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => return other.map(|_| None),
        }
        let (directory, name) = split(path);
        self.last_inode += 1;
        self.change(directory, Naming(self.last_inode, Some(name.to_owned())))?;
        Ok(Some(self.last_inode))
    }

    pub(super) fn create_directory(&mut self, path: &str) -> io::Result<()> {
        if let Some(inode) = self.add_name(path)? {
            self.directories.insert(inode, Directory::default());
        }
        self.directory(path).map(|_| ())
    }

    pub(super) fn create(&mut self, path: &str) -> io::Result<()> {
        if let Some(inode) = self.add_name(path)? {
            self.files.insert(inode, File::default());
        }
        self.file(path).map(|file| file.truncate(0))
    }

    /// Removes the name of a file or directory.
    pub(super) fn unlink(&mut self, path: &str) -> io::Result<()> {
        self.change(split(path).0, Naming(self.inode(path)?, None))
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let (directory, name) = split(to);
        assert_eq!(split(from).0, directory, "rename between directories");
        if self.list(to).is_ok_and(|names| !names.is_empty()) {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        self.change(directory, Naming(self.inode(from)?, Some(name.to_owned())))
    }

    pub(super) fn sync_directory(&mut self, path: &str) -> io::Result<()> {
        let directory = self.directory(path)?;
        let named: BTreeSet<Inode> = directory.names.values().copied().collect();
        let unnamed = directory.inodes().filter(|inode| !named.contains(inode));
        let mut unnamed: Vec<Inode> = unnamed.collect();
        for naming in directory.unsynced.drain(..) {
            naming.apply(&mut directory.durable_names);
        }
        while let Some(inode) = unnamed.pop() {
            self.files.remove(&inode);
            if let Some(removed) = self.directories.remove(&inode) {
                unnamed.extend(removed.inodes());
            }
        }
        Ok(())
    }

    /// Returns all files with their paths.
    pub(super) fn files(&self) -> Vec<(String, &File)> {
        let mut found = Vec::new();
        let mut directories = vec![(String::new(), ROOT)];
        while let Some((prefix, directory)) = directories.pop() {
            for (name, inode) in &self.directories[&directory].names {
                match self.files.get(inode) {
                    Some(file) => found.push((format!("{prefix}{name}"), file)),
                    None => directories.push((format!("{prefix}{name}/"), *inode)),
                }
            }
        }
        found
    }

    /// Keeps a part of the unsynced changes. Each file and directory picks one of the `percents`.
    pub(super) fn lose_power(&mut self, percents: &[u64], random: &mut Random) {
        for file in self.files.values_mut() {
            file.lose_power(random.pick(percents), random);
        }
        for directory in self.directories.values_mut() {
            let percent = random.pick(percents);
            for naming in directory.unsynced.drain(..) {
                if random.chance(percent) {
                    naming.apply(&mut directory.durable_names);
                }
            }
            directory.names = directory.durable_names.clone();
        }
    }
}
