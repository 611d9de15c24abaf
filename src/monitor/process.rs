//! Memory, CPU time and threads of this process.

use std::fs;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Returns the resident memory in bytes, or 0 if it cannot be read.
pub(super) fn resident_bytes() -> u64 {
    let page_bytes = u64::try_from(rustix::param::page_size()).unwrap_or(0);
    let pages = fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|text| parse_resident_pages(&text));
    pages.unwrap_or(0).saturating_mul(page_bytes)
}

fn parse_resident_pages(statm: &str) -> Option<u64> {
    statm.split_ascii_whitespace().nth(1)?.parse().ok()
}

/// Returns the CPU time that all threads have used since the start.
pub(super) fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns the id, state and name of each thread, one thread per line.
pub(super) fn threads() -> String {
    let Ok(entries) = fs::read_dir("/proc/self/task") else {
        return String::new();
    };
    let mut lines: Vec<(u64, String)> = entries
        .filter_map(|entry| {
            let path = entry.ok()?.path();
            let id: u64 = path.file_name()?.to_str()?.parse().ok()?;
            let stat = fs::read_to_string(path.join("stat")).ok()?;
            let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
            let state = fields.split_ascii_whitespace().next()?;
            Some((id, format!("thread {id} [{state}] {name}\n")))
        })
        .collect();
    lines.sort_unstable();
    lines.into_iter().map(|(_, line)| line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_and_cpu_time_are_read() {
        assert_eq!(parse_resident_pages("100 25 3 4 5 6 7\n"), Some(25));
        assert_eq!(parse_resident_pages("x"), None);
        assert!(resident_bytes() > 100_000);
        assert!(!cpu_time().is_zero());
    }

    #[test]
    fn threads_are_listed() {
        let text = threads();
        assert!(text.lines().count() >= 1, "{text}");
        assert!(text.starts_with("thread "), "{text}");
    }
}
