// The figures of the last ten minutes. The server sends each point only once.

/** Time in milliseconds for which points are kept. */
export const SPAN_MS = 600_000;

/**
 * Returns the columns of `history` with the points of `update` appended, without those that are too
 * old. Both have the format of `history` in /statez. `history` is undefined at first.
 */
export function extended(history, update) {
  const joined = (name) => [...(history?.[name] ?? []), ...update[name]];
  const time = joined("time");
  const first = time.findIndex((point) => point > time.at(-1) - SPAN_MS);
  return Object.fromEntries(Object.keys(update).map((name) => [name, joined(name).slice(first)]));
}
