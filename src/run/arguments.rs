//! Hides secrets on the command line from other users of the machine.
//!
//! Every user can read `/proc/PID/cmdline`, and with it passwords and tokens that were given as
//! flags. After the flags have been parsed, the process therefore overwrites the secrets in its own
//! argument memory.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;

use gnatsd_config::secret_values;

/// Masks passwords and tokens in this process's command line by overwriting them with `x`.
///
/// # Errors
///
/// Returns an error if the system does not let the process write to its own memory. The arguments
/// are then unchanged.
pub(super) fn hide_secrets() -> io::Result<()> {
    let arguments = std::env::args_os().map(|argument| [argument.as_bytes(), b"\0"].concat());
    let line = arguments.collect::<Vec<_>>().concat();
    let secrets = secrets_in(&line);
    if secrets.is_empty() {
        return Ok(());
    }
    let stat = fs::read_to_string("/proc/self/stat")?;
    let start = arguments_address(&stat).ok_or(io::ErrorKind::InvalidData)?;
    let memory = File::options().write(true).open("/proc/self/mem")?;
    for secret in secrets {
        let length = secret.len();
        memory.write_all_at(&vec![b'x'; length], start + secret.start as u64)?;
    }
    Ok(())
}

/// Parses the memory address of the command-line arguments from `/proc/PID/stat` (field 48, see
/// proc(5)). Returns `None` if the field is missing.
fn arguments_address(stat: &str) -> Option<u64> {
    let (_, behind_name) = stat.rsplit_once(')')?;
    behind_name
        .split_ascii_whitespace()
        .nth(48 - 3)?
        .parse()
        .ok()
}

/// Returns the byte ranges of all secrets in a command line. `line` holds NUL-terminated arguments,
/// starting with the program name.
fn secrets_in(line: &[u8]) -> Vec<Range<usize>> {
    let line = line.strip_suffix(b"\0").unwrap_or(line);
    let arguments = || line.split(|&byte| byte == 0);
    let texts = arguments().skip(1);
    let texts = texts.map(|argument| String::from_utf8_lossy(argument).into_owned());
    let values = secret_values(texts.collect());
    let mut secrets = Vec::new();
    let mut start = 0;
    for (index, argument) in arguments().enumerate() {
        let end = start + argument.len();
        let value = values.iter().find(|(at, _)| at + 1 == index);
        match value {
            Some((_, length)) => secrets.push(end.saturating_sub(*length).max(start)..end),
            None => {
                let passwords = passwords_in(argument);
                secrets.extend(passwords.map(|range| start + range.start..start + range.end));
            }
        }
        start = end + 1;
    }
    secrets
}

/// Returns the byte range of each URL password in `text`: the part between `://user:` and `@`.
fn passwords_in(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let rest = text.get(at..)?;
            let scheme = rest.windows(3).position(|w| w == b"://")?;
            let begin = at + scheme + 3;
            let length = text[begin..]
                .iter()
                .position(|b| matches!(b, b'/' | b','))
                .unwrap_or(text.len() - begin);
            let authority = &text[begin..begin + length];
            at = begin + length;
            let Some(end) = authority.iter().rposition(|&b| b == b'@') else {
                continue;
            };
            if let Some(colon) = authority[..end].iter().position(|&b| b == b':') {
                return Some(begin + colon + 1..begin + end);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(arguments: &[&str]) -> String {
        let mut line = arguments.join("\0").into_bytes();
        line.push(0);
        for range in secrets_in(&line) {
            line[range].fill(b'x');
        }
        String::from_utf8_lossy(&line).replace('\0', " ")
    }

    #[test]
    fn finds_secrets_in_flags_and_urls() {
        for (arguments, shown) in [
            (
                &["s", "--user", "joe", "--pass", "abc"][..],
                "s --user joe --pass xxx ",
            ),
            (&["s", "-pass=abc", "-p", "4222"], "s -pass=xxx -p 4222 "),
            (&["s", "--auth", "-t", "-D"], "s --auth xx -D "),
            (&["s", "--auth=a=b"], "s --auth=xxx "),
            // `-n` takes the next argument as its value, also if it looks like a flag.
            (
                &["s", "-n", "-auth", "-auth", "abc"],
                "s -n -auth -auth xxx ",
            ),
            (&["s", "-D", "--auth", "abc"], "s -D --auth xxx "),
            (&["s", "--pass", ""], "s --pass  "),
            (
                &[
                    "s",
                    "--routes",
                    "nats://a:b@h:1,nats://c@h:2,nats://d:e:f@h",
                ],
                "s --routes nats://a:x@h:1,nats://c@h:2,nats://d:xxx@h ",
            ),
            (
                &["s", "--cluster=nats://u:p@h:1"],
                "s --cluster=nats://u:x@h:1 ",
            ),
        ] {
            assert_eq!(hidden(arguments), shown);
        }
    }

    #[test]
    fn reads_the_address_of_the_arguments() {
        let fields: Vec<String> = (3..=52).map(|n| n.to_string()).collect();
        let stat = format!("1 (a ) b) {}", fields.join(" "));
        assert_eq!(arguments_address(&stat), Some(48));
        assert_eq!(arguments_address("1 (a) 3 4"), None);
        let own = fs::read_to_string("/proc/self/stat").unwrap();
        assert!(arguments_address(&own).is_some_and(|start| start > 0));
    }
}
