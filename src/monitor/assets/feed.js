// Polls /statez, and follows the server through outages and restarts.

import { endpoint, fetchJson } from "./api.js";
import { extended } from "./history.js";

/** Time between two polls in milliseconds. */
const INTERVAL_MS = 1000;

/** Time between two polls in milliseconds while the tab is hidden. Its title shows the state. */
const HIDDEN_INTERVAL_MS = 10_000;

/** Source of snapshots: documents of /statez with the whole history and their `search`. */
export class Feed {
  #onSnapshot;
  #onError;
  #snapshot;
  #search = "";
  #timer;
  /** Number of the newest poll. The answers to older ones are dropped. */
  #polls = 0;

  constructor({ onSnapshot, onError }) {
    this.#onSnapshot = onSnapshot;
    this.#onError = onError;
  }

  /** Polls after `delay` milliseconds, and then regularly. */
  start(delay = 0) {
    this.stop();
    this.#timer = setTimeout(() => this.#poll(), delay);
  }

  /** Ends the polls. An answer that is on its way is dropped. */
  stop() {
    clearTimeout(this.#timer);
    this.#polls += 1;
  }

  /** Makes the next polls ask for the connections and streams that match `text`. */
  set search(text) {
    this.#search = text;
  }

  async #poll() {
    const [poll, started] = [this.#polls, performance.now()];
    const [result] = await Promise.allSettled([this.#fetch(this.#snapshot)]);
    if (poll !== this.#polls) return;
    const interval = document.hidden ? HIDDEN_INTERVAL_MS : INTERVAL_MS;
    // After a refused login, each poll would make the browser ask for the password again.
    if (result.reason?.status !== 401) this.start(started + interval - performance.now());
    if (result.status === "rejected") return this.#onError(result.reason);
    this.#snapshot = result.value;
    this.#onSnapshot(result.value);
  }

  /** Fetches the snapshot that follows `previous`, or a first one. */
  async #fetch(previous) {
    const [since, search] = [previous?.history.time.at(-1), this.#search];
    const next = await fetchJson(endpoint("statez", { since, search }));
    // The history starts again with another server, and if the clock was set back.
    if (previous && (next.server.id !== previous.server.id || next.now < since)) {
      return this.#fetch();
    }
    return { ...next, search, history: extended(previous?.history, next.history) };
  }
}
