//! Tests for the rules that concern several accounts, or accounts and logins.

use crate::changes::changes;
use crate::flags;
use crate::load::finish;
use crate::test_support::{errors, read_options, read_text, resolve, warnings};

const ONLY_SYSTEM: &str = "accounts { S { users: [{user: s, pass: p}] } }\nsystem_account: S\n";

/// Returns `name@account` for each user, with `!` if the user has permissions.
fn users(text: &str) -> Vec<String> {
    let users = read_options(text).authorization.users.unwrap();
    let shown = users.iter().map(|user| {
        let mark = if user.permissions.is_some() { "!" } else { "" };
        let account = user.account.as_deref().unwrap_or("$G");
        format!("{}@{account}{mark}", user.name)
    });
    shown.collect()
}

#[test]
fn default_permissions_stay_in_their_account_in_any_order() {
    let accounts = "accounts { A { users: [{user: a, pass: p}], default_permissions { pub: x } }\n\
                    B { users: [{user: b, pass: p}] } }\n";
    let default = "authorization { users: [{user: g, pass: p}], permissions { pub: y } }\n";
    for text in [[accounts, default].concat(), [default, accounts].concat()] {
        assert_eq!(users(&text), ["g@$G!", "a@A!", "b@B"]);
    }
}

#[test]
fn only_in_an_account_a_missing_list_allows_everything() {
    let denials = |block: &str, permissions: &str| {
        let users = format!("users: [{{user: a, pass: p, permissions {{ {permissions} }} }}]");
        let text = block.replace('@', &users);
        let mut users = read_options(&text).authorization.users.unwrap();
        let rules = users.remove(0).permissions.unwrap();
        let denies = [rules.publish, rules.subscribe].map(|side| side.allow == Some(Vec::new()));
        (denies, warnings(&text).len())
    };
    let (account, default) = ("accounts { A { @ } }", "authorization { @ }");
    assert_eq!(denials(default, "pub: x"), ([false, true], 1));
    let [with_mqtt, account_with_mqtt] =
        [default, account].map(|it| format!("{it}, mqtt {{ port: 1 }}"));
    assert_eq!(denials(&with_mqtt, "pub: x, sub: []"), ([false, true], 1));
    assert_eq!(denials(&account_with_mqtt, "pub: x"), ([false, false], 0));
    assert_eq!(denials(account, "pub: x"), ([false, false], 0));
    assert_eq!(denials(account, "sub: []"), ([false, true], 1));
    assert_eq!(
        denials(account, "sub: x, allow_responses: true"),
        ([true, false], 0)
    );
}

#[test]
fn a_user_has_one_account_and_a_password() {
    let a = "accounts { A { users: [{user: a, pass: p}] }\n";
    for (more, error) in [
        (
            "B { users: [{user: a, pass: q}] } }",
            "t.conf:2:13: Duplicate user \"a\" detected",
        ),
        (
            "}, authorization { users: [{user: a, pass: q, clients: MQTT}] }",
            "t.conf:1:24: Duplicate user \"a\" detected",
        ),
        (
            "}, authorization { token: t }",
            "t.conf:1:24: Can not have a token and a users array",
        ),
        (
            "}, authorization { user: u, pass: p }",
            "t.conf:1:24: Can not have a single user/pass and a users array",
        ),
        ("B { users: [{user: b}] } }", "t.conf:2:13: "),
    ] {
        let errors = errors(&[a, more].concat());
        assert!(
            errors.len() == 1 && errors[0].starts_with(error),
            "{errors:?}"
        );
    }
    let guest = "B { users: [{user: b}] } }\nno_auth_user: b";
    assert_eq!(users(&[a, guest].concat()), ["a@A", "b@B"]);
}

#[test]
fn users_who_cannot_log_in_leave_the_server_closed() {
    assert_eq!(users("accounts { A { users: [] } }"), [""; 0]);
    let options = read_options("accounts { A { users: [] } }\nauthorization { token: t }");
    assert_eq!(options.authorization.users, None);
}

#[test]
fn only_a_lone_system_account_admits_anonymous_clients() {
    let admits = |text: &str| read_options(text).authorization.admits_anonymous;
    assert!(admits(ONLY_SYSTEM));
    assert!(admits(&[ONLY_SYSTEM, "mappings { a: b }"].concat()));
    assert!(admits("accounts { $SYS { users: [{user: s, pass: p}] } }"));
    let warnings = resolve(ONLY_SYSTEM).unwrap().warnings;
    assert!(
        warnings
            .iter()
            .any(|line| line.starts_with("Only the system"))
    );
    assert!(!admits("accounts { S { users: [{user: s, pass: p}] } }"));
    for more in [
        "accounts { A {}, S { users: [{user: s, pass: p}] } }",
        "authorization { timeout: 3 }",
        "authorization { users: [] }",
        "no_auth_user: s",
    ] {
        assert!(!admits(&[ONLY_SYSTEM, more].concat()), "{more}");
    }
    let (draft, findings) = read_text(ONLY_SYSTEM).ok().unwrap();
    let given = flags::parse(vec!["--auth=t".into()]).unwrap().given;
    let options = finish(&given, draft, findings).unwrap().options;
    assert!(!options.authorization.admits_anonymous);
}

#[test]
fn a_misspelled_login_does_not_admit_anonymous_clients() {
    assert_eq!(errors(&[ONLY_SYSTEM, "token: secret"].concat()).len(), 1);
}

#[test]
fn variables_are_neither_accounts_nor_options() {
    let text = "SYSTEM: secret, ACCOUNTS: [B], MAPS: {pub: x, sub: x}\n\
                accounts { ROLE: {pub: x, sub: x}, B {}\n\
                A { users: [{user: a, pass: $SYSTEM, permissions: $ROLE}]\n\
                default_permissions: $MAPS, exports: [{stream: x, accounts: $ACCOUNTS}] } }";
    let accounts = read_options(text).accounts;
    assert!(accounts.accounts.iter().map(|a| &*a.name).eq(["B", "A"]));
    assert_eq!(accounts.system.as_deref(), Some("$SYS"));
}

#[test]
fn the_last_of_two_equal_keys_counts_with_a_warning() {
    let text = "accounts { A { limits { max_conn: 1 } }\nA {} }";
    assert_eq!(read_options(text), read_options("accounts: [A]"));
    let expected = "t.conf:1:12: \"A\" counts for nothing, it is given again at t.conf:2:1";
    assert_eq!(warnings(text), [expected]);
}

#[test]
fn all_mistakes_have_their_lines() {
    let text = "accounts {\n\
        P { exports: [{stream: \"x.*\", accounts: [A]}] }\n\
        A { imports: [\n{stream: {account: P, subject: \"x.*\"}, to: y}\n] }\n\
        B { imports: [{}\n{stream: {account: P, subject: x.a}}] }\n\
        \"C D\" {} }\n\
        mappings { a: \"{{nofn(1)}}\" }";
    let mut errors = errors(text);
    errors.sort();
    assert_eq!(
        errors,
        [
            "t.conf:4:1: Error adding stream import \"x.*\": invalid local subject \"y\": not using \
             all of the token wildcards",
            "t.conf:7:1: Error adding stream import \"x.a\": stream import not authorized: \"P\" does \
             not export it to \"B\"",
            "t.conf:8:1: account \"C D\" needs a name that is a subject without blanks and wildcards",
            "t.conf:9:12: Error adding mapping for \"a\": unknown function in \"{{nofn(1)}}\"",
        ]
    );
}

#[test]
fn a_reload_changes_accounts_but_not_the_system_account() {
    let old = read_options("accounts: [A, S], system: S");
    let change = |text| changes(&old, &read_options(text));
    assert_eq!(change("accounts: [A, S], system: S").unwrap(), [""; 0]);
    assert_eq!(
        change("accounts: [S], system: S").unwrap(),
        ["Reloaded: accounts"]
    );
    assert_eq!(
        change("accounts: [A, S], system: A").unwrap_err(),
        ["Config reload not supported for system_account: old=S, new=A"]
    );
}
