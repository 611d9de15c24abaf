//! The Debian package and the archive that `scripts/package` creates, and the files for containers.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};

use gnatsd_support::wait::wait_until;
use gnatsd_support::{Driver, Server};
use rustix::process::Signal;

use super::{EXIT_TIMEOUT, LOG_TIMEOUT};

/// Process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // This only fails if the process has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command and returns its output.
#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().expect("start the command");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}{error}");
    text
}

/// Starts the installed server with its packaged configuration, using free ports, and connects to
/// it.
fn check_installed(root: &Path) {
    let program = root.join("usr/bin/gnatsd");
    let conf = root.join("etc/gnatsd.conf");
    assert!(run(Command::new(&program).arg("-v")).starts_with("gnatsd: v"));
    run(Command::new(&program).arg("-t").arg("-c").arg(&conf));
    run(Command::new(root.join("usr/bin/gnatsd-mkpasswd")).args(["-c", "4"]));
    let child = Command::new(&program)
        .arg("-c")
        .arg(&conf)
        .args([
            "-a",
            "127.0.0.1",
            "-p",
            "-1",
            "-m",
            "-1",
            "--ports_file_dir",
        ])
        .arg(root)
        .arg("-l")
        .arg(root.join("log"))
        .spawn()
        .expect("start the installed server");
    let running = Running(child);
    let path = root.join(format!("gnatsd_{}.ports", running.0.id()));
    let mut ports = String::new();
    wait_until(LOG_TIMEOUT, "the file with the ports", || {
        ports = fs::read_to_string(&path).unwrap_or_default();
        ports.ends_with('}')
    });
    let ports: serde_json::Value = serde_json::from_str(&ports).unwrap();
    let address = ports["nats"][0].as_str().unwrap().strip_prefix("nats://");
    let mut line = String::new();
    let stream = TcpStream::connect(address.unwrap()).unwrap();
    BufReader::new(stream).read_line(&mut line).unwrap();
    assert!(line.starts_with("INFO {"), "{line}");
}

#[test]
fn packages_contain_a_server_that_starts() {
    if Command::new("dpkg-shlibdeps")
        .arg("--version")
        .output()
        .is_err()
    {
        eprintln!("dpkg-dev is missing: no package is built");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path();
    let programs = Path::new(env!("CARGO_BIN_EXE_gnatsd")).parent().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts/package");
    let mut command = Command::new(script);
    command.arg(folder).env("SERVER_DIR", programs);
    if !gnatsd_tiers::is_second_tier() {
        // Compressing a debug build takes much longer than the rest of the test.
        command.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    }
    let printed = run(&mut command);
    let created = |end: &str| {
        let mut lines = printed.lines();
        let line = lines.find(|line| line.ends_with(end));
        line.unwrap_or_else(|| panic!("no {end}: {printed}"))
    };

    // Without compression, lintian reports an error.
    if gnatsd_tiers::is_second_tier() && Command::new("lintian").arg("-V").output().is_ok() {
        run(Command::new("lintian").args(["--fail-on", "error", created(".deb")]));
    }

    let installed = folder.join("installed");
    run(Command::new("dpkg-deb")
        .arg("--extract")
        .arg(created(".deb"))
        .arg(&installed));
    check_installed(&installed);
    for file in [
        "usr/lib/systemd/system/gnatsd.service",
        "usr/share/man/man1/gnatsd.1.gz",
        "usr/share/doc/gnatsd/configs/manual/guide/production.md",
        "usr/share/doc/gnatsd/configs/production/gnatsd.conf",
        "usr/share/doc/gnatsd/scripts/certs",
        "usr/share/bash-completion/completions/gnatsd",
        "usr/share/fish/vendor_completions.d/gnatsd.fish",
        "usr/share/zsh/vendor-completions/_gnatsd",
    ] {
        assert!(installed.join(file).is_file(), "{file}");
    }

    let unpacked = folder.join("unpacked");
    fs::create_dir(&unpacked).unwrap();
    run(Command::new("tar")
        .args(["--strip-components", "1", "-xzf", created(".tar.gz"), "-C"])
        .arg(&unpacked));
    check_installed(&unpacked);
}

/// Returns the text of a file in this repository.
fn repository_file(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Tests the container image's parts separately, since building the image would require a container
/// engine. `scripts/check-image` starts its last stage.
#[test]
fn container_image_uses_existing_files_and_notices_a_stopped_server() {
    let image = repository_file("configs/Dockerfile");
    let rust = concat!("FROM rust:", env!("CARGO_PKG_RUST_VERSION"));
    let package = concat!("--package ", env!("CARGO_PKG_NAME"), " ");
    for part in [rust, package, "/target/release/gnatsd "] {
        assert!(image.contains(part), "no {part}: {image}");
    }

    // The command of the check needs the programs of the image, so that script runs it.
    let variable = "GNATSD_HEALTH_SOCKET";
    assert!(image.contains(&format!("\nENV {variable}=")));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("health");
    let start = || {
        Server::with(Driver::Epoll)
            .env(variable, path.to_str().unwrap())
            .start()
    };
    let is_healthy = || {
        UnixStream::connect(&path)
            .and_then(std::io::read_to_string)
            .is_ok_and(|it| it == "ok\n")
    };
    let mut server = start();
    wait_until(LOG_TIMEOUT, "the health check passes", is_healthy);
    start().wait_log("Cannot open the socket", LOG_TIMEOUT);
    assert!(is_healthy(), "a second server has taken the socket");
    server.signal(Signal::TERM);
    assert_eq!(server.wait_exit(EXIT_TIMEOUT), Some(0));
    assert!(!is_healthy());
}

/// systemd sets `STATE_DIRECTORY` for the unit, and the image sets it itself. Both lose their
/// temporary files when the server is replaced.
#[test]
fn streams_of_the_service_and_the_container_survive_an_upgrade() {
    assert!(repository_file("configs/gnatsd.service").contains("\nStateDirectory=gnatsd\n"));
    let volume = "\nENV STATE_DIRECTORY=/var/lib/gnatsd\nVOLUME /var/lib/gnatsd\n";
    assert!(repository_file("configs/Dockerfile").contains(volume));
    let state = tempfile::tempdir().unwrap();
    for sequence in 1..=2 {
        let temporary = tempfile::tempdir().unwrap();
        let server = Server::with(Driver::Epoll)
            .args(&["-js"])
            .env("STATE_DIRECTORY", state.path())
            .env("TMPDIR", temporary.path())
            .start();
        let mut client = server.raw_client();
        client.send("SUB r 1\r\nPUB $JS.API.STREAM.CREATE.S r 12\r\n{\"name\":\"S\"}\r\n");
        client.message();
        client.send("PUB S r 0\r\n\r\n");
        let answer: serde_json::Value = serde_json::from_slice(&client.message().payload).unwrap();
        assert_eq!(answer["seq"], sequence, "{answer}");
    }
}

#[test]
fn flags_of_the_containers_are_valid() {
    let services = repository_file("configs/compose.yaml");
    let flags = services
        .lines()
        .find_map(|line| line.trim().strip_prefix("command: "));
    let conf = tempfile::NamedTempFile::new().unwrap();
    run(Command::new(env!("CARGO_BIN_EXE_gnatsd"))
        .args(flags.expect("flags").split(' '))
        .arg("-t")
        .arg("-c")
        .arg(conf.path()));
}

/// The commands of the unit must fail a reload before they send the signal.
#[test]
fn unit_reloads_only_a_valid_file() {
    let server = Server::with(Driver::Epoll)
        .conf("max_payload: 1000")
        .start();
    let conf = server.directory().join("server.conf");
    let unit = repository_file("configs/gnatsd.service")
        .replace("/usr/local/bin/gnatsd", env!("CARGO_BIN_EXE_gnatsd"))
        .replace("/etc/gnatsd.conf", &conf.display().to_string())
        .replace("${MAINPID}", &server.pid().to_string());
    let reload = || {
        let lines = unit.lines();
        let mut commands = lines.filter_map(|line| line.strip_prefix("ExecReload="));
        commands.all(|command| {
            let words: Vec<_> = command.split(' ').collect();
            let output = Command::new(words[0]).args(&words[1..]).output();
            output.expect("run the command").status.success()
        })
    };
    server.rewrite_conf("max_payload: {");
    assert!(!reload());
    server.rewrite_conf("max_payload: 2000");
    assert!(reload());
    wait_until(LOG_TIMEOUT, "the reload", || {
        server.log().contains("Reloaded server configuration")
    });
    assert!(!server.log().contains("Failed"), "{}", server.log());
}

/// The server starts without these calls, so a missing one would only show later.
#[test]
fn profile_for_containers_allows_the_calls_that_a_start_does_not_need() {
    let profile: serde_json::Value =
        serde_json::from_str(&repository_file("configs/seccomp.json")).unwrap();
    let groups = profile["syscalls"].as_array().unwrap().iter();
    let names: Vec<_> = groups
        .flat_map(|group| group["names"].as_array().unwrap())
        .collect();
    for name in [
        "setpriority",
        "sched_setaffinity",
        "io_uring_setup",
        "io_uring_enter",
        "sched_setattr",
        "timerfd_settime",
        // glibc sends DNS queries with this call.
        "sendmmsg",
        // arm64 has no `rename`, `unlink` and `getpgrp`.
        "renameat",
        "unlinkat",
        "getpgid",
    ] {
        assert!(names.iter().any(|allowed| *allowed == name), "{name}");
    }
}
