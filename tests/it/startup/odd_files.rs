//! Files of unusual types in place of each file that the server reads or writes.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::time::Duration;

use gnatsd_support::{Authority, Builder, Driver, FailedStart, Server, TIMEOUT, process};
use rustix::fs::{CWD, Mode, mkfifoat};
use tempfile::TempDir;

/// Timeout for startup to succeed or fail. On an idle machine, the server gives up within 1 s.
const LIMIT: Duration = TIMEOUT;

/// Maximum memory that the server may use during startup, in bytes.
const MEMORY_MAX: u64 = 100 << 20;

/// Kind of unusual file system entry that the server is given in place of a regular file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Named pipe that no other program opens.
    Pipe,
    Directory,
    Socket,
    /// Device that never reaches EOF (`/dev/zero`).
    Device,
    /// Symbolic link to a regular file.
    Link,
    /// File without any permissions.
    Unreadable,
    Missing,
    /// A 1 GiB file.
    Large,
}

const KINDS: [Kind; 8] = [
    Kind::Pipe,
    Kind::Directory,
    Kind::Socket,
    Kind::Device,
    Kind::Link,
    Kind::Unreadable,
    Kind::Missing,
    Kind::Large,
];

/// What the server uses a file for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    Configuration,
    Include,
    Certificate,
    Key,
    Authority,
    Log,
    ProcessId,
    Ports,
}

const USES: [Use; 8] = [
    Use::Configuration,
    Use::Include,
    Use::Certificate,
    Use::Key,
    Use::Authority,
    Use::Log,
    Use::ProcessId,
    Use::Ports,
];

/// Creates a file of the given kind and returns its path. `good` is a regular file to copy or link
/// to.
fn create(kind: Kind, folder: &TempDir, good: &str) -> String {
    let path = folder.path().join("odd");
    match kind {
        Kind::Pipe => mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR).unwrap(),
        Kind::Directory => fs::create_dir(&path).unwrap(),
        // The socket stays when the listener is closed.
        Kind::Socket => drop(UnixListener::bind(&path).unwrap()),
        Kind::Device => return "/dev/zero".into(),
        Kind::Link => symlink(good, &path).unwrap(),
        Kind::Unreadable => {
            fs::copy(good, &path).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o000)).unwrap();
        }
        Kind::Missing => {}
        Kind::Large => File::create(&path).unwrap().set_len(1 << 30).unwrap(),
    }
    path.to_str().expect("a path in UTF-8").to_owned()
}

/// Returns whether the server should start when given this kind of file for the purpose `used`.
fn starts(kind: Kind, used: Use) -> bool {
    // The permissions of files do not apply to root.
    let is_readable = kind == Kind::Unreadable && rustix::process::geteuid().is_root();
    match used {
        // The server also runs without this file.
        Use::Ports => true,
        // The log waits for a program that reads the pipe.
        Use::Log if kind == Kind::Pipe => true,
        // Only a process id is replaced.
        Use::ProcessId if kind == Kind::Large => false,
        Use::Log | Use::ProcessId => {
            is_readable
                || matches!(
                    kind,
                    Kind::Device | Kind::Link | Kind::Missing | Kind::Large
                )
        }
        _ => is_readable || kind == Kind::Link,
    }
}

/// Configures a server to use `path` for the purpose `used`. All other files are in the server's
/// own directory.
fn with_file(server: Builder, used: Use, path: &str) -> Builder {
    let tls = |name: &str| {
        let file = |key: &str, good: &str| match key == name {
            true => path.to_owned(),
            false => format!("@DIR@/{good}"),
        };
        format!(
            "tls {{ cert_file: \"{}\", key_file: \"{}\", ca_file: \"{}\", verify: true }}",
            file("cert", "good-cert.pem"),
            file("key", "good-key.pem"),
            file("ca", "ca.pem")
        )
    };
    match used {
        Use::Configuration => server.args(&["-c", path]),
        Use::Include => server.conf(&format!("include \"{path}\"")),
        Use::Certificate => server.conf(&tls("cert")),
        Use::Key => server.conf(&tls("key")),
        Use::Authority => server.conf(&tls("ca")),
        Use::Log => server.args(&["-l", path]).logs_elsewhere(),
        Use::ProcessId => server.args(&["-P", path]),
        Use::Ports => {
            // The name of the file contains the process id.
            let link = "ln -s \"$0\" \"$1/gnatsd_$$.ports\" && shift && exec \"$@\"";
            let folder = server.path("");
            let arguments = ["--ports_file_dir", &folder];
            let server = server.args(&arguments);
            server.wrapper(&["sh", "-c", link, path, &folder])
        }
    }
}

fn check_start(kind: Kind, used: Use, started: Result<Server, FailedStart>, path: &str) {
    let name = format!("{used:?}: {kind:?}");
    match started {
        Ok(server) => {
            assert!(starts(kind, used), "{name} is accepted");
            server.bare_client();
            let memory = process::rss_peak_bytes(server.pid());
            assert!(memory < MEMORY_MAX, "{name}: {memory} bytes of memory");
            println!("{name}: service, {} MiB", memory >> 20);
        }
        Err(failed) => {
            assert!(!starts(kind, used), "{name}:\n{}", failed.log);
            assert_eq!(failed.code, Some(1), "{name}:\n{}", failed.log);
            let lines = failed.log.lines().filter(|line| line.contains(path));
            let lines: Vec<&str> = lines.collect();
            assert_eq!(lines.len(), 1, "{name}:\n{}", failed.log);
            println!("{name}: {:.1?}, {}", failed.took, lines[0]);
        }
    }
}

#[test]
fn each_start_fails_clearly_or_succeeds() {
    let authority = Authority::new();
    let identity = authority.server();
    for used in USES {
        for kind in KINDS {
            let server = Server::with(Driver::Epoll)
                .cores(1)
                .file("ca.pem", authority.pem())
                .file("good.conf", "debug: false\n")
                .file("good.pid", "4711");
            let server = identity.files(server, "good");
            let good = server.path(match used {
                Use::Certificate => "good-cert.pem",
                Use::Key => "good-key.pem",
                Use::Authority => "ca.pem",
                Use::ProcessId => "good.pid",
                _ => "good.conf",
            });
            let folder = tempfile::tempdir().unwrap();
            let path = create(kind, &folder, &good);
            let started = with_file(server, used, &path).try_start(LIMIT);
            check_start(kind, used, started, &path);
        }
    }
}
