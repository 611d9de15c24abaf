//! The commit of a build: where the build script finds it, and where the server shows it.

use std::fs;
use std::path::Path;
use std::process::Command;

use gnatsd_support::{Driver, Server};

/// Runs a command in `folder` and returns its output.
#[track_caller]
fn run(folder: &Path, command: &mut Command) -> String {
    let output = command
        .current_dir(folder)
        .output()
        .expect("start the command");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a line of the shell in `folder`, with a fixed author and time for git.
#[track_caller]
fn shell(folder: &Path, line: &str) -> String {
    let mut command = Command::new("sh");
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap());
    for role in ["AUTHOR", "COMMITTER"] {
        let values = [
            ("NAME", "a"),
            ("EMAIL", "a@a.invalid"),
            ("DATE", "2020-02-03T04:05:06+01:00"),
        ];
        command.envs(values.map(|(key, value)| (format!("GIT_{role}_{key}"), value)));
    }
    run(folder, command.args(["-c", line]))
}

#[test]
fn all_places_name_the_same_build() {
    let printed = run(
        Path::new("/"),
        Command::new(env!("CARGO_BIN_EXE_gnatsd")).arg("--build"),
    );
    let version = env!("CARGO_PKG_VERSION");
    let commit = option_env!("GNATSD_COMMIT").filter(|commit| !commit.is_empty());
    let shown = commit.unwrap_or("not set");
    assert!(
        printed.starts_with(&format!(
            "version: {version}\ncommit: {shown}\ncommit time: "
        )),
        "{printed}"
    );
    let server = Server::with(Driver::Epoll).monitor().start();
    assert!(server.log().contains(&format!("Git commit [{shown}]")));
    assert_eq!(server.bare_client().info()["git_commit"].as_str(), commit);
    assert_eq!(server.varz()["git_commit"].as_str(), commit);
    assert_eq!(
        server.http("/statez").json()["server"]["git_commit"].as_str(),
        commit
    );
}

#[test]
fn the_build_script_finds_the_commit_of_a_release_build() {
    let (directory, package) = (tempfile::tempdir().unwrap(), env!("CARGO_MANIFEST_DIR"));
    let (top, script) = (directory.path(), directory.path().join("build"));
    run(
        Path::new(package),
        Command::new("rustc")
            .args(["--edition=2024", "scripts/build.rs", "-o"])
            .arg(&script),
    );
    let printed = |folder: &str, variables: &str| {
        shell(&top.join(folder), &format!("{variables} {script:?}"))
    };
    let commit = |folder: &str, variables: &str| {
        let printed = printed(folder, variables);
        let values = printed
            .lines()
            .filter_map(|line| line.strip_prefix("cargo::rustc-env=GNATSD_COMMIT"));
        values.collect::<Vec<_>>().join(" ")
    };
    let head = shell(
        top,
        &format!(
            "mkdir -p clone/scripts clone/src archive && cd clone && cp {package:?}/.gitattributes . && \
         echo '$Format:%H %cI$' >scripts/archived-commit && echo a >src/a && git init -q && git add . && \
         git commit -qm a && git archive HEAD | tar -x -C ../archive && git rev-parse HEAD"
        ),
    );
    let expected = |suffix| format!("={}{suffix} _TIME=2020-02-03T04:05:06+01:00", &head[..7]);
    assert_eq!(commit("clone", "PROFILE=release"), expected(""));
    assert_eq!(commit("archive", "PROFILE=release"), expected(""));
    assert_eq!(
        commit("clone/src", "PROFILE=release"),
        "",
        "below another repository"
    );
    assert_eq!(commit("clone", "PROFILE=release GNATSD_COMMIT=own"), "");
    fs::write(top.join("clone/src/a"), "b").unwrap();
    assert_eq!(commit("clone", "PROFILE=release"), expected("-dirty"));
    // A debug build depends on nothing that a commit changes.
    assert_eq!(commit("clone", "PROFILE=debug"), "");
    assert_eq!(
        printed("clone", "PROFILE=debug")
            .matches("rerun-if-changed")
            .count(),
        1
    );
}
