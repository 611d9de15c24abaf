//! Digests of all that the streams send, write and log. A change that keeps them keeps the
//! behaviour.
//!
//! If `GNATSD_DIGESTS` names a file, that gets a line for each history and for each test.

use std::cell::RefCell;
use std::fmt::{Arguments, Display};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::Write;
use std::sync::{LazyLock, Mutex};

static FILE: LazyLock<Option<Mutex<File>>> = LazyLock::new(|| {
    let path = std::env::var_os("GNATSD_DIGESTS")?;
    if log::set_logger(&Logger).is_ok() {
        log::set_max_level(log::LevelFilter::Info);
    }
    let file = File::options().append(true).create(true).open(path);
    Some(Mutex::new(file.expect("a file for the digests")))
});

thread_local! {
    static DIGEST: RefCell<Digest> = RefCell::new(Digest {
        test: std::thread::current().name().unwrap_or_default().to_owned(),
        hasher: None,
    });
}

/// The digest of one thread since its last line.
struct Digest {
    test: String,
    hasher: Option<DefaultHasher>,
}

impl Digest {
    fn end(&mut self, name: impl Display) {
        if let (Some(hasher), Some(file)) = (self.hasher.take(), &*FILE) {
            let mut file = file.lock().expect("no writer panics");
            writeln!(file, "{name} {:016x}", hasher.finish()).expect("room for the digests");
        }
    }
}

impl Drop for Digest {
    fn drop(&mut self) {
        let test = std::mem::take(&mut self.test);
        self.end(test);
    }
}

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata) -> bool {
        true
    }

    fn log(&self, record: &log::Record) {
        add(*record.args());
    }

    fn flush(&self) {}
}

/// Adds an event to the digest of this thread.
pub(crate) fn add(event: Arguments) {
    if FILE.is_some() {
        let text = event.to_string();
        DIGEST.with_borrow_mut(|it| it.hasher.get_or_insert_default().write(text.as_bytes()));
    }
}

/// Writes the digest of a history that has run on this thread.
pub(crate) fn end(name: Arguments) {
    DIGEST.with_borrow_mut(|it| it.end(name));
}
