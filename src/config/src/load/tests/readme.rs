//! Examples in the README of gnatsd 1.2.0, except those about mkpasswd and signals.

use std::time::Duration;

use gnatsd_core::auth::Secret;
use gnatsd_core::permissions::Rules;

use super::*;

/// Example configuration that uses most of the options.
const FULL_EXAMPLE: &str = r#"
listen: localhost:4242 # host/port to listen for client connections

http: localhost:8222 # HTTP monitoring port

# Authorization for client connections
authorization {
  user:     derek
  # ./util/mkpasswd -p T0pS3cr3t
  password: $2a$11$W2zko751KUvVy59mUTWmpOdWjpEm5qhcCZRd05GjI/sSOT.xtiHyG
  timeout:  1
}

# Cluster definition

cluster {

  listen: localhost:4244 # host/port for inbound route connections

  # Authorization for route connections
  authorization {
    user: route_user
    # ./util/mkpasswd -p T0pS3cr3tT00!
    password: $2a$11$xH8dkGrty1cBNtZjhPeWJewu/YPbSU.rXJWmS6SFilOBXzmZoMk9m
    timeout: 0.5
  }

  # Routes are actively solicited and connected to from this server.
  # Other servers can connect to us if they supply the correct credentials
  # in their routes definitions from above.

  routes = [
    nats-route://user1:pass1@127.0.0.1:4245
    nats-route://user2:pass2@127.0.0.1:4246
  ]
}

# logging options
debug:   false
trace:   true
logtime: false
log_file: "/tmp/nats-server.log"

# pid file
pid_file: "/tmp/nats-server.pid"

# Some system overides

# max_connections
max_connections: 100

# max_subscriptions (per connection)
max_subscriptions: 1000

# maximum protocol control line
max_control_line: 512

# maximum payload
max_payload: 65536

# Duration the server can block on a socket write to a client.  Exceeding the
# deadline will designate a client as a slow consumer.
write_deadline: "2s"
"#;

/// Example configuration that defines user permissions through variables.
const USERS: &str = r#"
authorization {
  ADMIN = {
    publish = ">"
    subscribe = ">"
  }
  REQUESTOR = {
    publish = ["req.foo", "req.bar"]
    subscribe = "_INBOX.>"
  }
  RESPONDER = {
    subscribe = ["req.foo", "req.bar"]
    publish = "_INBOX.>"
  }
  DEFAULT_PERMISSIONS = {
    publish = "SANDBOX.*"
    subscribe = ["PUBLIC.>", "_INBOX.>"]
  }

  PASS: abcdefghijklmnopqrstuvwxwz0123456789
  users = [
    {user: joe,     password: foo,   permissions: $ADMIN}
    {user: alice,   password: bar,   permissions: $REQUESTOR}
    {user: bob,     password: $PASS, permissions: $RESPONDER}
    {user: charlie, password: bar}
  ]
}
"#;

/// Example configuration for a cluster seed server.
const SEED: &str = "
# Cluster Seed Node

listen: 127.0.0.1:4222
http: 8222

cluster {
  listen: 127.0.0.1:4248
}
";

#[test]
fn full_example() {
    let (_folder, path) = conf(FULL_EXAMPLE);
    let Resolved {
        options, warnings, ..
    } = resolved(&["-c", &path]);
    assert_eq!(warnings, [""; 0]);
    let cluster = options.cluster.clone().expect("a cluster");
    assert_eq!((cluster.port, cluster.user.as_str()), (4244, "route_user"));
    let routes: Vec<&str> = cluster.routes.iter().map(|url| url.host.as_str()).collect();
    assert_eq!(routes, ["127.0.0.1", "127.0.0.1"]);
    let mut expected = Options {
        host: "localhost".to_owned(),
        port: 4242,
        http_host: "localhost".to_owned(),
        http_port: 8222,
        trace: true,
        logtime: false,
        log_file: Some("/tmp/nats-server.log".into()),
        pid_file: Some("/tmp/nats-server.pid".into()),
        max_connections: 100,
        config_file: Some(path.into()),
        cluster: Some(cluster),
        ..Options::default()
    };
    expected.limits.subscriptions_max = 1000;
    expected.limits.control_line_bytes_max = 512;
    expected.limits.payload_bytes_max = 65536;
    expected.limits.write_deadline = Duration::from_secs(2);
    expected.authorization.user = "derek".to_owned();
    expected.authorization.password =
        Secret::new("$2a$11$W2zko751KUvVy59mUTWmpOdWjpEm5qhcCZRd05GjI/sSOT.xtiHyG");
    expected.authorization.timeout = Duration::from_secs(1);
    assert_eq!(options, expected);
}

#[test]
fn users_with_permissions() {
    let (_folder, path) = conf(USERS);
    let users = options(&["-c", &path]).authorization.users.unwrap();
    let names: Vec<&str> = users.iter().map(|user| user.name.as_str()).collect();
    assert_eq!(names, ["joe", "alice", "bob", "charlie"]);
    assert_eq!(
        users[2].password.reveal(),
        "abcdefghijklmnopqrstuvwxwz0123456789"
    );
    let allowed = |rules: &Option<Rules>| {
        let rules = rules.as_ref().unwrap();
        [&rules.publish, &rules.subscribe].map(|side| {
            let entries = side.allow.iter().flatten();
            let subjects: Vec<&str> = entries.map(|entry| &*entry.subject).collect();
            subjects.join(" ")
        })
    };
    for (user, expected) in users.iter().zip([
        [">", ">"],
        ["req.foo req.bar", "_INBOX.>"],
        ["_INBOX.>", "req.foo req.bar"],
        ["SANDBOX.*", "PUBLIC.> _INBOX.>"],
    ]) {
        assert_eq!(allowed(&user.permissions), expected, "{}", user.name);
    }
}

#[test]
fn cluster_of_two_servers() {
    let (_folder, path) = conf(SEED);
    let Resolved {
        options, warnings, ..
    } = resolved(&["-config", &path, "-D"]);
    assert_eq!((options.host.as_str(), options.port), ("127.0.0.1", 4222));
    assert_eq!((options.http_port, options.debug), (8222, true));
    assert_eq!(warnings, [""; 0]);
    let address = |options: Options| {
        let cluster = options.cluster.expect("a cluster");
        (cluster.host, cluster.port, cluster.routes.len())
    };
    assert_eq!(address(options), ("127.0.0.1".to_owned(), 4248, 0));
    let line = "-p 5222 -cluster nats://localhost:5248 -routes nats://localhost:4248 -D";
    let second = resolved(&line.split(' ').collect::<Vec<_>>()).options;
    assert_eq!(address(second), ("localhost".to_owned(), 5248, 1));
}

#[test]
fn logins() {
    let hash = "$2a$11$UP3xizk94sWF9SHF/wkklOfBT9jphTGNrhZqz2OHoBdk9yO1kvErG";
    for (text, flags) in [
        (
            "authorization {\n  user:        derek\n  password: T0pS3cr3t\n  timeout:  1\n}",
            "--user derek --pass T0pS3cr3t",
        ),
        (
            "authorization {\n  #cleartext\n  token:   S3Cr3T0k3n!\n  timeout: 1\n}",
            "-auth S3Cr3T0k3n!",
        ),
        (
            &format!("authorization {{\n  token:    {hash}\n  timeout: 1\n}}"),
            &format!("--auth {hash}"),
        ),
    ] {
        let (_folder, path) = conf(text);
        let by_flags = options(&flags.split(' ').collect::<Vec<_>>()).authorization;
        assert_ne!(by_flags, Authorization::default(), "{flags}");
        let by_file = Authorization {
            timeout: by_flags.timeout,
            ..options(&["-c", &path]).authorization
        };
        assert_eq!(by_file, by_flags, "{text}");
    }
}

#[test]
fn tls() {
    let certs = "./test/configs/certs";
    let (cert, key) = (
        format!("--tlscert={certs}/server-cert.pem"),
        format!("--tlskey={certs}/server-key.pem"),
    );
    let ca = format!("--tlscacert={certs}/ca.pem");
    let simple = TlsOptions {
        cert_file: format!("{certs}/server-cert.pem"),
        key_file: format!("{certs}/server-key.pem"),
        ..TlsOptions::default()
    };
    assert_eq!(options(&["--tls", &cert, &key]).tls, Some(simple.clone()));
    let verifying = TlsOptions {
        ca_file: Some(format!("{certs}/ca.pem")),
        verify: true,
        ..simple
    };
    let by_flags = options(&["--tlsverify", &cert, &key, &ca]).tls;
    assert_eq!(by_flags, Some(verifying.clone()));
    let text = format!(
        "tls {{\n  cert_file: \"{certs}/server-cert.pem\"\n  key_file:  \"{certs}/server-key.pem\"\n  \
         ca_file:   \"{certs}/ca.pem\"\n  verify:    true\n}}\n"
    );
    let (_folder, path) = conf(&text);
    let by_file = options(&["-c", &path]).tls.map(|tls| TlsOptions {
        position: None,
        ..tls
    });
    assert_eq!(by_file, Some(verifying));
}
