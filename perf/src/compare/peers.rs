//! Servers of a comparison: their definitions and their processes.
//!
//! The default definitions are in `perf/peers.json`. A server runs under `taskset` on its assigned
//! CPUs, usually a single one. `GOMAXPROCS` is set to the number of these CPUs, which only affects
//! servers written in Go.

use std::env;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::Result;
use crate::compare::program;
use crate::cpu;
use crate::demands::{ConfigFiles, Demands, RemoteEnd};
use crate::scenario::{Scenario, Way};
use crate::wire::target::Target;

/// Server startup timeout. Applies separately to connecting and to receiving INFO.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Placeholder for the client port in a server command.
const PORT: &str = "{port}";

/// Placeholder for the monitoring port in a server command.
const MONITOR: &str = "{monitor}";

/// Placeholder for the path of the configuration file in a server command. The file can be empty.
const CONFIG: &str = "{config}";

/// Describes how to launch a server for benchmarking.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    /// Name of the server in the result tables.
    pub(crate) name: String,
    /// Command line that starts the server. It may contain placeholders (`{port}`), environment
    /// variables (`$NAME`) and alternative paths to the executable.
    pub(crate) command: Vec<String>,
    /// Installation instructions, shown if the server is not found.
    pub(crate) install: Option<String>,
    /// Name prefixes of the workloads that the server supports. A prefix with `!` in front
    /// excludes them. A list without other prefixes means all the rest.
    pub(crate) shapes: Vec<String>,
    /// Extra arguments that make the server load a configuration file, passed only when one is
    /// needed.
    pub(crate) config: Vec<String>,
    /// TLS and login requirements that the server enforces in every scenario.
    pub(crate) demands: Demands,
}

impl Peer {
    /// Returns whether the server supports a load scenario.
    pub(crate) fn supports(&self, scenario: &Scenario) -> bool {
        let name = scenario.shape.to_string();
        let names = |begin: &str| name.starts_with(begin);
        let (excluded, listed): (Vec<_>, Vec<_>) =
            self.shapes.iter().partition(|begin| begin.starts_with('!'));
        let is_listed = (listed.is_empty() || listed.iter().any(|begin| names(begin)))
            && !excluded.iter().any(|begin| names(&begin[1..]));
        let needs_file = scenario.shape.demands().any()
            || matches!(scenario.shape.way(), Way::Leaf | Way::Gateway);
        is_listed && (self.takes_configuration() || !needs_file)
    }

    /// Returns two such servers. The second opens a route to the first.
    ///
    /// # Errors
    /// Returns an error if there is no free port.
    pub(crate) fn as_cluster(&self) -> Result<[Peer; 2]> {
        let url = || free_port().map(|port| format!("nats://127.0.0.1:{port}"));
        let (seed, second) = (url()?, url()?);
        Ok([&seed, &second].map(|own| {
            let mut member = self.clone();
            let options = ["--cluster", own, "--routes", &seed];
            member.command.extend(options.map(str::to_owned));
            member
        }))
    }

    /// Returns three such servers that can replicate streams.
    ///
    /// # Errors
    /// Returns an error if there is no free port.
    pub(crate) fn as_members(&self) -> Result<[Peer; 3]> {
        let urls =
            [free_port()?, free_port()?, free_port()?].map(|it| format!("nats://127.0.0.1:{it}"));
        Ok([0, 1, 2].map(|at| {
            let mut member = self.clone();
            member.demands.member = at;
            let options = format!(
                "--name n{at} --cluster_name C --cluster {} --routes {} -m {MONITOR}",
                urls[at],
                urls.join(",")
            );
            member.command.extend(options.split(' ').map(str::to_owned));
            member
        }))
    }

    /// Returns two such servers: a hub, and a leaf node that dials it.
    ///
    /// # Errors
    /// Returns an error if there is no free port.
    pub(crate) fn as_hub_and_leaf(&self) -> Result<[Peer; 2]> {
        let port = free_port()?;
        Ok([RemoteEnd::Hub(port), RemoteEnd::Leaf(port)].map(|end| self.at(end)))
    }

    /// Returns two such servers, each a cluster with a gateway to the other one.
    ///
    /// # Errors
    /// Returns an error if there is no free port.
    pub(crate) fn as_two_clusters(&self) -> Result<[Peer; 2]> {
        let (a, b) = (free_port()?, free_port()?);
        Ok([(a, b), (b, a)].map(|(own, other)| self.at(RemoteEnd::Gateway { own, other })))
    }

    fn at(&self, end: RemoteEnd) -> Peer {
        let mut server = self.clone();
        server.demands.remote_end = Some(end);
        server
    }

    /// Returns whether the server command can load a configuration file.
    pub(crate) fn takes_configuration(&self) -> bool {
        let words = self.command.iter().chain(&self.config);
        words.into_iter().any(|word| word.contains(CONFIG))
    }

    /// Returns the server's command line as saved with the results. Placeholders are left
    /// unexpanded, and only the executable location that was found is listed.
    pub(crate) fn as_listed(&self) -> Vec<String> {
        let mut words = self.with_config(self.demands);
        if let Some(word) = words.first_mut()
            && let Ok(program) = program::find(word)
        {
            *word = program.as_listed;
        }
        words
    }

    /// Returns the server's command line, adding the configuration file arguments if TLS or a login
    /// is required.
    fn with_config(&self, demands: Demands) -> Vec<String> {
        let config = self.config.iter().filter(|_| demands.any());
        self.command.iter().chain(config).cloned().collect()
    }

    /// Returns the path of the installed server program.
    fn program(&self) -> Result<String> {
        let first = self.command.first().ok_or("a command without words")?;
        let program = program::find(first)?;
        Ok(program.path.to_string_lossy().into_owned())
    }

    /// Returns the server command with all placeholders replaced.
    fn words(&self, demands: Demands, substitutions: &Substitutions<'_>) -> Result<Vec<String>> {
        if demands.any() && !self.takes_configuration() {
            return Err(format!("it takes no configuration: no {CONFIG} in its command").into());
        }
        let words = self.with_config(demands);
        let rest = words.iter().skip(1).map(|word| substitutions.expand(word));
        std::iter::once(self.program()).chain(rest).collect()
    }

    /// Formats a message explaining why this server is excluded from the comparison.
    fn exclusion_notice(&self, why: &dyn std::fmt::Display) -> String {
        match &self.install {
            Some(install) => format!("{} left out: {why}; to have it: {install}", self.name),
            None => format!("{} left out: {why}", self.name),
        }
    }
}

/// Reads the server definitions. All servers in `only` must be installed.
///
/// # Errors
/// Returns an error if a definition is invalid, if a server in `only` is missing, or if no server
/// is installed.
pub(crate) fn read(sources: &[String], only: &[String]) -> Result<Vec<Peer>> {
    select(sources, only, false)
}

/// Reads the server definitions and returns the installed servers.
///
/// Each source is a JSON file, `[{"name": "…", "command": ["…", …]}, …]`, or has the form
/// `NAME=COMMAND`. A later definition replaces an earlier one with the same name. If `only` is not
/// empty, it selects the servers. Missing servers are skipped with a message if `only` is empty or
/// `allows_missing` is set.
///
/// # Errors
/// Returns an error if a definition is invalid, if a required server is missing, or if no server is
/// installed.
pub(crate) fn select(
    sources: &[String],
    only: &[String],
    allows_missing: bool,
) -> Result<Vec<Peer>> {
    let mut peers: Vec<Peer> = Vec::new();
    for source in sources {
        for peer in from_source(source)? {
            match peers.iter_mut().find(|other| other.name == peer.name) {
                Some(other) => *other = peer,
                None => peers.push(peer),
            }
        }
    }
    if !only.is_empty() {
        let find = |name: &String| peers.iter().find(|peer| peer.name == *name).cloned();
        let chosen = only.iter().filter_map(|name| match find(name) {
            // Names in a set refer to the server list of this repository. Other lists can have
            // other names.
            None if allows_missing => None,
            found => Some(found.ok_or_else(|| format!("no server is called {name:?}"))),
        });
        peers = chosen.collect::<std::result::Result<_, _>>()?;
    }
    let is_wanted = !only.is_empty() && !allows_missing;
    let mut found = Vec::new();
    for peer in peers {
        match peer.program() {
            Ok(_) => found.push(peer),
            Err(e) if is_wanted => return Err(peer.exclusion_notice(&e).into()),
            Err(e) => eprintln!("{}", peer.exclusion_notice(&e)),
        }
    }
    if found.is_empty() {
        Err("no server to measure".into())
    } else {
        Ok(found)
    }
}

/// Test-starts each server and returns the working ones with their versions.
///
/// An entry with the same version and arguments as an earlier one is skipped as a duplicate.
/// Entries without installation instructions are exempt, so two local builds can be compared.
pub(crate) fn probe(peers: Vec<Peer>, cpus: &str, files: &ConfigFiles) -> Vec<(Peer, String)> {
    let mut found: Vec<(Peer, String)> = Vec::new();
    for peer in peers {
        let version = match Running::start(&peer, peer.demands, cpus, files) {
            Ok(running) => running.version.clone(),
            Err(e) => {
                eprintln!("{} left out: {e}", peer.name);
                continue;
            }
        };
        let duplicate = found.iter().find(|(other, known)| {
            let has_both = peer.install.is_some() && other.install.is_some();
            let is_alike = other.command[1..] == peer.command[1..] && other.demands == peer.demands;
            has_both && *known == version && is_alike
        });
        match duplicate.map(|(other, _)| format!("it is the same as {}, {version}", other.name)) {
            Some(why) => eprintln!("{}", peer.exclusion_notice(&why)),
            None => found.push((peer, version)),
        }
    }
    found
}

fn from_source(source: &str) -> Result<Vec<Peer>> {
    if let Some((name, command)) = source.split_once('=') {
        let command = command.split_whitespace().map(str::to_owned).collect();
        return Ok(vec![Peer {
            name: name.to_owned(),
            command,
            ..Peer::default()
        }]);
    }
    let text = fs::read_to_string(source).map_err(|e| format!("{source}: {e}"))?;
    from_json(&text).map_err(|e| format!("{source}: {e}").into())
}

fn from_json(text: &str) -> Result<Vec<Peer>> {
    let value: Value = serde_json::from_str(text)?;
    let form = "a list of {\"name\": text, \"command\": [text, ...]} is expected, \
                with \"install\": text, \"shapes\" and \"config\": [text, ...] where they are of use";
    let strings = |value: &Value| -> Option<Vec<String>> {
        let words = value.as_array()?.iter();
        words.map(|word| word.as_str().map(str::to_owned)).collect()
    };
    let peer = |entry: &Value| {
        let list = |name: &str| match &entry[name] {
            Value::Null => Some(Vec::new()),
            list => strings(list),
        };
        Some(Peer {
            name: entry["name"].as_str()?.to_owned(),
            command: strings(&entry["command"]).filter(|words| !words.is_empty())?,
            install: match &entry["install"] {
                Value::Null => None,
                text => Some(text.as_str()?.to_owned()),
            },
            shapes: list("shapes")?,
            config: list("config")?,
            demands: Demands::default(),
        })
    };
    let list = value.as_array().ok_or(form)?;
    list.iter()
        .map(|entry| peer(entry).ok_or_else(|| form.into()))
        .collect()
}

/// Values for the placeholders in a server command.
#[derive(Debug)]
struct Substitutions<'a> {
    port: u16,
    monitor: u16,
    config: &'a str,
}

impl Substitutions<'_> {
    /// Replaces the placeholder or environment variable in an argument of a server command.
    fn expand(&self, word: &str) -> Result<String> {
        if let Some(name) = word.strip_prefix('$') {
            return env::var(name).map_err(|_| format!("${name} is not set").into());
        }
        let word = word.replace(PORT, &self.port.to_string());
        let word = word.replace(MONITOR, &self.monitor.to_string());
        Ok(word.replace(CONFIG, self.config))
    }
}

/// Running server process. It is killed on drop.
#[derive(Debug)]
pub(crate) struct Running {
    child: Child,
    /// Address and credentials for connecting to the server.
    pub(crate) target: Target,
    /// Address of the monitoring port. Unused unless the server command contains `{monitor}`.
    pub(crate) monitor: String,
    /// Server version and Go version, as reported in INFO.
    pub(crate) version: String,
}

impl Running {
    /// Starts a server on a free port of 127.0.0.1 and waits until it accepts connections. `cpus`
    /// is a list such as `0`, `0,1` or `0-3`.
    ///
    /// # Errors
    /// Returns an error if the server cannot be started, does not support `demands`, exits, or does
    /// not accept connections within 10 s.
    pub(crate) fn start(
        peer: &Peer,
        demands: Demands,
        cpus: &str,
        files: &ConfigFiles,
    ) -> Result<Self> {
        let (port, monitor) = (free_port()?, free_port()?);
        let other_port = free_port()?;
        let config = files.configuration(&demands, other_port)?;
        let substitutions = Substitutions {
            port,
            monitor,
            config: &config.to_string_lossy(),
        };
        let child = Command::new("taskset")
            .args(["-c", cpus])
            .args(peer.words(demands, &substitutions)?)
            .env("GOMAXPROCS", cpu::parse_cpu_list(cpus)?.len().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|e| format!("taskset: {e}"))?;
        let mut running = Self {
            child,
            target: Target {
                address: format!("127.0.0.1:{port}"),
                login: demands.login(),
                requires_tls: demands.requires_tls,
                websocket: demands.websocket,
            },
            monitor: format!("127.0.0.1:{monitor}"),
            version: String::new(),
        };
        running.wait_until_listening(peer)?;
        if demands.websocket.is_some() || demands.has_mqtt {
            running.target.address = format!("127.0.0.1:{other_port}");
        }
        Ok(running)
    }

    /// Returns the server's process ID. This is also the PID of the `taskset` wrapper, which execs
    /// the server.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to the server, and waits until it has ended.
    ///
    /// # Errors
    /// Returns an error if the server does not end within 10 s.
    pub(crate) fn stop(mut self, signal: Signal) -> Result<()> {
        kill_process(Pid::from_child(&self.child), signal)?;
        let deadline = Instant::now() + START_TIMEOUT;
        while self.child.try_wait()?.is_none() {
            if Instant::now() > deadline {
                return Err("the server does not stop".into());
            }
            thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Waits until `/healthz` succeeds.
    ///
    /// # Errors
    /// Returns an error if that takes more than 30 s.
    pub(crate) fn wait_until_healthy(&self) -> Result<()> {
        let deadline = Instant::now() + 3 * START_TIMEOUT;
        while Instant::now() < deadline {
            let mut stream = TcpStream::connect(&self.monitor)?;
            stream.set_read_timeout(Some(START_TIMEOUT))?;
            stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n")?;
            let mut status = String::new();
            BufReader::new(stream).read_line(&mut status)?;
            if status.contains(" 200 ") {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(50));
        }
        Err("the server does not become healthy".into())
    }

    fn wait_until_listening(&mut self, peer: &Peer) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Ok(stream) = TcpStream::connect(&self.target.address) {
                self.version = version_of(&stream).map_err(|e| format!("{}: {e}", peer.name))?;
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                let command = &peer.command;
                return Err(
                    format!("{} ended at its start: {status}: {command:?}", peer.name).into(),
                );
            }
            if Instant::now() > deadline {
                return Err(format!("{} does not listen on {}", peer.name, self.target).into());
            }
            thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Reads the server's initial INFO message and extracts its version information.
fn version_of(stream: &TcpStream) -> Result<String> {
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let info = line
        .strip_prefix("INFO ")
        .ok_or("it does not begin with INFO")?;
    let info: Value = serde_json::from_str(info)?;
    let text = |name: &str| info[name].as_str().unwrap_or_default().to_owned();
    Ok(format!("{} {}", text("version"), text("go"))
        .trim_end()
        .to_owned())
}

impl Drop for Running {
    fn drop(&mut self) {
        // This only fails if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a TCP port that is currently free.
fn free_port() -> Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok(listener.local_addr()?.port())
}

#[cfg(test)]
mod tests;
