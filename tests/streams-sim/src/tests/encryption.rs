//! The encrypted stores that earlier builds have written.

use gnatsd_core::auth::StoreKeys;
use gnatsd_encryption::EncryptedDisk;
use gnatsd_streams::interface::{Disk, STORE_DIRECTORY};
use gnatsd_streams::simulated::SimulatedDisk;
use serde_json::json;

use super::format::{description, recorded};
use crate::server::{Server, Settings};

#[test]
fn encrypted_samples_open_with_their_key_and_after_a_change() {
    for sample in recorded("encrypted") {
        let expected = description(&sample);
        let key = expected["key"].as_str().unwrap();
        for (seed, (key, previous)) in (1..).zip([(key, None), ("next", Some(key)), ("next", None)])
        {
            let keys = StoreKeys {
                key: key.into(),
                previous: previous.map(Into::into),
                ..StoreKeys::default()
            };
            let encrypted = EncryptedDisk::simulated(&sample, keys, seed);
            encrypted.unlock().unwrap();
            let plain = SimulatedDisk::default();
            for (path, mut file) in sample.files() {
                if path.starts_with(&format!("{STORE_DIRECTORY}/A.")) {
                    let length = encrypted.read(&path, 0, &mut file).unwrap();
                    plain.put(&path, &file[..length]);
                }
            }
            let mut server = Server::on_disk(plain, Settings::default());
            assert_eq!(json!(server.payloads("S")), expected["messages"]);
        }
    }
}
