//! Limits that keep any input from exhausting the stack or the memory.

/// Maximum combined nesting depth of maps, arrays, includes and environment variables.
///
/// Typical files have fewer than ten levels. Each level takes about 1 KiB of stack.
pub const NESTING_MAX: usize = 128;

/// Maximum combined size of a configuration file and its includes, in bytes. The same limit applies
/// separately to variable expansions.
pub const INPUT_BYTES_MAX: usize = 64 << 20;
