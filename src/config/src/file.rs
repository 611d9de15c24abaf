//! Reads the configuration file and the files it includes, and converts them to options.
//!
//! All invalid settings are reported at once, each with its position. After an error in the
//! structure of the text, such as a missing brace, the rest is not read. The syntax is defined in
//! `conf/`, and the keys in `options/`.

use std::path::Path;
use std::sync::Arc;

use gnatsd_host::files;

use super::digest::digest;
use super::draft::Draft;
use super::dropped;
use super::entries::{self, Unknown};
use super::error::{ConfigError, Reason};
use super::findings::Findings;
use super::options::{accounts, leaves, logins, mqtt, services, websocket};
use super::table::TOP_LEVEL;
use crate::conf::{self, ConfError, ConfErrors, INPUT_BYTES_MAX, Map, Problem, Sources};

/// Reads a configuration file and its includes, using `variable` to look up environment variables.
///
/// # Errors
///
/// Returns all errors in file order.
pub(super) fn read(
    path: &Path,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<(Draft, Findings), Vec<ConfigError>> {
    let mut sources = SystemSources {
        variable,
        warnings: Vec::new(),
        empty_files: Vec::new(),
    };
    let map = conf::parse_file(path, &mut sources).map_err(all_errors)?;
    let (mut draft, mut findings) = apply(&map)?;
    let mut warnings = sources.warnings;
    warnings.append(&mut findings.warnings);
    findings.warnings = warnings;
    if map.is_empty() {
        let text = format!("configuration file {} sets nothing", path.display());
        findings.warnings.push(text);
    }
    draft.options.empty_files = sources.empty_files;
    // The start of a file may have only variables, unknown keys or empty values.
    if draft.positions.is_empty() {
        draft.options.empty_files.push(path.display().to_string());
    }
    Ok((draft, findings))
}

/// Combines parse errors with option validation errors. Options are validated only if the whole
/// file could be parsed.
pub(super) fn all_errors(found: ConfErrors) -> Vec<ConfigError> {
    let errors = found.errors.into_iter().map(ConfigError::from);
    let mut errors: Vec<ConfigError> = errors.collect();
    let further = found.map.and_then(|map| apply(&map).err());
    // The value of a missing variable is unknown, so only its first error counts.
    let is_new = |error: &ConfigError, errors: &[ConfigError]| {
        errors.iter().all(|first| first.position != error.position)
    };
    for error in further.unwrap_or_default() {
        if is_new(&error, &errors) {
            errors.push(error);
        }
    }
    errors
}

/// Converts a parsed file to options. Settings that depend on each other are checked last.
pub(super) fn apply(map: &Map) -> Result<(Draft, Findings), Vec<ConfigError>> {
    let mut draft = Draft {
        logins_position: logins::last_position(map),
        digest: digest(map),
        ..Draft::default()
    };
    let mut findings = Findings::default();
    draft.positions = entries::apply(
        TOP_LEVEL,
        Unknown::WarnAtTop,
        map,
        &mut draft,
        &mut findings,
    );
    if !draft.positions.contains_key("trace") {
        draft.options.trace |= draft.options.traces_only_headers;
    }
    draft.finish_operator(&mut findings);
    let mut listed = std::mem::take(&mut draft.accounts);
    listed.move_users(&mut draft.logins, &mut findings);
    listed.move_default_permissions(&mut draft.logins);
    draft.options.accounts = Arc::new(listed.finish(&mut findings));
    let admits_anonymous =
        draft.logins_position.is_none() && accounts::is_system_alone(&draft.options.accounts);
    findings.decide(draft.logins.is_open() || admits_anonymous);
    // After an error, an option may still have its default value, and the checks could report a
    // wrong error.
    if findings.errors.is_empty() {
        findings
            .errors
            .extend(dropped::check(map, &draft, admits_anonymous));
        findings.errors.extend(check_payload_limit(&draft));
        findings.errors.extend(logins::check_anonymous(&draft));
        findings.errors.extend(websocket::check_logins(&draft));
        findings.errors.extend(mqtt::check_logins(&draft));
        findings.errors.extend(mqtt::check_permissions(&draft));
        findings.errors.extend(services::check_ocsp(map, &draft));
        leaves::check_accounts(&draft, &mut findings);
        logins::warn_of_users_without_port(&draft, &mut findings);
    }
    findings.errors.extend(logins::check_passwords(&draft));
    if findings.errors.is_empty() {
        Ok((draft, findings))
    } else {
        Err(findings.errors)
    }
}

/// Checks that `max_payload` does not exceed `max_pending`. Otherwise a large message would
/// disconnect its subscribers.
fn check_payload_limit(draft: &Draft) -> Option<ConfigError> {
    let payload = draft.options.limits.payload_bytes_max;
    let pending = draft.options.limits.pending_bytes_max;
    if usize::try_from(payload).is_ok_and(|payload| payload > pending) {
        let position = draft.positions.get("max_payload");
        return Some(ConfigError {
            position: position.or(draft.positions.get("max_pending")).cloned(),
            reason: Reason::PayloadOverPending { payload, pending },
        });
    }
    None
}

/// Gives the configuration parser access to the file system and environment variables.
struct SystemSources<'a> {
    variable: &'a dyn Fn(&str) -> Option<String>,
    /// Parser warnings, one line each.
    warnings: Vec<String>,
    /// Included files that set nothing, named as in their `include` directives.
    empty_files: Vec<String>,
}

impl Sources for SystemSources<'_> {
    fn read_file(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        files::read(path, INPUT_BYTES_MAX)
    }

    fn variable(&self, name: &str) -> Option<String> {
        (self.variable)(name)
    }

    fn is_text(&self, key: &str) -> bool {
        logins::is_text(key)
    }

    fn warn(&mut self, warning: ConfError) {
        if let Problem::EmptyInclude(name) = &warning.problem {
            self.empty_files.push(name.clone());
        }
        self.warnings.push(warning.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_support::{errors, warnings};
    use super::*;

    #[test]
    fn a_file_without_settings_gets_a_warning() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.conf");
        for (text, count) in [("", 1), (" \n# port: 1\n", 1), ("port: 1", 0)] {
            std::fs::write(&path, text).unwrap();
            let (_, findings) = read(&path, &|_| None).unwrap_or_else(|e| panic!("{}", e[0]));
            assert_eq!(
                findings.warnings.len(),
                count,
                "{text:?}: {:?}",
                findings.warnings
            );
        }
    }

    #[test]
    fn all_errors_are_reported() {
        let text = "port: x\n debug: 1\nmax_payload: \"many\"\ntrusted { A: {} }\nlisten: a:b\n\
                    Proxies { }\nwrite_deadline: soon\nping_interval: -1\nwrite_deadline: \"-2s\"\nhost: [1]\ncores: 65\nnet: 2016-05-04T18:53:41Z";
        assert_eq!(
            errors(text),
            [
                "t.conf:1:7: port must be a whole number, not the string \"x\"",
                "t.conf:2:9: debug must be true or false, not the number 1",
                "t.conf:3:14: max_payload must be a whole number of bytes, such as 512, 64KB or 1MB, not the string \"many\"",
                "t.conf:4:1: \"trusted\" is not supported: remove it, or use nats-server",
                "t.conf:5:9: listen: Could not parse port \"b\"",
                "t.conf:6:1: \"Proxies\" is not supported: remove it, or use nats-server",
                "t.conf:8:16: ping_interval: -1 is negative",
                "t.conf:9:17: write_deadline: duration \"-2s\" is negative",
                "t.conf:10:7: host must be a string, not a list",
                "t.conf:11:8: cores: 65 is not from 1 to 64",
                "t.conf:12:6: net must be a string, not a date; put it in quotes",
            ]
        );
        assert_eq!(
            errors("port: x\nauthorization { token: $X }\nhost: $Y\nmax_payload: $Z"),
            [
                "t.conf:2:24: Variable reference for 'X' on line 2 can not be found.",
                "t.conf:3:7: Variable reference for 'Y' on line 3 can not be found.",
                "t.conf:4:14: Variable reference for 'Z' on line 4 can not be found.",
                "t.conf:1:7: port must be a whole number, not the string \"x\"",
            ]
        );
        assert_eq!(
            errors("a = ["),
            ["t.conf:1:6: Unexpected EOF processing array."]
        );
    }

    #[test]
    fn unknown_options_are_reported() {
        let text = "streaming { id: A }\nbogus: 1\nV = 1\nport = $V\nOCSP_CACHE: true";
        let warnings = warnings(text);
        assert_eq!(warnings.len(), 3);
        assert!(warnings[0].starts_with("t.conf:1:1: \"streaming\" is not supported: "));
        assert_eq!(warnings[1], "t.conf:2:1: unknown field \"bogus\"");
        assert!(warnings[2].starts_with("t.conf:5:1: \"OCSP_CACHE\" is not supported: "));
    }

    #[test]
    fn examples_load_without_warnings() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs");
        let mut count = 0;
        for file in std::fs::read_dir(folder).unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|ending| ending == "conf") {
                let read = read(&path, &|_| None);
                let (draft, findings) = read.unwrap_or_else(|errors| panic!("{}", errors[0]));
                assert_eq!(findings.warnings, [""; 0]);
                let mut warnings = logins::warnings(&draft, &[]);
                // Some examples have passwords in clear text, and say so in their comments.
                warnings.retain(|warning| !warning.starts_with("Plaintext"));
                assert_eq!(warnings, [""; 0]);
                count += 1;
            }
        }
        assert!(count >= 8, "{count}");
    }

    #[test]
    fn files_that_cannot_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("nowhere.conf");
        let shown = missing.display();
        let error = |path: &Path| read(path, &|_| None).err().unwrap()[0].to_string();
        let expected =
            format!("error opening config file: open {shown}: no such file or directory");
        assert_eq!(error(&missing), expected);
        let shown = folder.path().display();
        let expected = format!("error opening config file: read {shown}: is a directory");
        assert_eq!(error(folder.path()), expected);
    }
}
