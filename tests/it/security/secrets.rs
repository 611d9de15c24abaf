//! Test case A5: no password, token or signature appears in logs, monitoring or process
//! information. Configured passwords do not stay in the memory of the server either.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::Duration;

use gnatsd_support::{
    Authority, Builder, Driver, Nkey, RawClient, Server, TlsClient, both_drivers,
};
use rustix::process::Signal;

use super::hashes::{HASH, SLOW_HASH};
use super::{connect_line, login_json, tls_builder};
use crate::reload::{reload, reload_fails};

/// Number of times each login is repeated.
const ROUNDS: usize = 6;

/// Monitoring endpoints, with their most verbose query options.
const PAGES: [&str; 12] = [
    "/",
    "/varz",
    "/connz",
    "/connz?auth=1&subs=1&state=all&sort=start",
    "/connz?auth=1&subs=1&state=closed",
    "/connz?auth=true&subs=detail",
    "/connz?state=closed&limit=10000",
    "/subsz?subs=1",
    "/subscriptionsz?subs=1",
    "/routez",
    "/healthz",
    "/stacksz",
];

/// Valid password, chosen so that it cannot appear in server output by coincidence.
const PASSWORD: &str = "Kennwort-93751-richtig";
/// Secret used as both an incorrect password and an incorrect token.
const WRONG_SECRET: &str = "Kennwort-48210-falsch";
/// Authentication token that the server accepts.
const TOKEN: &str = "Marke-66017-richtig";

/// Server configuration, logins to try, and the secrets that must not leak.
struct LoginCase {
    conf: String,
    args: Vec<String>,
    /// Input for each login. `%SIG%` is replaced by a signature of the nonce.
    logins: Vec<String>,
    secrets: Vec<String>,
}

fn login_cases() -> Vec<LoginCase> {
    let case = |conf: String, args: &[&str], logins: &[String], secrets: &[&str]| LoginCase {
        conf,
        args: args.iter().map(|&arg| arg.to_owned()).collect(),
        logins: logins.to_vec(),
        secrets: secrets.iter().map(|&secret| secret.to_owned()).collect(),
    };
    let pass = |name: &str, password: &str| {
        connect_line(&format!(r#""user":"{name}","pass":"{password}""#))
    };
    let token = |token: &str| connect_line(&format!(r#""auth_token":"{token}""#));
    let broken = [
        // Malformed input with the secret before or after the error.
        format!("CONNECT {{\"user\":\"u\",\"pass\":\"{WRONG_SECRET}\"\r\n"),
        format!("CONNECT {{\"pass\":\"{WRONG_SECRET}\",\"verbose\":7}}\r\n"),
        format!("CONNECT {{\"pass\":\"{WRONG_SECRET}\",\"protocol\":9}}\r\n"),
        format!("CONNECT {{\"pass\":{{\"{WRONG_SECRET}\":1}}}}\r\n"),
        format!(
            "CONNECT {{\"PASS\":\"{WRONG_SECRET}\",\"Auth_Token\":\"{WRONG_SECRET}\"}}\r\nPING\r\n"
        ),
        format!("CONNECT {{\"{WRONG_SECRET}\":\"{WRONG_SECRET}\"}}x\r\n"),
        format!("CONNECT \"{WRONG_SECRET}\"\r\n"),
        format!("CONNECT {WRONG_SECRET}\r\n"),
        format!("CONNECTX {WRONG_SECRET}\r\n"),
        format!("CONECT {{\"pass\":\"{WRONG_SECRET}\"}}\r\n"),
        format!("CONNECT {{\"jwt\":\"{WRONG_SECRET}\",\"sig\":\"{WRONG_SECRET}\"}}\r\nPING\r\n"),
        format!(
            "CONNECT {{\"pass\":\"{WRONG_SECRET}{}\"}}\r\n",
            "x".repeat(5000)
        ),
        format!("CONNECT {{\"user\":\"u\",\"pass\":\"{WRONG_SECRET}"),
    ];
    let nkey = Nkey::new(1);
    let signed = connect_line(&format!(r#""nkey":"{}","sig":"%SIG%""#, nkey.public()));
    let missigned = connect_line(&format!(
        r#""nkey":"{}","sig":"{WRONG_SECRET}""#,
        nkey.public()
    ));
    let unknown = connect_line(&format!(
        r#""nkey":"{}","sig":"%SIG%""#,
        Nkey::new(2).public()
    ));
    vec![
        case(
            format!("authorization {{ user: u, password: \"{PASSWORD}\" }}"),
            &[],
            &[
                &[
                    pass("u", PASSWORD),
                    pass("u", WRONG_SECRET),
                    token(WRONG_SECRET),
                ][..],
                &broken,
            ]
            .concat(),
            &[PASSWORD, WRONG_SECRET],
        ),
        case(
            format!("authorization {{ token: \"{TOKEN}\" }}"),
            &[],
            &[
                &[token(TOKEN), token(WRONG_SECRET), pass("u", WRONG_SECRET)][..],
                &broken,
            ]
            .concat(),
            &[TOKEN, WRONG_SECRET],
        ),
        case(
            format!(
                "authorization {{ users = [
                    {{user: u, password: \"{PASSWORD}\"}}
                    {{user: h, password: \"{HASH}\"}}
                    {{user: s, password: \"{SLOW_HASH}\"}}
                    {{nkey: {}, permissions: {{publish: a, subscribe: a}}}}
                ] }}",
                nkey.public()
            ),
            &[],
            &[
                pass("u", PASSWORD),
                pass("h", "s3cret"),
                pass("h", HASH),
                pass("nobody", WRONG_SECRET),
                token(WRONG_SECRET),
                signed,
                missigned,
                unknown,
            ],
            &[
                PASSWORD,
                WRONG_SECRET,
                "s3cret",
                HASH,
                &HASH[7..],
                SLOW_HASH,
                &nkey.seed(),
            ],
        ),
        case(
            String::new(),
            &["--user", "u", "--pass", PASSWORD],
            &[pass("u", PASSWORD), pass("u", WRONG_SECRET)],
            &[PASSWORD, WRONG_SECRET],
        ),
        case(
            String::new(),
            &["--auth", TOKEN],
            &[token(TOKEN), token(WRONG_SECRET)],
            &[TOKEN, WRONG_SECRET],
        ),
    ]
}

/// Logs in and sends a few operations. If the login contains a signature, adds it to `secrets`.
fn try_login(mut client: RawClient, login: &str, secrets: &mut Vec<String>) {
    let nonce = client.info()["nonce"].as_str().unwrap_or_default();
    let signature = Nkey::new(1).sign(nonce);
    if login.contains("%SIG%") {
        secrets.push(signature.clone());
    }
    let login = login.replace("%SIG%", &signature);
    let _ = client.try_send(login.clone() + "SUB a 1\r\nPUB a 0\r\n\r\nPUB b 0\r\n\r\nSUB b 2\r\n");
    // Repeats the login on the same connection.
    let _ = client.try_send(login + "PING\r\n");
    let _ = client.has_more(std::time::Duration::from_millis(1));
    client.half_close();
    client.read_to_end();
}

/// Collects the server's monitoring responses, thread names, command line and log, each labelled
/// with its source.
fn visible_texts(server: &Server) -> Vec<(String, String)> {
    let mut shown: Vec<_> = PAGES
        .map(|page| (page.to_owned(), server.http(page).text()))
        .into();
    let proc = format!("/proc/{}", server.pid());
    for task in fs::read_dir(format!("{proc}/task")).expect("a living server") {
        let comm = task.expect("a thread").path().join("comm");
        shown.push((
            comm.display().to_string(),
            fs::read_to_string(&comm).unwrap_or_default(),
        ));
    }
    let cmdline = fs::read(format!("{proc}/cmdline")).expect("a living server");
    shown.push((
        "cmdline".to_owned(),
        String::from_utf8_lossy(&cmdline).into_owned(),
    ));
    let lines = server.log();
    shown.extend(
        lines
            .lines()
            .enumerate()
            .map(|(at, line)| (format!("log line {}", at + 1), line.to_owned())),
    );
    shown
}

/// Runs a test case's logins, then searches all server output for leaked secrets.
///
/// Returns the number of logins and a description of each leak.
fn run_case(
    builder: Builder,
    case: &LoginCase,
    open: impl Fn(&Server) -> RawClient,
) -> (usize, Vec<String>) {
    let server = builder.args(&case.args).args(&["-DV"]).monitor().start();
    let mut secrets = case.secrets.clone();
    for _ in 0..ROUNDS {
        for login in &case.logins {
            try_login(open(&server), login, &mut secrets);
        }
    }
    // This client stays connected, so that the monitoring pages show it.
    let mut staying = open(&server);
    let login = case.logins[0].clone();
    staying.send(login + "SUB a 1\r\n");
    staying.ping_and_read();
    let mut hits = Vec::new();
    for (place, text) in visible_texts(&server) {
        for secret in secrets.iter().filter(|secret| text.contains(*secret)) {
            hits.push(format!("{secret} in {place}: {text}"));
        }
    }
    (ROUNDS * case.logins.len(), hits)
}

/// Searches the server's writable memory for `texts` and returns each match with its memory region.
/// Returns `None` if the system denies access.
fn find_in_memory(server: &Server, texts: &[&str]) -> Option<Vec<String>> {
    let proc = format!("/proc/{}", server.pid());
    let memory = File::open(format!("{proc}/mem")).ok()?;
    let maps = fs::read_to_string(format!("{proc}/maps")).ok()?;
    let mut found = Vec::new();
    let mut bytes = 0;
    for region in maps.lines().filter(|line| line.contains(" rw-p ")) {
        let (range, _) = region.split_once(' ')?;
        let (start, end) = range.split_once('-')?;
        let address = |text| u64::from_str_radix(text, 16).expect("an address");
        let (start, end) = (address(start), address(end));
        let mut content = vec![0; usize::try_from(end - start).expect("an address")];
        // Some regions belong to devices.
        if memory.read_exact_at(&mut content, start).is_ok() {
            // Most pages are unused.
            let pages = content.chunks(4096).filter(|page| **page != [0; 4096]);
            let used = pages.collect::<Vec<_>>().concat();
            bytes += used.len();
            let used = String::from_utf8_lossy(&used);
            let hits = texts.iter().filter(|text| used.contains(**text));
            found.extend(hits.map(|text| format!("{text} in {region}")));
        }
    }
    (bytes > 0).then_some(found)
}

fn assert_no_hits(driver: Driver, what: &str, logins: usize, hits: &[String]) {
    println!(
        "A5 {}: {logins} logins {what}, {} hits",
        driver.name(),
        hits.len()
    );
    assert!(hits.is_empty(), "{}", hits.join("\n"));
}

#[test]
fn a5_no_secret_is_shown() {
    both_drivers(|driver| {
        let mut logins = 0;
        let mut hits = Vec::new();
        for case in login_cases() {
            let builder = Server::with(driver).conf(&case.conf);
            let (count, found) = run_case(builder, &case, Server::bare_client);
            logins += count;
            hits.extend(found);
        }
        assert!(logins >= 200, "{logins}");
        assert_no_hits(driver, "in the clear", logins, &hits);
    });
}

#[test]
fn a5_no_secret_is_shown_over_tls() {
    both_drivers(|driver| {
        let authority = Authority::new();
        let config = TlsClient::new(&authority).config();
        let case = login_cases().remove(2);
        let builder = tls_builder(driver, &authority, "", &case.conf);
        let (logins, hits) = run_case(builder, &case, |server| {
            RawClient::connect_tls(server.address(), &config)
        });
        assert_no_hits(driver, "over TLS", logins, &hits);
    });
}

/// A reload must not leak secrets from the old configuration, the new one, or an invalid one.
#[test]
fn a5_no_secret_is_shown_by_a_reload() {
    both_drivers(|driver| {
        let user = |secret: &str| format!("authorization {{ user: u, password: \"{secret}\" }}\n");
        let server = Server::with(driver)
            .conf(&user(PASSWORD))
            .args(&["-DV"])
            .monitor()
            .start();
        let mut secrets = Vec::new();
        for (conf, secret) in [
            (user(WRONG_SECRET), WRONG_SECRET),
            (format!("authorization {{ token: \"{TOKEN}\" }}\n"), TOKEN),
            (
                format!("authorization {{ users: [{{user: u, password: \"{HASH}\"}}] }}\n"),
                "s3cret",
            ),
            (user(PASSWORD), PASSWORD),
        ] {
            reload(&server, &conf);
            let fields = if secret == TOKEN {
                "auth_token"
            } else {
                "pass"
            };
            let login = connect_line(&format!(r#""user":"u","{fields}":"{secret}""#));
            try_login(server.bare_client(), &login, &mut secrets);
            reload_fails(
                &server,
                &format!("{conf}authorization {{ token: [\"{secret}\"] }}\n"),
                "Failed",
            );
        }
        let mut hits = Vec::new();
        for (place, text) in visible_texts(&server) {
            for secret in [PASSWORD, WRONG_SECRET, TOKEN, "s3cret", HASH] {
                if text.contains(secret) {
                    hits.push(format!("{secret} in {place}: {text}"));
                }
            }
        }
        assert_no_hits(driver, "between reloads", 4, &hits);
    });
}

#[test]
fn a5_no_secret_in_configuration_errors() {
    both_drivers(|driver| {
        let mut hits = Vec::new();
        for conf in [
            format!("authorization {{ user: u, password: \"{PASSWORD}\", token: \"{TOKEN}\" }}"),
            format!("authorization {{ user: u, password: [\"{PASSWORD}\"] }}"),
            format!("authorization {{ user: u, password: {{ \"{PASSWORD}\": 1 }} }}"),
            format!("authorization {{ users: [{{user: u, passwort: \"{PASSWORD}\"}}] }}"),
            format!("authorization {{ users: [{{password: \"{PASSWORD}\"}}] }}"),
            format!("authorization {{ users: [{{nkey: U, password: \"{PASSWORD}\"}}] }}"),
            format!("authorization {{ users: \"{PASSWORD}\" }}"),
            format!("authorization {{ token: \"{TOKEN}\", users: [] }}"),
            format!("authorization {{ token: [{SLOW_HASH}] }}"),
            format!("authorization {{ user: u, password: {HASH} token: x }}"),
        ] {
            let server = Server::with(driver)
                .conf(&conf)
                .try_start(std::time::Duration::from_secs(10));
            let log = match server {
                Ok(server) => server.log(),
                Err(failed) => failed.log,
            };
            for secret in [
                PASSWORD,
                TOKEN,
                HASH,
                SLOW_HASH,
                &HASH[7..],
                &SLOW_HASH[7..],
            ] {
                if log.contains(secret) {
                    hits.push(format!("{secret} for {conf}: {log}"));
                }
            }
        }
        assert_no_hits(driver, "that a configuration does not allow", 10, &hits);
    });
}

#[test]
fn configured_passwords_do_not_stay_in_memory() {
    both_drivers(|driver| {
        let conf = |number: u32| {
            format!(
                "SHARED: \"geteilt-{number}-47110\"
            authorization {{ users = [
                {{user: plain, password: unverpackt-{number}-47110}}
                {{user: quoted, password: \"verpackt-{number}-47110\"}}
                {{user: single, password: 'einfach-{number}-47110'}}
                {{user: variable, password: $SHARED}}
            ] }}
            include \"more.conf\""
            )
        };
        let names = ["geteilt", "unverpackt", "verpackt", "einfach"];
        let passwords = |number: u32| names.map(|name| format!("{name}-{number}-47110"));
        let server = Server::with(driver)
            .file("more.conf", "server_name: sichtbar-47110")
            .conf(&conf(1))
            .start();
        // Other threads may still use the old configuration for a moment.
        let check = |number: u32| {
            let passwords = passwords(number);
            let texts: Vec<&str> = passwords.iter().map(String::as_str).collect();
            let mut found = Vec::new();
            for _ in 0..10 {
                found = find_in_memory(&server, &texts).unwrap_or_default();
                if found.is_empty() {
                    return;
                }
                thread::sleep(Duration::from_millis(100));
            }
            panic!("{found:?}");
        };
        let Some(found) = find_in_memory(&server, &["sichtbar-47110"]) else {
            println!("skipped: the system does not allow reading the memory of the server");
            return;
        };
        assert!(!found.is_empty(), "the search finds nothing");
        check(1);
        server.rewrite_conf(&conf(2));
        let mark = server.log_mark();
        server.signal(Signal::HUP);
        let reloaded = "Reloaded server configuration";
        server.wait_log_since(mark, reloaded, Duration::from_secs(20));
        assert!(server.log()[mark..].contains("authorization users"));
        check(1);
        check(2);
        server.login(&login_json("plain", "unverpackt-2-47110"));
    });
}
