// Writes numbers and times. Large numbers get three digits and a unit, which limits their width.

/** Text for a value that is not known. */
export const UNKNOWN = "–";

/** Writes `value` in the first of `units` in which it is below 1000. They grow by `step`. */
function scaled(value, step, units) {
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit += 1) value /= step;
  const decimals = unit === 0 || value >= 99.95 ? 0 : value >= 9.995 ? 1 : 2;
  return `${value.toFixed(decimals)} ${units[unit]}`.trimEnd();
}

/** Writes a count or a rate, such as `12.3 k`. */
export function count(value) {
  return value > 0 && value < 0.5 ? "< 1" : scaled(value, 1000, ["", "k", "M", "G", "T", "P"]);
}

/** Writes every digit of a whole number, such as `12,345`. */
export const exact = (value) => Math.round(value).toLocaleString("en-US");

/** Writes a number with its noun, such as `1 route` or `2 routes`. */
export const counted = (value, noun) => `${exact(value)} ${noun}${value === 1 ? "" : "s"}`;

/** Writes a number of bytes, such as `1.50 MiB`. */
export const bytes = (value) => scaled(value, 1024, ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]);

/** Writes a number of bytes per second. */
export const byteRate = (value) => `${bytes(value)}/s`;

/** Writes a share, of which 1 is the whole, in percent. */
export const percent = (share) => `${Math.round(share * 100)} %`;

/** Writes a short time that is given in microseconds, such as `1.20 ms`. */
export const micros = (value) => scaled(value, 1000, ["µs", "ms", "s"]);

/** Writes a time that is given in milliseconds with its two largest units, such as `3h 05m`. */
export function duration(millis) {
  const seconds = Math.max(0, Math.floor(millis / 1000));
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  const padded = (value) => String(value).padStart(2, "0");
  if (days > 0) return `${days}d ${padded(hours % 24)}h`;
  if (hours > 0) return `${hours}h ${padded(minutes % 60)}m`;
  if (minutes > 0) return `${minutes}m ${padded(seconds % 60)}s`;
  return `${seconds}s`;
}

/** Writes the local time of day, such as `14:03:09`. */
export const clock = (time) => new Date(time).toTimeString().slice(0, 8);

/** Writes the local date and time, such as `2026-01-31 14:03:09`. Swedish has this format. */
export const dateTime = (time) => new Date(time).toLocaleString("sv-SE");

/** Writes a host and a port. An IPv6 address gets brackets. */
export function address(host, port) {
  return host.includes(":") && !host.startsWith("[") ? `[${host}]:${port}` : `${host}:${port}`;
}
