//! Tests of parsing, defaults and checks.

use gnatsd_core::proto::route::split_stream_reply;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::interface::{AccountLimits, ServerLimits};

/// Checks the stream `S` with these fields beside `others`.
fn stream(fields: &str, others: &[StreamConfig]) -> Result<StreamConfig, ApiError> {
    let mut config: StreamConfig = parse(format!("{{{fields}}}").as_bytes(), true)?;
    if config.name.is_empty() {
        config.name = "S".into();
    }
    let lookup = |name: &str| others.iter().find(|other| other.name == name);
    config.check(
        false,
        &ServerLimits::default(),
        &AccountLimits::default(),
        lookup,
    )?;
    config.check_overlap(others)?;
    Ok(config)
}

fn consumer(fields: &str) -> Result<ConsumerConfig, ApiError> {
    let mut config: ConsumerConfig = parse(format!("{{{fields}}}").as_bytes(), true)?;
    config.check(
        false,
        &ServerLimits::default(),
        &AccountLimits::default(),
        &stream("", &[])?,
    )?;
    Ok(config)
}

fn code<T>(result: Result<T, ApiError>) -> u16 {
    result.err().map_or(0, |error| error.err_code)
}

#[test]
fn zero_values_and_keys_in_any_case_are_accepted() {
    let fields = r#""NAME":"S","mirror":null,"placement":{"Cluster":""},"compression":"","allow_atomic":false"#;
    assert_eq!(stream(fields, &[]), stream("", &[]));
    let config = stream(r#""Metadata":{"Key":"v"}"#, &[]).unwrap();
    assert_eq!(config.metadata["Key"], "v");
}

#[test]
fn errors_name_the_field() {
    for (fields, name) in [
        (r#""max_msgs":"1""#, "max_msgs"),
        (r#""storage":"tape""#, "storage"),
        (r#""subjects":[1]"#, "subjects"),
        (r#""sources":[{"colour":1}]"#, "colour"),
        (r#""mirror":{"opt_start_time":"x"}"#, "opt_start_time"),
        (r#""template_owner":"T""#, "template_owner"),
    ] {
        let error = stream(fields, &[]).unwrap_err();
        assert!(error.description.contains(name), "{error}");
    }
    assert!(parse::<StreamConfig>(br#"{"colour":1}"#, false).is_ok());
    assert_eq!(
        code(parse::<Page>(&vec![b' '; REQUEST_BYTES_MAX + 1], false)),
        10025
    );
}

#[test]
fn returned_configurations_can_be_sent_back() {
    let inner = |value: Value| {
        value
            .to_string()
            .strip_prefix('{')
            .unwrap()
            .strip_suffix('}')
            .unwrap()
            .to_owned()
    };
    let old = stream(
        r#""subject_delete_marker_ttl":1000000000,"allow_msg_schedules":true"#,
        &[],
    )
    .unwrap();
    assert_eq!((old.max_msgs, old.duplicate_window), (-1, 120 * SECOND));
    let mut sealed = StreamConfig {
        sealed: true,
        ..old.clone()
    };
    sealed.check_update(&old).unwrap();
    assert!(sealed.deny_purge && !sealed.allow_rollup_hdrs);
    assert_eq!(code(old.clone().check_update(&sealed)), 10052);
    for config in [old, sealed] {
        assert_eq!(
            stream(&inner(json!(config.for_response())), &[]),
            Ok(config)
        );
    }
    let config = consumer(r#""ack_policy":"all","backoff":[7,8]"#).unwrap();
    assert_eq!((config.ack_wait, config.max_ack_pending), (7, 1000));
    assert_eq!(consumer(&inner(json!(config.for_response()))), Ok(config));
}

#[test]
fn bad_streams_get_their_codes() {
    let other = r#""name":"O","subjects":["o.*"],"sources":[{"name":"S"}]"#;
    let others = [stream(other, &[]).unwrap()];
    for (fields, expected) in [
        (r#""name":"a\u0000""#, 10052),
        (r#""subjects":["a\r\nPUB"]"#, 10052),
        (r#""subjects":["a.*","a.b"]"#, 10052),
        (r#""subjects":["$JS.API.x"]"#, 10052),
        (r#""subjects":["$JS.EVENT.>"]"#, 0),
        (r#""subjects":["o.x"]"#, 10065),
        (r#""num_replicas":6"#, 10052),
        (r#""mirror":{"name":"O"}"#, 10052),
        (r#""mirror":{"name":"a b","external":{}}"#, 10142),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.hub.API"}}"#,
            0,
        ),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.API.STREAM.DELETE"}}"#,
            10021,
        ),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.API"}}"#,
            10021,
        ),
        (r#""mirror":{"name":"M","external":{"api":"$JS.API.B"}}"#, 0),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.hub.API.B"}}"#,
            0,
        ),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.hub.API.STREAM"}}"#,
            10052,
        ),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.ACK.API.c"}}"#,
            10052,
        ),
        (
            r#""subject_transform":{"src":"*","dest":"p{{x}}.{{y.{{wildcard(\t1)}}"}"#,
            0,
        ),
        (r#""subject_transform":{"src":"*","dest":"{{x}}"}"#, 10156),
        (
            r#""subject_transform":{"src":"*","dest":"{{wildcard(\n1)}}"}"#,
            10156,
        ),
        (
            r#""mirror":{"name":"M","external":{"api":"$JS.hub.API.$KV.b"}}"#,
            10052,
        ),
        (r#""sources":[{"name":"M"},{"name":"M"}]"#, 10140),
        (r#""sources":[{"name":"M","filter_subject":"a b"}]"#, 10145),
        (r#""subject_transform":{"src":"*","dest":"$2"}"#, 10156),
        (r#""republish":{"dest":"$JS.API.>"}"#, 10052),
    ] {
        assert_eq!(code(stream(fields, &others)), expected, "{fields}");
    }
}

#[test]
fn bad_consumers_get_their_codes() {
    for (fields, expected) in [
        (r#""deliver_subject":"a b""#, 10112),
        (r#""deliver_subject":"$JS.ACK.x""#, 10112),
        (r#""deliver_subject":"S""#, 10081),
        (r#""filter_subjects":["a.>","a.*"]"#, 10138),
        (r#""filter_subjects":["*.b","a.*"]"#, 0),
        (r#""opt_start_seq":1"#, 10094),
        (r#""max_deliver":1,"backoff":[1,2]"#, 10116),
        (r#""priority_policy":"overflow""#, 10159),
        (r#""priority_policy":"fastest""#, 10025),
    ] {
        assert_eq!(code(consumer(fields)), expected, "{fields}");
    }
}

#[test]
fn subjects_select_the_call_also_for_a_bad_body() {
    let named = r#"{"stream_name":"S","config":{"filter_subject":"a.*"}}"#;
    for (subject, body, expected) in [
        (
            "STREAM.CREATE.S",
            r#"{"name":"S","Pedantic":true}"#,
            ("stream_create", 0),
        ),
        ("STREAM.CREATE.S", "{", ("stream_create", 10025)),
        ("STREAM.DELETE.S", "x", ("stream_delete", 10038)),
        ("STREAM.PURGE.S", "keep 1", ("stream_purge", 10025)),
        ("STREAM.MSG.GET.S", "", ("stream_msg_get", 10003)),
        ("CONSUMER.CREATE.S.c.a.*", named, ("consumer_create", 0)),
        ("CONSUMER.CREATE.S.c.b", named, ("consumer_create", 10131)),
        (
            "CONSUMER.DURABLE.CREATE.S.c",
            named,
            ("consumer_create", 10018),
        ),
        ("META.LEADER.STEPDOWN", "", ("system", 10010)),
        ("CONSUMER.REWIND.S.c", "", ("system", 10003)),
    ] {
        let (kind, request) = Request::parse(subject.as_bytes(), body.as_bytes(), true);
        assert_eq!((kind, code(request)), expected, "{subject}");
    }
}

#[test]
fn small_bodies_are_parsed_in_all_their_forms() {
    let config = consumer(r#""max_batch":5"#).unwrap();
    let batch = |body: &str| PullRequest::parse(body.as_bytes(), &config).map(|pull| pull.batch);
    for body in [" 5", r#"{"batch":5}"#, r#"{"Batch":5,"id":null,"x":1}"#] {
        assert_eq!(batch(body), Ok(5));
    }
    assert_eq!(batch("6").unwrap_err(), "409 Exceeded MaxRequestBatch of 5");
    assert_eq!(
        GetRequest::parse_direct(b"{}", false),
        Err("408 Empty Request")
    );
    assert_eq!(
        GetRequest::parse_direct(br#"{"seq":1}"#, true),
        Err("408 Bad Request")
    );
    assert_eq!(Ack::parse(br#"-NAK {"delay":5}"#), Ack::parse(b"-NAK 5ns"));
    assert_eq!(Ack::parse(b"+TERM why"), Ack::Term("why".into()));
    assert_eq!(Ttl::parse(b"2.5s"), Ok(Ttl::After(2 * SECOND)));
    assert_eq!(code(Ttl::parse(b"-2s")), 10165);
    assert_eq!(Time::parse("9999-12-31T23:59:59Z"), Some(Time(i64::MAX)));
    assert_eq!(Time::parse("0001-01-01T00:00:00Z"), Some(Time(0)));
}

#[test]
fn responses_and_advisories_have_their_type() {
    assert_eq!(
        response("x", &json!({})),
        br#"{"type":"io.nats.jetstream.api.v1.x_response"}"#
    );
    let body: Value = serde_json::from_slice(&error_response("x", &ApiError::BAD_REQUEST)).unwrap();
    assert_eq!(body["error"]["err_code"], 10003);
    let event = ConsumerEvent::Acked(Delivery::default(), 7);
    let (subject, body) = Advisory::Consumer("S", "c", event).encode("id", 1, "");
    let body: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(subject, "$JS.EVENT.METRIC.CONSUMER.ACK.S.c");
    assert_eq!(body["type"], "io.nats.jetstream.metric.v1.consumer_ack");
    assert_eq!(body.get("domain"), None);
}

#[test]
fn at_sign_in_a_name_does_not_end_the_reply_subject() {
    assert!(is_valid_name("a@b"));
    let (_, subject) = split_stream_reply(b"$JS.ACK.a@b.a@b.1.1.1.1.0@x@y").unwrap();
    assert_eq!(subject, b"x@y");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn times_and_durations_survive_their_text(bits in 0..i64::MAX, shift in 0..63) {
        let nanos = bits >> shift;
        prop_assert_eq!(Time::parse(&Time(nanos).to_string()), Some(Time(nanos)));
        prop_assert_eq!(parse_duration(GoDuration(nanos).to_string().as_bytes()), Some(nanos));
    }

    #[test]
    fn search_for_overlaps_equals_the_comparison_of_all_pairs(
        list in prop::collection::vec(r"([ab*]b?\.){0,2}[ab*>]", 0..6),
    ) {
        let meet = |a: &str, b: &str| gnatsd_core::accounts::intersection(a.as_ref(), b.as_ref());
        let expected = (0..list.len()).any(|a| (0..a).any(|b| meet(&list[a], &list[b]).is_some()));
        prop_assert_eq!(names::find_overlap(&list, &mut Default::default(), |_, _| true).unwrap().is_some(), expected);
    }
}

/// nats.java writes no blank after the colon of a header field.
#[test]
fn marker_is_recognized_with_and_without_a_blank() {
    for (field, expected) in [
        ("KV-Operation: PURGE", true),
        ("KV-Operation:PURGE", true),
        ("Nats-Marker-Reason: MaxAge", true),
        ("Nats-Marker-Reason:MaxAge", true),
        ("KV-Operation:DEL", false),
        ("Old-KV-Operation: PURGE", false),
    ] {
        let headers = format!("NATS/1.0\r\nNats-TTL:1s\r\n{field}\r\n\r\n");
        let is_marker = PublishHeaders::is_marker(headers.as_bytes());
        assert_eq!(is_marker, expected, "{field}");
    }
}

#[test]
fn key_of_a_source_ends_with_its_destinations() {
    for (field, key) in [
        ("O 7", "O"),
        ("O 7 > >", "O > >"),
        ("O 7 > > a", "O > >"),
        ("O 7 > > a YpauIvls", "O > >"),
        ("O 7 * {{ wildcard(1) }} a", "O * {{ wildcard(1) }}"),
        (
            "O 7 * a}}.{{ wildcard(1) }}.p{{ b}}",
            "O * a}}.{{ wildcard(1) }}.p{{",
        ),
        ("O 7 * {{x a.b}}", "O * {{x"),
        ("O 7 * k.{{ a hkxEXkRW", "O * k.{{"),
    ] {
        let headers = format!("NATS/1.0\r\nNats-Stream-Source: {field}\r\n\r\n");
        assert_eq!(
            PublishHeaders::parse(headers.as_bytes()).origin(),
            Some((key.to_owned(), 7))
        );
    }
}

#[test]
fn key_that_nats_server_has_cut_stands_for_its_only_source() {
    let source =
        |name, dest| json!({"name": name, "subject_transforms": [{"src": "*.*", "dest": dest}]});
    let [first, second] = ["{{ wildcard(1) }}", "{{ wildcard(2) }}"];
    let sources = [source("A", first), source("B", first), source("B", second)];
    let config = serde_json::from_value(json!({ "sources": sources })).unwrap();
    let mut positions = ["A *.* {{", "B *.* {{"]
        .map(|key| (key.to_owned(), 7))
        .into();
    source_keys::CutKeys::new(&config).complete(&mut positions);
    assert_eq!(positions, [(format!("A *.* {first}"), 7)].into());
}
