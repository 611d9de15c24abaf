// Requests to the monitoring port.

/** Time limit of a request in milliseconds. The server itself waits 2 s for its shards. */
const TIMEOUT_MS = 5000;

/** The server has answered with another status than 200. */
export class StatusError extends Error {
  constructor(status) {
    super(`The server answers with status ${status}.`);
    this.status = status;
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
  if (!response.ok) throw new StatusError(response.status);
  return response.json();
}
