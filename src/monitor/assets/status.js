// The top of the page: which server this is, its state in one word, and its problems.

import { byId, element, printable, setTerms, setText } from "./dom.js";
import { address, clock, count, counted, duration, percent } from "./format.js";

/** Word and colour of each state. The server reports the first four, and the page the others. */
const STATES = {
  ok: ["Healthy", "good"],
  degraded: ["Degraded", "warning"],
  unavailable: ["Unavailable", "bad"],
  draining: ["Draining", "warning"],
  lost: ["Lost", "bad"],
  stalled: ["Stalled", "bad"],
  locked: ["Locked", "bad"],
  paused: ["Paused", "neutral"],
};

/** Counters since the start of the server that point to a client with a problem. */
const TROUBLES = [
  ["Slow consumers", "slow_consumers"],
  ["Refused logins", "refused_logins"],
  ["Denied operations", "denied_operations"],
  ["Without subscriber", "msgs_without_subscribers"],
];

/** Share of its time above which a shard counts as saturated. */
export const BUSY_MAX = 0.9;

/** Number of seconds for which a shard must be saturated until it is named among the causes. */
const SATURATED_SECONDS = 5;

/** Length of the longest name of a client that a sentence quotes. */
const NAME_LENGTH_MAX = 40;

/** Shows the state that the server reports in `snapshot`. */
export function showStatus(snapshot) {
  const { server, totals, now } = snapshot;
  // Without `server_name`, the name is the random id. The address tells an operator more.
  const isNamed = server.name !== server.id;
  const facts = [
    `gnatsd ${server.version}`,
    server.git_commit && `commit ${server.git_commit}`,
    server.cluster && `cluster ${server.cluster}`,
    isNamed ? `port ${server.port}` : `id ${server.id}`,
    ...server.tags,
    `up ${duration(now - server.start)}`,
  ];
  setText(byId("name"), isNamed ? server.name : address(location.hostname, server.port));
  setText(byId("facts"), facts.filter(Boolean).join(" · "));
  const troubles = TROUBLES.map(([term, key]) => [term, count(totals[key])]);
  for (const value of setTerms(byId("troubles"), troubles)) {
    value.classList.toggle("zero", value.textContent === "0");
  }
  const hints = [slowClients, stuckConsumers, saturatedShards].flatMap((find) => find(snapshot));
  const notes = [...snapshot.problems, ...hints];
  const isUnavailable = snapshot.has_outage && snapshot.state === "degraded";
  const state = isUnavailable ? "unavailable" : snapshot.state;
  show(state, notes.length > 0 ? notes : [{ texts: [summary(snapshot)] }], stopAdvice(snapshot));
}

/** Returns whether a member of a cluster with streams can stop, which an upgrade waits for. */
function stopAdvice({ jetstream }) {
  if (!jetstream?.groups.length && !jetstream?.is_removed) return "";
  return jetstream.needed_for
    ? `This member cannot stop without an outage: ${jetstream.needed_for}.`
    : "This member can stop now.";
}

/** Shows that a poll has failed with `error`. `snapshot` is the last one, if there is one. */
export function showOutage(error, snapshot) {
  const [state, text] = describeOutage(error);
  show(state, [{ texts: [text] }, ...ageOf(snapshot)]);
}

/** Returns the state for a failed poll, and a text. */
function describeOutage({ status, message, isStalled }) {
  if (status === 401) {
    return ["locked", "The server refuses the login. Reload the page to log in again."];
  }
  const retry = "The page keeps trying.";
  if (isStalled) return ["stalled", `A shard of the server does not answer. ${retry}`];
  return ["lost", `${status ? message : "The server does not answer."} ${retry}`];
}

/** Shows that the user has stopped the polls after `snapshot`. */
export function showPause(snapshot) {
  show("paused", ageOf(snapshot));
}

function ageOf(snapshot) {
  return snapshot ? [{ texts: [`The figures are from ${clock(snapshot.now)}.`] }] : [];
}

function summary({ totals, routes, server, search }) {
  if (totals.connections === 0) return "Waiting for clients. Nothing needs attention.";
  const clients = counted(totals.connections, "client");
  const peers = server.is_clustered ? `, with ${counted(routes.length, "other member")}` : "";
  // The answer to a search lacks the slow clients that do not match it.
  return `Serving ${clients}${peers}.${search ? "" : " Nothing needs attention."}`;
}

function slowClients({ connections }) {
  const slow = connections.filter((connection) => connection.is_slow);
  if (slow.length === 0) return [];
  const [{ cid, name }] = slow;
  const one = `The client ${name && name.length <= NAME_LENGTH_MAX ? `“${name}”` : `#${cid}`}`;
  const text = slow.length === 1 ? `${one} reads too slowly.` : "Several clients read too slowly.";
  return [{ texts: [text], section: "connections" }];
}

function stuckConsumers({ jetstream }) {
  const stuck = jetstream?.consumers.filter((consumer) => consumer.is_stuck) ?? [];
  if (stuck.length === 0) return [];
  const isNamed = stuck.length === 1 && stuck[0].name.length <= NAME_LENGTH_MAX;
  const one = isNamed ? `The consumer “${stuck[0].name}”` : "A consumer";
  const who = stuck.length === 1 ? `${one} has` : "Several consumers have";
  return [{ texts: [`${who} a backlog, but no progress.`], section: "consumers" }];
}

function saturatedShards({ history }) {
  const seconds = history.busiest_shard.slice(-SATURATED_SECONDS).filter((busy) => busy > BUSY_MAX);
  const text = `A shard is busy for more than ${percent(BUSY_MAX)} of its time.`;
  return seconds.length === SATURATED_SECONDS ? [{ texts: [text], section: "shards" }] : [];
}

/** The notes on the page, as JSON. They are replaced only if they change, which keeps the focus. */
let shownNotes;

function show(state, notes, stop = "") {
  const [word, tone] = STATES[state];
  Object.assign(document.body.dataset, { state, tone });
  setText(byId("state"), word);
  setText(byId("stop"), stop);
  document.title = `${word} · ${byId("name").textContent}`;
  if (shownNotes === JSON.stringify(notes)) return;
  shownNotes = JSON.stringify(notes);
  const isOpen = Boolean(byId("causes").querySelector("details[open]"));
  byId("causes").replaceChildren(...notes.map((note) => noteItem(note, isOpen)));
}

/** Returns the element for a note. `isOpen` says whether its symptoms are unfolded. */
function noteItem({ texts, section, remedy, symptoms = [] }, isOpen) {
  const line = (text) => element("p", {}, printable(text));
  const link = (text) => element("p", {}, element("a", { href: `#${section}` }, printable(text)));
  const item = element("li", {}, ...texts.map(section ? link : line));
  if (remedy) {
    // Each second part is a command.
    const parts = printable(remedy).split(/"((?:nats|gnatsd) [^"]*)"/);
    const nodes = parts.map((part, at) => (at % 2 ? element("code", {}, part) : part));
    item.className = "problem";
    item.append(element("p", { className: "remedy" }, ...nodes));
  }
  if (symptoms.length > 0) {
    const label = element("summary", {}, "Details");
    item.append(element("details", { open: isOpen }, label, ...symptoms.map(line)));
  }
  return item;
}
