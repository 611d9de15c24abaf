//! Certificates of clients in `/connz`.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use gnatsd_support::certs::{Subject, tls_builder};
use gnatsd_support::{Authority, TlsClient, on_shards};
use serde_json::{Value, json};

#[test]
fn each_client_has_its_own_certificate_if_logins_are_asked_for() {
    on_shards(&[1, 4], |driver, cores| {
        let authority = Authority::new();
        let builder = tls_builder(driver, &authority, "verify: true", "");
        let server = builder.cores(cores).monitor().start();
        let sha256 = |bytes: &[u8]| HEXLOWER.encode(digest(&SHA256, bytes).as_ref());
        let clients = ["meter", "pump", "valve"].map(|common_name| {
            let identity = authority.client(Subject {
                common_name,
                unit: "plant",
                ..Subject::default()
            });
            let want = json!([{
                "subject": format!("CN={common_name},OU=plant"),
                "spki_sha256": sha256(&identity.public_key()),
                "cert_sha256": sha256(&identity.certificate),
            }]);
            let config = TlsClient::new(&authority).identity(&identity).config();
            (server.tls_client(&config), want)
        });
        let (with, without) = (server.connz("auth=1"), server.connz(""));
        for (at, (_, want)) in clients.iter().enumerate() {
            assert_eq!(&with["connections"][at]["tls_peer_certs"], want);
            assert_eq!(without["connections"][at]["tls_peer_certs"], Value::Null);
        }
    });
}
