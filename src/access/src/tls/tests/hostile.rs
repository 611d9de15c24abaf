//! Tests with records that no TLS library would send.

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use proptest::collection::vec;
use proptest::prelude::*;
use rustls::ConnectionTrafficSecrets;
use rustls::version::{TLS12, TLS13};

use super::super::{Scratch, Step, TlsServer};
use super::{Certs, Link, Peer, Wire};

const HANDSHAKE: u8 = 22;
const KEY_UPDATE: u8 = 24;

/// Encrypts arbitrary records with the TLS 1.3 keys of a client.
struct Forger {
    key: LessSafeKey,
    iv: Vec<u8>,
    sequence: u64,
}

impl Forger {
    fn record(&mut self, kind: u8, content: &[u8]) -> Vec<u8> {
        let mut nonce = self.iv.clone();
        let sequence = self.sequence.to_be_bytes();
        nonce[4..]
            .iter_mut()
            .zip(sequence)
            .for_each(|(a, b)| *a ^= b);
        self.sequence += 1;
        let mut inner = [content, &[kind]].concat();
        let len = u16::try_from(inner.len() + 16).unwrap().to_be_bytes();
        let header = [23, 3, 3, len[0], len[1]];
        let nonce = Nonce::try_assume_unique_for_key(&nonce).unwrap();
        self.key
            .seal_in_place_append_tag(nonce, Aad::from(header), &mut inner)
            .unwrap();
        [&header[..], &inner].concat()
    }
}

fn forger(certs: &Certs) -> (Link, Forger) {
    let server = TlsServer::new(&certs.options()).unwrap();
    let mut client = (*certs.client(&TLS13, None)).clone();
    client.enable_secret_extraction = true;
    let mut link = Link::new(&server, &client.into(), Wire::new());
    let peer = std::mem::replace(&mut link.peer, Peer::new(&certs.client(&TLS13, None)));
    let (sequence, secrets) = peer.tls.dangerous_extract_secrets().unwrap().tx;
    let ConnectionTrafficSecrets::Aes128Gcm { key, iv } = secrets else {
        panic!("unexpected cipher suite");
    };
    let key = UnboundKey::new(&AES_128_GCM, key.as_ref()).unwrap();
    let forger = Forger {
        key: LessSafeKey::new(key),
        iv: iv.as_ref().to_vec(),
        sequence,
    };
    (link, forger)
}

#[test]
fn sends_while_half_a_message_of_the_library_is_held() {
    // rustls stores positions in the bytes that it has seen, so it must see the same bytes again.
    let certs = Certs::new();
    let (mut link, mut forger) = forger(&certs);
    link.wire
        .to_server
        .extend(forger.record(HANDSHAKE, &[KEY_UPDATE, 0]));
    assert_eq!(link.receive(100).unwrap(), b"");
    assert!(link.session.buffered_bytes() > 0);
    for _ in 0..3 {
        let slices = [std::io::IoSlice::new(b"MSG foo 1 2\r\nhi\r\n")];
        let sent = link
            .session
            .send(&mut link.wire, &slices, &mut link.scratch);
        assert_eq!(sent.unwrap(), 17);
    }
    // This is the second half of the key update. It does not request one from the server.
    link.wire
        .to_server
        .extend(forger.record(HANDSHAKE, &[0, 1, 0]));
    assert_eq!(link.receive(100).unwrap(), b"");
    assert_eq!(link.session.buffered_bytes(), 0);
    link.session.close_notify(&mut link.wire);
}

#[test]
fn endless_message_is_refused() {
    let certs = Certs::new();
    let (mut link, mut forger) = forger(&certs);
    let mut begin = vec![KEY_UPDATE, 0, 0xff, 0xff];
    begin.resize(1000, 0);
    let failure = loop {
        link.wire.to_server.extend(forger.record(HANDSHAKE, &begin));
        match link.receive(100) {
            Ok(got) => assert_eq!(got, b""),
            Err(failure) => break failure,
        }
        assert!(!link.session.has_plaintext(), "the message is incomplete");
        let buffered_bytes = link.session.buffered_bytes();
        assert!(
            buffered_bytes < 100_000,
            "{buffered_bytes} bytes for one message"
        );
        begin.fill(0);
    };
    assert_eq!(failure.to_string(), "tls: handshake message too large");
}

/// Checks that each handshake step reads a bounded amount, since many tiny records are expensive to
/// process.
#[test]
fn a_handshake_step_reads_little() {
    const SENT: usize = 100_000;
    let certs = Certs::new();
    let server = TlsServer::new(&certs.verifying()).unwrap();
    let (mut session, mut scratch, mut wire) = (server.session(), Scratch::new(), Wire::new());
    // The first bytes announce a client hello of 60 000 bytes.
    for byte in [1, 0, 0xea, 0x60].into_iter().chain([0; SENT / 6]) {
        wire.to_server.extend([22, 3, 1, 0, 1, byte]);
    }
    let mut left = wire.to_server.len();
    while let Step::Blocked { .. } = session.handshake(&mut wire, &mut scratch) {
        assert!(left - wire.to_server.len() <= 26 * 1024);
        left = wire.to_server.len();
    }
    assert!(left > SENT / 2, "the message is too large");
}

/// Checks that key updates are limited relative to application data, since each costs as much as a
/// few hundred bytes of data.
#[test]
fn key_updates_need_data_between_them() {
    let certs = Certs::new();
    let server = TlsServer::new(&certs.options()).unwrap();
    let link = || Link::new(&server, &certs.client(&TLS13, None), Wire::new());
    let mut honest = link();
    for _ in 0..1000 {
        honest.peer.tls.refresh_traffic_keys().unwrap();
        honest.peer.send_record(&[b'x'; 4000], &mut honest.wire);
        assert_eq!(honest.receive(8000).unwrap().len(), 4000);
    }
    let mut flood = link();
    for _ in 0..100 {
        // rustls refuses more than 32 without any data between them.
        for _ in 0..30 {
            flood.peer.tls.refresh_traffic_keys().unwrap();
        }
        flood.peer.send_record(b"x", &mut flood.wire);
    }
    let sent = flood.wire.to_server.len();
    let received = flood.receive(8000).unwrap();
    assert!(received.len() < 10, "{} of {sent} bytes", received.len());
    let error = flood.receive(8000).unwrap_err().to_string();
    assert_eq!(error, "tls: too many non-advancing records");
}

#[test]
fn fragmented_hello_is_accepted() {
    let certs = Certs::new();
    let server = TlsServer::new(&certs.options()).unwrap();
    for version in [&TLS12, &TLS13] {
        let mut client = (*certs.client(version, None)).clone();
        client.max_fragment_size = Some(40);
        for chunks in [vec![usize::MAX], vec![1], vec![41, 0, 3]] {
            let mut link = Link::new(&server, &client.clone().into(), Wire::in_chunks(chunks));
            link.peer.send_record(&[b'x'; 1000], &mut link.wire);
            assert_eq!(link.receive(77).unwrap(), [b'x'; 1000]);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn no_bytes_make_it_panic(
        is_new in any::<bool>(),
        flight in 0..3_usize,
        flips in vec((any::<prop::sample::Index>(), 1..=255_u8), 1..4),
        junk in vec(any::<u8>(), 0..40),
        chunks in vec(prop_oneof![Just(0), 1..500_usize], 1..5),
    ) {
        thread_local! {
            static CERTS: Certs = Certs::new();
        }
        CERTS.with(|certs| {
            let version = if is_new { &TLS13 } else { &TLS12 };
            let server = TlsServer::new(&certs.options()).unwrap();
            let mut session = server.session();
            let mut peer = Peer::new(&certs.client(version, None));
            let mut wire = Wire::in_chunks(chunks);
            let mut scratch = Scratch::new();
            let mut into = [0; 300];
            for round in 0..4 {
                let _ = peer.exchange(&mut wire);
                if round == flight {
                    wire.to_server.extend(&junk);
                    for (at, mask) in &flips {
                        if !wire.to_server.is_empty() {
                            let at = at.index(wire.to_server.len());
                            wire.to_server[at] ^= mask;
                        }
                    }
                }
                for _ in 0..2000 {
                    match session.handshake(&mut wire, &mut scratch) {
                        Step::Blocked { .. } => {}
                        Step::Done => {
                            let _ = session.receive(&mut wire, &mut into, &mut scratch);
                            let slices = [std::io::IoSlice::new(&into)];
                            let _ = session.send(&mut wire, &slices, &mut scratch);
                        }
                        Step::Failed(text) => {
                            assert!(!text.is_empty() && text.is_ascii());
                            return;
                        }
                    }
                    if wire.to_server.is_empty() {
                        break;
                    }
                }
            }
        });
    }
}
