//! The key with which this server logs in at a hub.

use gnatsd_core::auth::{Credentials, Secret};

use super::jwt::Outline;
use super::nkey::KeyPair;

/// Private key of a user, perhaps with its JWT. Only the hub checks the JWT.
#[derive(Debug)]
pub struct Signer {
    key: KeyPair,
    jwt: Option<Secret>,
}

impl Signer {
    /// Decodes the seed of a user.
    ///
    /// # Errors
    /// Returns a message without the text if that is no such seed.
    pub fn from_seed(text: &str) -> Result<Self, &'static str> {
        let key = KeyPair::of_user(text).ok_or("not a valid nkey seed of a user")?;
        Ok(Signer { key, jwt: None })
    }

    /// Reads the content of a credentials file: a JWT and a seed, each between lines of dashes.
    ///
    /// # Errors
    /// Returns a message without the text if a part is missing, or the seed is invalid.
    pub fn from_credentials(text: &str) -> Result<Self, &'static str> {
        let is_border = |line: &str| line.starts_with("---") && line.ends_with("---");
        let is_word = |line: &str| {
            let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte);
            !line.is_empty() && !is_border(line) && line.bytes().all(is_part)
        };
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let mut parts = lines
            .windows(3)
            .filter(|it| is_border(it[0]) && is_word(it[1]) && is_border(it[2]))
            .map(|it| it[1]);
        let (jwt, seed) = parts
            .next()
            .zip(parts.next())
            .ok_or("expected a JWT and a seed, each between lines of dashes")?;
        if KeyPair::of_user(jwt).is_some() {
            return Err("a seed stands in the place of the JWT");
        }
        Ok(Signer {
            jwt: Some(jwt.into()),
            ..Signer::from_seed(seed)?
        })
    }

    /// Returns the Unix time at which the JWT expires, if it does.
    pub fn expires(&self) -> Option<i64> {
        Some(Outline::of(self.jwt.as_ref()?.reveal()).expires).filter(|it| *it != i64::MAX)
    }

    /// Returns the fields of CONNECT that answer the `nonce` of a hub.
    pub fn sign(self, nonce: &str) -> Credentials {
        Credentials {
            signature: Some(Secret::new(self.key.sign(nonce.as_bytes()))),
            nkey: self.jwt.is_none().then(|| self.key.public().into()),
            jwt: self.jwt,
            ..Credentials::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of nats-server's documentation of nkey users.
    const SEED: &str = "SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY";
    const PUBLIC: &str = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";

    #[test]
    fn only_an_intact_seed_gives_its_public_key() {
        let signed = Signer::from_seed(SEED).unwrap().sign("nonce");
        assert_eq!(signed.nkey.as_deref(), Some(PUBLIC));
        for text in ["", PUBLIC, &SEED[..56], &SEED.replace("L3", "L4")] {
            assert!(Signer::from_seed(text).is_err(), "{text}");
        }
    }

    #[test]
    fn credentials_file_never_gives_a_seed_as_its_jwt() {
        let read = |parts: &[&str]| {
            let framed = |part| format!("--- BEGIN ---\r\n{part}\r\n--- END ---\r\n\r\n");
            Signer::from_credentials(&parts.iter().map(framed).collect::<String>())
        };
        assert_eq!(
            read(&["a.b.c", SEED]).unwrap().sign("n").jwt,
            Some("a.b.c".into())
        );
        for parts in [&[SEED][..], &[SEED, SEED], &[SEED, "a.b.c"], &[]] {
            assert!(read(parts).is_err());
        }
    }
}
