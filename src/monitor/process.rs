//! Memory, CPU time and threads of this process, read from `/proc/self`.

use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Interval over which CPU usage is averaged.
const SAMPLE_TIME: Duration = Duration::from_secs(1);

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

/// Tracks the process's CPU usage over the last second, using a background thread.
#[derive(Clone, Debug)]
pub(super) struct CpuMeter {
    /// CPU usage in tenths of a percent, where 1000 is one full core.
    tenths: Arc<AtomicU64>,
    /// Number of logical CPUs available to the process at startup.
    cores: usize,
}

impl CpuMeter {
    /// Spawns the thread that samples CPU usage.
    ///
    /// # Errors
    ///
    /// Returns an error if the thread cannot be spawned.
    pub(super) fn start() -> io::Result<CpuMeter> {
        let tenths = Arc::new(AtomicU64::new(0));
        let cpu = CpuMeter {
            tenths: Arc::clone(&tenths),
            cores: thread::available_parallelism().map_or(1, usize::from),
        };
        thread::Builder::new()
            .name("monitor-cpu".to_owned())
            .stack_size(64 * 1024)
            .spawn(move || {
                let mut last = (Instant::now(), cpu_ticks().unwrap_or(0));
                loop {
                    thread::sleep(SAMPLE_TIME);
                    let Some(cpu_ticks) = cpu_ticks() else {
                        continue;
                    };
                    let now = Instant::now();
                    let used = cpu_ticks.saturating_sub(last.1);
                    tenths.store(
                        tenths_of_percent(used, now.saturating_duration_since(last.0)),
                        Relaxed,
                    );
                    last = (now, cpu_ticks);
                }
            })?;
        Ok(cpu)
    }

    /// Returns the number of logical CPUs available to the process at startup.
    pub(super) fn cores(&self) -> usize {
        self.cores
    }

    /// Returns CPU usage as a percentage of one core, to one decimal place.
    pub(super) fn percent(&self) -> f64 {
        f64::from(u32::try_from(self.tenths.load(Relaxed)).unwrap_or(u32::MAX)) / 10.0
    }
}

/// Returns the user and system time of the process, in clock ticks.
fn cpu_ticks() -> Option<u64> {
    parse_cpu_ticks(&fs::read_to_string("/proc/self/stat").ok()?)
}

fn parse_cpu_ticks(stat: &str) -> Option<u64> {
    // The process name before it may contain any character, including parentheses and spaces.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    user.checked_add(system)
}

fn tenths_of_percent(cpu_ticks: u64, time: Duration) -> u64 {
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    let used_us = u128::from(cpu_ticks) * 1_000_000 / u128::from(per_second);
    u64::try_from(used_us * 1000 / time.as_micros().max(1)).unwrap_or(u64::MAX)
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
    fn process_name_may_contain_any_character() {
        assert_eq!(parse_resident_pages("100 25 3 4 5 6 7\n"), Some(25));
        assert_eq!(parse_resident_pages("x"), None);
        let stat = "7 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 120 30 0 0 20 0";
        assert_eq!(parse_cpu_ticks(stat), Some(150));
        assert_eq!(parse_cpu_ticks("7 (a"), None);
        assert!(resident_bytes() > 100_000);
        assert!(cpu_ticks().is_some());
    }

    #[test]
    fn cpu_is_in_tenths_of_a_percent() {
        let second = rustix::param::clock_ticks_per_second();
        assert_eq!(tenths_of_percent(second, Duration::from_secs(1)), 1000);
        assert_eq!(tenths_of_percent(second * 2, Duration::from_secs(1)), 2000);
        assert_eq!(tenths_of_percent(second / 100, Duration::from_secs(1)), 10);
        assert_eq!(tenths_of_percent(0, Duration::ZERO), 0);
    }

    #[test]
    fn threads_are_listed() {
        let text = threads();
        assert!(text.lines().count() >= 1, "{text}");
        assert!(text.starts_with("thread "), "{text}");
    }
}
