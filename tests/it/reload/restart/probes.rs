//! What a server answers to clients, and what it shows on its pages, in its log and in its files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use gnatsd_support::{RawClient, http};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::options::{PASSWORDS, USERS};
use super::server::{Files, Subject};

/// INFO and monitoring fields that vary even between identically configured servers.
const VOLATILE: &str = "server_id id server_name client_id client_ip port http_port https_port now start \
    uptime mem cores cpu connections total_connections slow_consumers slow_consumer_stats in_msgs out_msgs \
    in_bytes out_bytes in_client_msgs in_client_bytes out_client_msgs out_client_bytes subscriptions \
    config_load_time http_req_stats nonce shards stalled_clients stale_connections stale_connection_stats \
    cluster_port tls_cert_not_after connect_urls ip crossing_share \
    routes down_routes members remotes num_routes client_memory closed_for_memory refused_subscriptions \
    failed_reloads last_reload_failed config_digest msgs_without_subscribers refused_logins \
    refused_http_logins refused_origins denied_operations closed_connections";

/// Name of the test client certificate that maps to a user.
const KNOWN: &str = "certificate of x";
/// Subjects that each probe client subscribes and publishes to.
const SUBJECTS: [&str; 5] = ["foo", "bar", "req.a", "req.secret", "inbox"];
/// First subscription ID used by clients that stay connected across a reload.
const EARLY_SID: usize = 100;
/// Error that a client gets if there are too many connections.
const TOO_MANY: &str = "-ERR 'Maximum Connections Exceeded'";

/// Results of all probes, by name.
pub(super) type Answers = BTreeMap<String, String>;

/// Returns the credentials to try, as CONNECT fields. `NKEY` is a placeholder for the nonce
/// signature.
pub(super) fn credentials() -> Vec<String> {
    let mut all = vec!["{}".to_owned(), "NKEY".to_owned()];
    for secret in PASSWORDS {
        all.push(json!({ "auth_token": secret }).to_string());
        for user in USERS {
            all.push(json!({"user": user, "pass": secret}).to_string());
        }
    }
    all.push(json!({"user": USERS[1]}).to_string());
    all
}

/// Connects a client using the TLS configuration named `tls`, or plain TCP for `None`. Returns the
/// client and the server's INFO, or the reason no INFO arrived.
fn connect(subject: &Subject, tls: Option<&str>) -> Result<(RawClient, Value), String> {
    let mut client = RawClient::connect_without_info(subject.clients);
    let is_first = subject.is_handshake_first();
    let start_tls = |client: RawClient| match tls {
        None => Ok(client),
        // The reason depends on what arrives first, an alert or the end of the connection.
        Some(name) => client
            .start_tls(&subject.tls[name])
            .map_err(|_| "no handshake".to_owned()),
    };
    match tls {
        Some(_) if is_first => client = start_tls(client)?,
        // The server waits for a handshake.
        None if is_first => drop(client.try_send("PING\r\n")),
        _ => {}
    }
    let line = client.try_line().ok_or("no INFO")?;
    let info = line.strip_prefix("INFO ").ok_or_else(|| line.clone())?;
    let info = serde_json::from_str(info).expect("JSON in INFO");
    if client.has_unread() {
        return Err(client.try_line().unwrap_or_default());
    }
    if !is_first {
        client = start_tls(client)?;
    }
    Ok((client, info))
}

/// Returns the CONNECT line for these credentials.
fn connect_line(files: &Files, credentials: &str, info: &Value) -> String {
    let mut fields = if credentials == "NKEY" {
        let nonce = info["nonce"].as_str().unwrap_or_default();
        json!({"nkey": files.nkey.public(), "sig": files.nkey.sign(nonce)})
    } else {
        serde_json::from_str(credentials).expect("JSON")
    };
    fields["verbose"] = false.into();
    format!("CONNECT {fields}\r\n")
}

/// Sends operations and a PING. Returns all responses, and whether the connection is still open.
///
/// INFO lines are left out.
fn exchange(client: &mut RawClient, operations: &str) -> (String, bool) {
    // The server may have closed the connection.
    let _ = client.try_send(format!("{operations}PING\r\n"));
    let mut text = String::new();
    while let Some(line) = client.try_line() {
        match line.as_str() {
            "PONG" => return (text, true),
            "PING" => {}
            line if line.starts_with("INFO ") => {}
            line => text += &format!("{line}\n"),
        }
    }
    (text, false)
}

/// Subscribes to every test subject, with and without a queue group, and publishes to each. Returns
/// all responses.
fn converse(client: &mut RawClient) -> String {
    let mut operations = String::new();
    for (at, subject) in SUBJECTS.iter().enumerate() {
        operations += &format!(
            "SUB {subject} {at}\r\nSUB {subject} workers {}\r\n",
            at + 10
        );
    }
    for subject in SUBJECTS {
        operations += &format!("PUB {subject} 1\r\n-\r\n");
    }
    // The reply subject may be allowed for a few responses. Other clients use other ones.
    let reply = format!("reply.{}", client.local_port());
    operations += &format!("PUB foo {reply} 1\r\n?\r\n");
    operations += &format!("PUB {reply} 0\r\n\r\n").repeat(2);
    // The next client must not share its queue groups with this one.
    for at in 0..SUBJECTS.len() {
        operations += &format!("UNSUB {at}\r\nUNSUB {}\r\n", at + 10);
    }
    let (text, is_open) = exchange(client, &operations);
    format!(
        "{}{}",
        text.replace(&reply, "reply"),
        if is_open { "open" } else { "closed" }
    )
}

/// Returns the name of the default client TLS configuration, or `None` if the server has TLS
/// disabled.
fn usual_way(subject: &Subject) -> Option<&'static str> {
    subject.has_tls().then_some(KNOWN)
}

/// Runs all probes against a server and returns the results.
pub(super) fn answers(subject: &mut Subject, files: &Files) -> Answers {
    let mut answers = Answers::new();
    let usual = usual_way(subject);
    let mut first_login = None;
    for credentials in credentials() {
        let answer = match connect(subject, usual) {
            Ok((mut client, info)) => {
                let _ = client.try_send(connect_line(files, &credentials, &info));
                converse(&mut client)
            }
            Err(reason) => reason,
        };
        if answer.ends_with("open") {
            first_login.get_or_insert(credentials.clone());
        }
        answers.insert(credentials, answer);
    }
    let login = first_login.unwrap_or_else(|| "{}".to_owned());
    add_ways(subject, files, &login, &mut answers);
    add_limits(subject, files, &login, &mut answers);
    add_pages(subject, &mut answers);
    add_log(subject, files, &login, &mut answers);
    add_files(subject, &mut answers);
    // This must be the last probe, because the connections end later.
    add_connections(subject, files, &login, &mut answers);
    answers.insert("warnings".to_owned(), format!("{:#?}", subject.warnings));
    answers
}

/// Records how the server responds to connections with and without TLS and client certificates.
fn add_ways(subject: &Subject, files: &Files, login: &str, answers: &mut Answers) {
    let ways = subject
        .tls
        .keys()
        .map(|name| Some(*name))
        .filter(|_| subject.has_tls());
    for way in ways.chain([None]) {
        let answer = match connect(subject, way) {
            Ok((mut client, info)) => {
                add_fields(&format!("INFO {way:?}"), info.clone(), answers);
                let _ = client.try_send(connect_line(files, login, &info));
                let (text, is_open) = exchange(&mut client, "");
                let tls = way.filter(|_| is_open).map(|_| {
                    let name = files.name_of(client.server_certificate());
                    format!("{:?} {name}", client.tls_parameters())
                });
                format!("{text}{is_open} {tls:?}")
            }
            Err(reason) => reason,
        };
        answers.insert(format!("connection with {way:?}"), answer);
    }
}

/// Records how the server responds to oversized messages and control lines.
fn add_limits(subject: &Subject, files: &Files, login: &str, answers: &mut Answers) {
    let usual = usual_way(subject);
    let payload = |size: usize| format!("PUB foo {size}\r\n{}\r\n", "x".repeat(size));
    let line = |size: usize| format!("SUB {} 1\r\n", "y".repeat(size));
    for operation in [
        payload(150),
        payload(1500),
        payload(2010),
        line(600),
        line(1100),
        line(5000),
    ] {
        let answer = match connect(subject, usual) {
            Ok((mut client, info)) => {
                let operations = connect_line(files, login, &info) + &operation;
                let (text, is_open) = exchange(&mut client, &operations);
                let errors = text.lines().filter(|line| line.starts_with("-ERR"));
                // The long subject of an error needs no comparison.
                let errors: Vec<String> = errors.map(|e| e.chars().take(50).collect()).collect();
                format!("{errors:?} {is_open}")
            }
            Err(reason) => reason,
        };
        let name: String = operation.chars().take(20).collect();
        answers.insert(format!("{} bytes: {name:?}", operation.len()), answer);
    }
}

/// Probes the connection limit by opening more connections than some configurations allow.
fn add_connections(subject: &Subject, files: &Files, login: &str, answers: &mut Answers) {
    let usual = usual_way(subject);
    let mut clients: Vec<_> = (0..6)
        .filter_map(|_| connect(subject, usual).ok())
        .collect();
    let texts = clients.iter_mut().map(|(client, info)| {
        let login = connect_line(files, login, info);
        exchange(client, &login).0
    });
    let served = texts.filter(|text| !text.contains(TOO_MANY)).count();
    answers.insert("serves 6 clients".to_owned(), (served == 6).to_string());
}

/// Records the server's monitoring responses and the INFO that it sends to cluster peers.
fn add_pages(subject: &Subject, answers: &mut Answers) {
    if let Some(address) = subject.routes {
        let mut client = Some(RawClient::connect_without_info(address));
        if subject.config.has_option("cluster", "tls") {
            client = client.and_then(|client| client.start_tls(&subject.tls[KNOWN]).ok());
        }
        let info = client.and_then(|mut client| client.try_line());
        let info = info.unwrap_or_default();
        let info = info.strip_prefix("INFO ").unwrap_or("{}");
        add_fields(
            "INFO for routes",
            serde_json::from_str(info).expect("JSON"),
            answers,
        );
    }
    let Some(address) = subject.monitor else {
        return;
    };
    answers.insert("monitor".to_owned(), address.ip().to_string());
    for path in ["/varz", "/routez"] {
        // These credentials pass each `http_authorization` of the test.
        let fields = "Host: h\r\nConnection: close\r\nAuthorization: Basic YTpzM2NyZXQ=";
        let request = format!("GET {path} HTTP/1.1\r\n{fields}\r\n\r\n");
        let is_https = subject.config.has("https") || subject.config.has("https_port");
        let response = if is_https {
            let client = RawClient::connect_without_info(address);
            let mut client = client
                .start_tls(&subject.tls["no certificate"])
                .expect("HTTPS");
            client.send(&request);
            client.read_to_end()
        } else {
            http::exchange(address, request.as_bytes())
        };
        let page = http::parse(&response).unwrap_or_else(|| panic!("{path} of {}", subject.config));
        add_fields(path, page.json(), answers);
    }
}

fn add_fields(name: &str, mut fields: Value, answers: &mut Answers) {
    let fields = fields.as_object_mut().expect("an object");
    let is_volatile = |field: &str| VOLATILE.split_whitespace().any(|name| name == field);
    for (field, value) in fields.iter_mut().filter(|(field, _)| !is_volatile(field)) {
        if let Some(inner) = value.as_object_mut() {
            inner.retain(|field, _| !is_volatile(field));
        }
        if field == "ws_connect_urls" {
            // The ports in these URLs are random.
            *value = json!(value.as_array().map(Vec::len));
        }
        answers.insert(format!("{name} {field}"), value.to_string());
    }
}

/// Records where the server logs, in what format, and what it logs about a client.
fn add_log(subject: &mut Subject, files: &Files, login: &str, answers: &mut Answers) {
    let mark = "re-open";
    if let Ok((mut client, info)) = connect(subject, usual_way(subject)) {
        let own = format!("cid:{} ", info["client_id"]);
        exchange(
            &mut client,
            &(connect_line(files, login, &info) + "PUB foo 12\r\nabcdefghijkl\r\n"),
        );
        subject.server.signal(Signal::USR1);
        for (place, text) in subject.wait_log(&[mark]) {
            let is_about_client = |line: &&str| line.contains(&own) || line.contains(mark);
            // The connection may end before or after the signal.
            let lines = text.lines().filter(|line| {
                !line.contains("connection closed") && !line.contains("TLS handshake error")
            });
            let lines = lines.filter(is_about_client);
            let lines: BTreeSet<String> = lines.map(without_numbers).collect();
            // The log of a stopped target ends with lines about earlier clients.
            if !lines.is_empty() {
                answers.insert(format!("log {place}"), format!("{lines:#?}"));
            }
        }
    }
}

fn without_numbers(line: &str) -> String {
    let mut text = String::new();
    for c in line.chars() {
        match c {
            '0'..='9' if text.ends_with('0') => {}
            '0'..='9' => text.push('0'),
            c => text.push(c),
        }
    }
    text
}

/// Adds the state of the process ID file and the ports file to `answers`.
fn add_files(subject: &Subject, answers: &mut Answers) {
    let (directory, pid) = (subject.server.directory(), subject.server.pid().to_string());
    for folder in [directory.to_owned(), directory.join("ports")] {
        for entry in fs::read_dir(&folder).expect("a directory").flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let text = fs::read_to_string(entry.path()).unwrap_or_default();
            if name.ends_with(".pid") {
                answers.insert(name, (text == pid).to_string());
            } else if name.ends_with(".ports") {
                let folder = folder.ends_with("ports");
                answers.insert(
                    format!("ports file, in a folder: {folder}"),
                    without_numbers(&text),
                );
            }
        }
    }
}

/// Client that stays connected across a reload.
pub(super) struct EarlyClient {
    credentials: String,
    /// Whether the client can prove its identity. `false` for an nkey client that received no nonce
    /// to sign.
    has_signature: bool,
    has_tls: bool,
    /// Accounts at the time of the login. A client is closed if its user gets another account.
    accounts: String,
    client: RawClient,
}

/// Connects one client per accepted set of credentials and subscribes it to every test subject.
pub(super) fn early_clients(subject: &Subject, files: &Files) -> Vec<EarlyClient> {
    let mut clients = Vec::new();
    for credentials in credentials() {
        let Ok((mut client, info)) = connect(subject, usual_way(subject)) else {
            continue;
        };
        let mut operations = connect_line(files, &credentials, &info);
        for (at, name) in SUBJECTS.iter().enumerate() {
            operations += &format!("SUB {name} {}\r\n", EARLY_SID + at);
        }
        if exchange(&mut client, &operations).1 {
            let has_signature = credentials != "NKEY" || info["nonce"].is_string();
            clients.push(EarlyClient {
                credentials,
                has_signature,
                has_tls: subject.has_tls(),
                accounts: subject.config.accounts(),
                client,
            });
        }
    }
    clients
}

/// Checks that a client connected before a reload has the same permissions as a new client. Returns
/// the difference, if any.
///
/// `before` and `now` are the probe results from before and after the reload.
pub(super) fn difference_of_early(
    early: EarlyClient,
    subject: &Subject,
    before: &Answers,
    now: &Answers,
) -> Option<String> {
    let EarlyClient {
        credentials,
        has_signature,
        has_tls,
        accounts,
        mut client,
    } = early;
    // With `recheck`, the server closes a client without TLS soon after a reload that requires TLS.
    let requires_tls = now.get(&format!("INFO {:?} tls_required", Some(KNOWN)));
    if !has_tls
        && requires_tls.is_some_and(|value| value == "true")
        && matches!(subject.config.word("tls", "recheck"), Some("true" | "yes"))
    {
        client.read_to_end();
        return None;
    }
    let expected = &now[&credentials];
    // Messages of the other clients have arrived before this PONG.
    let (news, is_open) = exchange(&mut client, "");
    if !is_open {
        let may_close = *expected != before[&credentials]
            || subject.config.word("", "max_connections") == Some("4")
            || subject.config.has_option("tls", "verify_and_map")
            || subject.config.accounts() != accounts
            || !has_signature;
        return (!may_close).then(|| format!("client {credentials} was closed: {news}"));
    }
    // A reload does not check certificates again, unless `recheck` is set.
    if subject.has_tls() && ["closed", "no handshake", "no INFO"].contains(&expected.as_str()) {
        return None;
    }
    for (at, name) in SUBJECTS.iter().enumerate() {
        let (text, _) = exchange(
            &mut client,
            &format!("PUB {name} 1\r\n-\r\nUNSUB {}\r\n", EARLY_SID + at),
        );
        let is_received = text.contains(&format!("MSG {name} {} ", EARLY_SID + at));
        let message = format!("MSG {name} {at} ");
        let is_allowed = expected.contains(&message);
        if is_allowed && !is_received && before[&credentials].contains(&message) {
            return Some(format!(
                "client {credentials} has lost its subscription to {name}: {text}"
            ));
        }
        // Subscriptions beyond a new limit stay.
        if is_received && !expected.contains("Maximum Subscriptions") && !is_allowed {
            return Some(format!(
                "client {credentials} still receives {name}, a new one gets:\n{expected}"
            ));
        }
    }
    let actual = converse(&mut client);
    // The certificates of all clients are checked soon after the reload.
    if actual.ends_with("closed") && subject.config.has_option("tls", "recheck") {
        return None;
    }
    (actual != *expected).then(|| {
        format!("client {credentials} may do other things than a new one:\n{actual}\ninstead of\n{expected}")
    })
}
