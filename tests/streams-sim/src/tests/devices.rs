//! Random histories of MQTT devices, and the proof that their checks can fail.

use std::panic::catch_unwind;

use gnatsd_streams::interface::Mutant;

use crate::history::{Flaw, run_with_devices};
use crate::{Shape, Tally, run, run_many};

#[test]
fn sessions_of_devices_keep_all_promises() {
    let seeds = 1..=gnatsd_tiers::seeds(40, 2000);
    let summary = run_many(Shape::Mqtt, seeds, None, false, 3);
    assert_eq!(summary.failures, []);
    for event in [
        "clusters",
        "delayed wills",
        "demanded wills",
        "expired sessions",
        "full windows",
        "moved devices",
        "power failures",
        "promised deliveries",
        "repeated deliveries",
        "repeated packets of publishers",
        "resumed sessions",
        "retained copies",
        "single servers",
        "stepdowns",
        "takeovers",
    ] {
        let tally = &summary.tally;
        assert!(tally.get(event) >= Some(&2), "few {event}: {tally:?}");
    }
}

/// Asserts that a planted fault lets a sound history fail with a text that contains `expected`.
#[track_caller]
fn assert_found(mutant: Option<Mutant>, flaw: Option<Flaw>, expected: &str) {
    let is_found = (1..=2000).any(|seed| {
        let history = || run_with_devices(seed, mutant, flaw, false, &mut Tally::new());
        let panic = catch_unwind(history).err();
        let text = panic.and_then(|it| it.downcast::<String>().ok());
        text.is_some_and(|it| it.contains(expected))
            && run(Shape::Mqtt, seed, None, false, &mut Tally::new()).is_ok()
    });
    assert!(is_found, "no history fails with {expected:?}");
}

#[test]
fn second_delivery_with_qos_2_is_found() {
    assert_found(None, Some(Flaw::ForgetsIdentifiers), "arrives twice");
}

#[test]
fn lost_session_is_found() {
    assert_found(None, Some(Flaw::AsksForCleanSessions), "session present");
}

#[test]
fn session_that_does_not_expire_is_found() {
    assert_found(None, Some(Flaw::AsksForNoExpiry), "session present: true");
    assert_found(None, Some(Flaw::AsksForNoExpiry), "keeps the consumer");
}

#[test]
fn early_will_is_found() {
    assert_found(None, Some(Flaw::AsksForNoDelay), "comes early");
}

#[test]
fn delivery_beyond_the_receive_maximum_is_found() {
    assert_found(None, Some(Flaw::AsksForNoLimit), "Receive Maximum");
}

#[test]
fn message_that_is_acknowledged_before_its_sync_is_missed() {
    assert_found(Some(Mutant::EarlyAcknowledgement), None, "never gets");
}
