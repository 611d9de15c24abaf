//! Test case T4: the size of the TLS records must not affect how the server handles the data.

use std::time::Duration;

use gnatsd_support::{
    Authority, Body, Checker, RawClient, TlsClient, is_soak_run, long, on_shards,
};
use rustls::version::{TLS12, TLS13};

use super::tls_builder;
use crate::protocol_hostile::transcripts::{CONF, NAME_BYTES, Outcome, TRANSCRIPTS};

/// Returns the TLS record sizes to test, in plaintext bytes.
fn record_sizes() -> Vec<usize> {
    if is_soak_run() {
        (1..=64).collect()
    } else {
        vec![1, 2, 3, 7, 13, 33, 64]
    }
}

#[test]
fn t4_transcripts_in_small_records() {
    on_shards(&[1, 2], |driver, cores| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", CONF)
            .cores(cores)
            .start();
        let mut number = 0;
        for (at, size) in record_sizes().into_iter().enumerate() {
            let version = [&TLS13, &TLS12][at % 2];
            // These connections resume the same TLS session.
            let config = TlsClient::new(&authority).version(version).config();
            for (input, output, end) in TRANSCRIPTS {
                let name = format!("{number:0NAME_BYTES$}");
                number += 1;
                let mut client = RawClient::connect_tls(server.address(), &config);
                client.send_records(input.replace('@', &name), size);
                // This shows the transcript if the test fails.
                println!("records of {size}: {input:?}");
                let output = output.concat().replace('@', &name);
                match end {
                    Outcome::Closed => client.expect_last(output),
                    Outcome::Open => {
                        client.send_records("PI", 1);
                        client.send_records("NG\r\n", size);
                        client.expect(output + "PONG\r\n");
                    }
                }
            }
        }
        println!(
            "T4 {} x{cores}: {number} conversations, 0 differences",
            driver.name()
        );
    });
}

/// Sends numbered messages and PINGs in TLS records of 1 to 64 plaintext bytes.
#[test]
fn t4_messages_and_pings_in_records() {
    on_shards(&[1, 2], |driver, cores| {
        let authority = Authority::new();
        let server = tls_builder(driver, &authority, "", "").cores(cores).start();
        let run = u64::from(server.pid());
        let config = TlsClient::new(&authority).config();
        let mut client = server.tls_client(&config);
        client.set_timeout(Duration::from_secs(30));
        client.subscribe("records", 1);
        let mut checker = Checker::new(run);
        let watch = checker.watch("records");
        let mut sequence = 0;
        let per_size = long(4, 40);
        for size in 1..=64 {
            let mut bytes = Vec::new();
            for _ in 0..per_size {
                let body = Body {
                    run,
                    publisher: 0,
                    sequence,
                };
                bytes.extend(
                    body.publish("records", Body::BYTES_MIN + sequence as usize * 31 % 700),
                );
                bytes.extend(b"PING\r\n");
                sequence += 1;
            }
            client.send_records(&bytes, size);
            for _ in 0..per_size {
                checker.received(watch, 0, &client.message().payload);
                client.expect("PONG\r\n");
            }
        }
        checker.must(watch, 0, 0..sequence);
        let report = checker.finish();
        println!(
            "T4 {} x{cores}: {sequence} messages, {report}",
            driver.name()
        );
        report.assert_six_zeros("T4");
    });
}
