// Requests to the monitoring port.

/** Time limit of a request in milliseconds. The server itself waits 2 s for its shards. */
const TIMEOUT_MS = 5000;

/** Start of the server's answer if a shard is silent. A proxy uses the same status for others. */
const STALLED_TEXT = "a part of the server did not answer";

/** The server, or a proxy in front of it, has answered with another status than 200. */
export class StatusError extends Error {
  constructor(status, text) {
    super(`The answer has the status ${status}.`);
    this.status = status;
    this.isStalled = text.startsWith(STALLED_TEXT);
  }
}

/** Returns the URL of an endpoint next to this page. Leaves out parameters without a value. */
export function endpoint(name, parameters) {
  // The URL of the page may contain a login, which `fetch` refuses.
  const url = new URL(name, location.origin + location.pathname);
  url.search = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  return url;
}

/** Fetches a JSON document. Throws a `StatusError`, or another error if there is no answer. */
export async function fetchJson(url) {
  const response = await fetch(url, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new StatusError(response.status, await response.text());
  return response.json();
}
