//! Tests of the server definitions and of the server commands.

use super::*;

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn repository_server_list_is_valid() {
    let peers = from_json(include_str!("../../../peers.json")).unwrap();
    let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "uring",
            "epoll",
            "debian",
            "newest",
            "gnatsd-1x",
            "floor",
            "js-floor"
        ]
    );
    let (stream_floor, peers) = peers.split_last().unwrap();
    for (load, is_supported) in [("js-sync1-2m", true), ("js-get-2m", false), ("pub", false)] {
        assert_eq!(stream_floor.supports(&load.parse().unwrap()), is_supported);
    }
    for peer in peers {
        let has_port = peer.command.iter().any(|word| word == PORT);
        assert!(has_port, "{}", peer.name);
        let is_floor = peer.name == "floor";
        assert_eq!(peer.install.is_none(), is_floor, "{}", peer.name);
        assert_eq!(peer.takes_configuration(), !is_floor, "{}", peer.name);
        for unknown in ["queue", "handshakes", "logins"] {
            assert_eq!(peer.supports(&unknown.parse().unwrap()), !is_floor);
        }
        for known in ["pub:16", "reqrep8:16", "paced9x3:16", "fanout100:1024"] {
            assert!(
                peer.supports(&known.parse().unwrap()),
                "{} {known}",
                peer.name
            );
        }
    }
}

#[test]
fn commands_on_the_command_line() {
    let sources = ["a=sh -p {port}".to_owned(), "b=sh".to_owned()];
    let peers = read(&sources, &[]).unwrap();
    assert_eq!(peers[0].command, words("sh -p {port}"));
    let peers = read(&sources, &["b".to_owned()]).unwrap();
    assert_eq!(peers.len(), 1);
    assert!(read(&sources, &["c".to_owned()]).is_err());
    let again = [sources[0].clone(), sources[1].clone(), "a=cat".to_owned()];
    let peers = read(&again, &[]).unwrap();
    assert_eq!((peers.len(), &peers[0].command[..]), (2, &words("cat")[..]));
}

#[test]
fn missing_servers_are_skipped_unless_requested() {
    let sources = words("a=sh b=./no/such/program");
    assert_eq!(select(&sources, &[], false).unwrap().len(), 1);
    let both = words("a b");
    assert_eq!(select(&sources, &both, true).unwrap().len(), 1);
    assert!(select(&sources, &both, false).is_err());
    assert_eq!(select(&sources, &words("c a"), true).unwrap()[0].name, "a");
    assert!(select(&sources[1..], &[], false).is_err());
}

#[test]
fn exclusion_notice_names_the_install_command() {
    let peer = Peer {
        name: "x".to_owned(),
        install: Some("make x".to_owned()),
        ..Peer::default()
    };
    assert_eq!(
        peer.exclusion_notice(&"gone"),
        "x left out: gone; to have it: make x"
    );
}

#[test]
fn placeholders_are_expanded() {
    let substitutions = Substitutions {
        port: 7,
        monitor: 8,
        config: "/x",
    };
    assert_eq!(substitutions.expand("{port}").unwrap(), "7");
    assert_eq!(
        substitutions.expand("127.0.0.1:{port}").unwrap(),
        "127.0.0.1:7"
    );
    assert_eq!(substitutions.expand("{monitor}").unwrap(), "8");
    assert_eq!(
        substitutions.expand("--config={config}").unwrap(),
        "--config=/x"
    );
    assert!(substitutions.expand("$PERF_NO_SUCH_VARIABLE").is_err());
    let peer = Peer {
        command: words("no-such-program|{perf} floor --port {port}"),
        ..Peer::default()
    };
    assert_eq!(peer.as_listed()[..2], words("{perf} floor"));
    let nothing = Demands::default();
    let found = peer.words(nothing, &substitutions).unwrap();
    assert_eq!(found[1..], words("floor --port 7"));
}

#[test]
fn configuration_is_passed_only_if_needed() {
    let substitutions = Substitutions {
        port: 7,
        monitor: 8,
        config: "/x",
    };
    let nothing = Demands::default();
    let secure = Demands {
        requires_tls: true,
        ..nothing
    };
    let mut peer = Peer {
        command: words("sh {port}"),
        config: words("-c {config}"),
        demands: secure,
        ..Peer::default()
    };
    assert_eq!(
        peer.words(secure, &substitutions).unwrap()[1..],
        words("7 -c /x")
    );
    assert_eq!(
        peer.words(nothing, &substitutions).unwrap()[1..],
        words("7")
    );
    assert_eq!(peer.as_listed()[1..], words("{port} -c {config}"));
    peer.config.clear();
    assert!(peer.words(secure, &substitutions).is_err() && !peer.takes_configuration());
    peer.command = words("sh --config={config}");
    for demands in [nothing, secure] {
        let found = peer.words(demands, &substitutions).unwrap();
        assert_eq!(found[1..], words("--config=/x"));
    }
}

#[test]
fn invalid_server_lists_are_rejected() {
    for text in [
        "{}",
        "[1]",
        "[{\"name\":\"a\"}]",
        "[{\"name\":\"a\",\"command\":[]}]",
        "[{\"name\":\"a\",\"command\":[\"b\"],\"install\":1}]",
        "[{\"name\":\"a\",\"command\":[\"b\"],\"shapes\":[1]}]",
        "[{\"name\":\"a\",\"command\":[\"b\"],\"config\":\"-c\"}]",
        "[",
    ] {
        assert!(from_json(text).is_err(), "{text}");
    }
}
