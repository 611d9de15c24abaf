//! Applies the TLS flags of the command line. They replace the `tls` block of the file or disable
//! TLS.

use crate::settings::{HandshakeFirst, Options, TlsOptions};

/// TLS settings from the command line.
#[derive(Debug, Default)]
pub(crate) struct TlsFlags {
    /// Value of `--tls`.
    pub(crate) enable: Option<bool>,
    /// Settings from TLS flags other than `--tls`, or `None` if none were given.
    pub(crate) tls: Option<TlsOptions>,
}

impl TlsFlags {
    /// Applies the TLS flags on top of the configuration file, as gnatsd 1.2.0 does.
    ///
    /// Any TLS flag, even `--tlsverify=false`, replaces the whole `tls` block except its timeout.
    /// `--tls=false` disables TLS regardless of other flags. Returns a warning if settings from the
    /// file are discarded, since they may have restricted access.
    ///
    /// # Errors
    ///
    /// Returns the same message as gnatsd 1.2.0 if the certificate or key is missing.
    pub(crate) fn apply(self, options: &mut Options) -> Result<Option<String>, &'static str> {
        let mut tls = match (self.enable, self.tls) {
            (Some(false), _) => return Ok(options.tls.take().map(|tls| disabled(&tls))),
            (None, None) => return Ok(None),
            (_, tls) => tls.unwrap_or_default(),
        };
        if tls.cert_file.is_empty() {
            return Err("TLS Server certificate must be present and valid");
        }
        if tls.key_file.is_empty() {
            return Err("TLS Server private key must be present and valid");
        }
        let warning = options.tls.take().and_then(|file_tls| {
            tls.timeout = file_tls.timeout;
            let dropped_settings = dropped_settings(&file_tls, &tls);
            let text = format!("TLS flags replace this block and drop its {dropped_settings}");
            (!dropped_settings.is_empty()).then(|| file_tls.located(&text))
        });
        options.tls = Some(tls);
        Ok(warning)
    }
}

/// Returns a warning that `--tls=false` discards the configuration file's `tls` block.
fn disabled(file_tls: &TlsOptions) -> String {
    let dropped_settings = dropped_settings(file_tls, &TlsOptions::default());
    let with = if dropped_settings.is_empty() {
        ""
    } else {
        " with its "
    };
    file_tls.located(&format!(
        "--tls=false drops this block{with}{dropped_settings}"
    ))
}

/// Lists the settings that are lost when the flag settings in `now` replace `file_tls`. The
/// certificate and key are not listed, since the flags are meant to replace them.
fn dropped_settings(file_tls: &TlsOptions, now: &TlsOptions) -> String {
    let TlsOptions {
        cert_file: _,
        key_file: _,
        certs,
        ca_file,
        verify,
        verify_and_map,
        verifies_optionally,
        // These apply only to routes.
        checks_known_urls: _,
        insecure: _,
        timeout: _,
        cipher_suites,
        curve_preferences,
        handshake_first,
        pinned_certs,
        min_version,
        watch,
        recheck,
        position: _,
    } = file_tls;
    let lost = [
        ("certs", certs.len() > 1),
        ("ca_file", ca_file.is_some() && now.ca_file.is_none()),
        (
            "verify",
            (*verify || *verifies_optionally) && !verify_and_map && !now.verify,
        ),
        ("verify_and_map", *verify_and_map),
        ("cipher_suites", !cipher_suites.is_empty()),
        ("curve_preferences", !curve_preferences.is_empty()),
        ("handshake_first", *handshake_first != HandshakeFirst::No),
        ("pinned_certs", !pinned_certs.is_empty()),
        ("min_version", *min_version != now.min_version),
        ("watch", *watch),
        ("recheck", *recheck),
    ];
    let names = lost.iter().filter(|(_, is_lost)| *is_lost);
    let names: Vec<&str> = names.map(|(name, _)| *name).collect();
    names.join(", ")
}
