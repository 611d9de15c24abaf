// Which tables the page has, and which rows of a snapshot they show.

import { holders, name, number, share, state, text, word } from "./columns.js";
import { byId, printable } from "./dom.js";
import {
  address,
  byteRate,
  bytes,
  count,
  counted,
  duration,
  exact,
  micros,
  percent,
} from "./format.js";
import { SPAN_MS } from "./history.js";
import { BUSY_MAX } from "./status.js";
import { Table, by } from "./table.js";

/** Number of shards that are listed by their number. Of more shards, the busiest are first. */
const SHARDS_LIMIT = 9;

/** Number of connections after which the server ends a search. */
const FOUND_MAX = 100;

const field = (key) => (row) => row[key];
/** Returns the name for people of a user or an account. */
const label = (row) => row.label ?? row.name;
const from = (size, column) => ({ ...column, from: size });

const MSGS_IN = number("In/s", field("in_msgs_rate"), count, {
  width: 4.5,
  hint: "Messages per second that the server receives",
});
const MSGS_OUT = number("Out/s", field("out_msgs_rate"), count, {
  width: 4.5,
  hint: "Messages per second that the server sends",
});
const PENDING = number("Pending", field("pending_bytes"), bytes, {
  hint: "Data that waits to be sent",
});
const SUBSCRIPTIONS = number("Subs", field("subscriptions"), count, {
  width: 4.5,
  hint: "Subscriptions",
});
const ROUND_TRIP = number("RTT", field("rtt_us"), micros, { hint: "Round trip time of a PING" });
const CLIENTS = number("Clients", field("connections"), exact, { width: 5.5 });
// A row has an account only if the server has accounts.
const USER = text("User", (row) => [row.account, row.user].filter(Boolean).join("/"), {
  minWidth: 8,
});
const ADDRESS = word("Address", (row) => address(row.ip, row.port), { width: 11 });
const TYPE = word("Type", (row) => row.type + (row.tls_version ? ", TLS" : ""));
const REASON = text("Reason", (row) => row.reason?.replace(/^Client$/, "Closed by the client"), {
  minWidth: 8,
});
const DATA = number("Data", (row) => row.in_bytes_rate + row.out_bytes_rate, byteRate, {
  width: 7.5,
  hint: "Payload in both directions",
});

/** Colour of each state of a member. The other states need attention. */
const MEMBER_TONES = { up: "good", leaving: "neutral", left: "neutral" };

const traffic = (row) => (row.in_msgs_rate ?? 0) + (row.out_msgs_rate ?? 0);
const busiestFirst = by(traffic, true);

/** Returns the order in which the rows for which `isMarked` holds come before the busiest ones. */
const markedFirst = (isMarked) => (a, b) => isMarked(b) - isMarked(a) || busiestFirst(a, b);

/** Returns whether one of `texts`, as a table shows it, contains `search` in any case. */
function matches(search, ...texts) {
  return texts.some((text) => printable(text ?? "").toLowerCase().includes(search.toLowerCase()));
}

/** Returns the connections of `list` in `snapshot` that match `search`. */
function found(snapshot, list, search) {
  // The server searches all connections. Until it has answered, the known ones are searched.
  if (snapshot.search === search) return snapshot[list];
  const texts = (row) => [USER, ADDRESS, TYPE, REASON].map((column) => column.value(row));
  const isMatch = (row) => matches(search, row.name || "unnamed", row.lang, ...texts(row));
  return snapshot[list].filter((row) => isMatch(row) || `${row.cid}` === search.replace(/^#/, ""));
}

function clientName({ openConnection }) {
  return name("Client", (row) => row.name || "unnamed", {
    badge: (row) => row.is_slow && "slow",
    remark: (row) => `#${row.cid}`,
    onClick: openConnection,
  });
}

const crossings = (totals) =>
  `, ${percent(totals.crossing_share)} of messages cross, ${counted(totals.moves, "move")}`;

const shards = () => ({
  title: "Shards",
  limit: SHARDS_LIMIT,
  key: field("shard"),
  order: by(field("rank")),
  isMarked: (row) => row.busy > BUSY_MAX,
  columns: [
    name("Shard", (row) => String(row.shard), {
      width: 6.5,
      remark: (row) => row.owns_routes && "routes",
    }),
    share("Busy", field("busy"), { hint: "Share of the last second in which the shard worked" }),
    from("medium", CLIENTS),
    MSGS_IN,
    MSGS_OUT,
    number("Moved in", field("moves"), count, {
      from: "wide",
      hint: "Connections that have moved to this shard since the start",
    }),
    number("Longest turn", field("longest_turn_us"), micros, {
      width: 8,
      from: "large",
      hint: "Longest pass of the shard's loop since the start",
    }),
  ],
  select: ({ shards, server, totals }) => ({
    rows: shards.map((row) => ({
      ...row,
      rank: shards.length > SHARDS_LIMIT ? -row.busy : row.shard,
    })),
    note: `on ${counted(server.cores, "CPU")}${shards.length > 1 ? crossings(totals) : ""}`,
    empty: "",
  }),
});

/** Returns a row for each other server, and for each configured route that is down. */
function memberRows({ members, routes, down_routes, now }) {
  const traffic = new Map(routes.map((route) => [route.name, route]));
  const hasRoute = (member) => member.last_error === undefined;
  const rows = members.map((member) => ({
    ...(hasRoute(member) && traffic.get(member.name)),
    ...member,
    remark: member.url,
    age: member.since && now - member.since,
  }));
  for (const { url, last_error } of down_routes) {
    rows.push({ id: url, name: url, state: "down", remark: last_error });
  }
  return rows.map((row) => ({ ...row, isMissing: !MEMBER_TONES[row.state] }));
}

/** Counts the rows in each state, for example `2 up, 1 lost`. */
function countStates(rows) {
  const counts = { up: 0 };
  for (const { state } of rows) counts[state] = (counts[state] ?? 0) + 1;
  return Object.entries(counts).map(([state, count]) => `${count} ${state}`).join(", ");
}

const routes = () => ({
  title: "Other members",
  limit: SHARDS_LIMIT,
  key: field("id"),
  order: (a, b) => b.isMissing - a.isMissing || by(field("name"))(a, b),
  isMarked: field("isMissing"),
  columns: [
    name("Server", field("name"), { remark: field("remark") }),
    state("State", field("state"), (row) => MEMBER_TONES[row.state] ?? "warning", { width: 4 }),
    number("Since", field("age"), duration, {
      hint: "Time since the route was opened or has ended",
    }),
    from("large", ROUND_TRIP),
    from("medium", MSGS_IN),
    from("medium", MSGS_OUT),
    from("large", PENDING),
  ],
  select: (snapshot, search) => {
    const [rows, { is_clustered }] = [memberRows(snapshot), snapshot.server];
    return {
      rows: rows.filter((row) => matches(search, row.name, row.remark, row.state)),
      note: is_clustered ? countStates(rows) : "",
      empty: is_clustered ? "No server has joined." : "This server is not in a cluster.",
    };
  },
});

/** Returns a row for each named server whose leaf connection has recently ended for good. */
function lostLeafRows(snapshot, search) {
  const { leaves, down_remotes, totals, now } = snapshot;
  const isPart = snapshot.search ? leaves.length >= FOUND_MAX : leaves.length < totals.leafnodes;
  // A lost hub has the row of its remote, and an unlisted leaf may be back.
  if (isPart) return [];
  const isHub = (row) =>
    down_remotes.some(({ urls }) => urls.some((url) => url.endsWith(`:${row.port}`)));
  const identity = (row) => `${row.account} ${row.name}`;
  const known = new Set(leaves.map(identity));
  return found(snapshot, "closed", search)
    .filter((row) => row.type === "leafnode" && row.name && now - row.stop < SPAN_MS)
    .filter((row) => !isHub(row))
    .filter((row) => !known.has(identity(row)) && known.add(identity(row)))
    .map(({ cid, name, user, account, ip, port, stop, reason }) => ({
      id: `#${cid}`,
      name,
      user,
      account,
      remark: `${address(ip, port)} · ${reason}`,
      state: "lost",
      age: now - stop,
    }));
}

/** Returns a row for each listed or lost leaf connection, and for each remote that is down. */
function leafRows(snapshot, search) {
  const open = found(snapshot, "leaves", search).map((row) => ({
    ...row,
    id: `#${row.cid}`,
    remark: `${row.is_hub ? "hub" : "leaf"} at ${address(row.ip, row.port)}`,
    state: row.is_slow ? "slow" : "up",
    age: snapshot.now - row.start,
  }));
  const down = snapshot.down_remotes.map(({ account, urls, down_ms, last_error }, at) => ({
    id: `remote ${at}`,
    name: urls.join(", "),
    account: snapshot.accounts && account,
    remark: last_error,
    is_hub: true,
    state: "down",
    age: down_ms,
  }));
  const isMatch = (row) => matches(search, row.name, row.account, row.remark, row.state);
  return [...down.filter(isMatch), ...lostLeafRows(snapshot, search), ...open];
}

const isNotUp = (row) => row.state !== "up";

/** Columns for the state of a gateway or a leaf connection. */
const LINE_STATE = [
  state("State", field("state"), (row) => (isNotUp(row) ? "warning" : "good"), { width: 4 }),
  number("Since", field("age"), duration, {
    hint: "Time since the connection was opened or has ended",
  }),
];

/** Columns for the traffic of a gateway or a leaf connection. */
const LINE_TRAFFIC = [
  from("wide", SUBSCRIPTIONS),
  from("wide", ROUND_TRIP),
  from("medium", MSGS_IN),
  from("medium", MSGS_OUT),
  from("large", PENDING),
];

/** Returns the end of a note that counts the dropped messages, if there are any. */
const dropped = (number) => (number > 0 ? ` · ${counted(number, "message")} dropped` : "");

/** Returns a row for each listed or discovered cluster. */
function gatewayRows({ gateways, now }) {
  return (gateways ?? []).map((row) => {
    const place = row.state === "down" ? row.last_error : address(row.ip, row.port);
    return {
      ...row,
      remark: [!row.is_listed && "discovered", place].filter(Boolean).join(" · "),
      age: row.down_ms ?? now - row.start,
    };
  });
}

const gateways = () => ({
  title: "Other clusters",
  limit: 6,
  key: field("name"),
  order: (a, b) => isNotUp(b) - isNotUp(a) || by(field("name"))(a, b),
  isMarked: isNotUp,
  columns: [
    name("Cluster", field("name"), { remark: field("remark") }),
    ...LINE_STATE,
    number("Inbound", field("inbound_count"), exact, {
      from: "large",
      hint: "Servers of that cluster that send their messages to this server",
    }),
    ...LINE_TRAFFIC,
  ],
  select: (snapshot, search) => {
    const rows = gatewayRows(snapshot);
    return {
      rows: rows.filter((row) => matches(search, row.name, row.remark, row.state)),
      note: countStates(rows) + dropped(snapshot.totals.dropped_at_gateways),
      empty: "No other cluster is known.",
      isHidden: !snapshot.gateways,
    };
  },
});

const leaves = () => ({
  title: "Leaf connections",
  limit: 6,
  key: field("id"),
  order: (a, b) => isNotUp(b) - isNotUp(a) || b.is_hub - a.is_hub || busiestFirst(a, b),
  isMarked: isNotUp,
  columns: [
    name("Server", (row) => row.name || "unnamed", { remark: field("remark") }),
    from("large", USER),
    ...LINE_STATE,
    ...LINE_TRAFFIC,
  ],
  select: (snapshot, search) => {
    const { server, totals, leaves, down_remotes } = snapshot;
    const down = down_remotes.length > 0 ? `, ${down_remotes.length} down` : "";
    const isPart = !search && leaves.length < totals.leafnodes;
    const part = isPart ? " · the slowest, busiest and newest are listed" : "";
    return {
      rows: leafRows(snapshot, search),
      note: `${exact(totals.leafnodes)} up${down}${dropped(totals.dropped_at_leafnodes)}${part}`,
      empty: "No leaf node is connected.",
      isHidden: !server.has_leaves,
    };
  },
});

const connections = (actions) => ({
  title: "Connections",
  limit: 8,
  key: field("cid"),
  order: markedFirst(field("is_slow")),
  isMarked: field("is_slow"),
  columns: [
    clientName(actions),
    from("medium", USER),
    from("full", ADDRESS),
    from("wide", TYPE),
    from("large", SUBSCRIPTIONS),
    MSGS_IN,
    MSGS_OUT,
    from("wide", DATA),
    from("medium", PENDING),
    from("wide", ROUND_TRIP),
    number("Age", field("age"), duration, { from: "full" }),
  ],
  select: (snapshot, search) => {
    const { now, totals } = snapshot;
    const rows = found(snapshot, "connections", search);
    const subscriptions = counted(totals.subscriptions, "subscription");
    const devices = totals.mqtt_connections > 0 ? ` (${exact(totals.mqtt_connections)} MQTT)` : "";
    const all = `${exact(totals.connections)} open${devices}, ${subscriptions}`;
    const isPart = rows.length < totals.connections;
    const matching = `${rows.length}${rows.length < FOUND_MAX ? "" : " or more"} found`;
    const part = search ? matching : "the slowest, busiest and newest are listed";
    return {
      rows: rows.map((row) => ({ ...row, age: now - row.start })),
      note: isPart ? `${all} · ${part}` : all,
      empty: "No client is connected.",
    };
  },
});

const subjects = () => ({
  title: "Busiest subjects",
  limit: 6,
  key: (row) => `${row.account} ${row.subject}`,
  order: by(field("msgs_rate"), true),
  columns: [
    name("Subject", field("subject"), { remark: field("account") }),
    share("Share", field("share"), { width: 9, from: "medium", hint: "Share of these messages" }),
    number("Msgs/s", field("msgs_rate"), count),
    number("Data", field("bytes_rate"), byteRate, { width: 7.5, from: "medium" }),
  ],
  select: ({ subjects }, search) => {
    const total = subjects?.reduce((sum, row) => sum + row.msgs_rate, 0);
    const rows = (subjects ?? []).filter((row) => matches(search, row.subject, row.account));
    return {
      rows: rows.map((row) => ({ ...row, share: total ? row.msgs_rate / total : 0 })),
      note: subjects ? "estimated from a sample" : "",
      empty: subjects
        ? "No message has been sampled."
        : "Add “sample_subjects: true” to the configuration and reload it to see them.",
    };
  },
});

const users = ({ searchFor }) => ({
  title: "Users",
  limit: 6,
  key: field("name"),
  order: busiestFirst,
  columns: [
    name("User", label, { onClick: (row) => searchFor(row.name) }),
    from("medium", CLIENTS),
    from("large", SUBSCRIPTIONS),
    MSGS_IN,
    MSGS_OUT,
    from("medium", PENDING),
  ],
  select: ({ users }, search) => ({
    // Connections count for the user "(none)" until their login, which leaves an empty entry.
    rows: users
      .filter((row) => row.connections + row.in_msgs + row.out_msgs > 0)
      .filter((row) => matches(search, row.name, row.label)),
    empty: "No client has logged in with a user name.",
  }),
});

const accounts = ({ searchFor }) => ({
  title: "Accounts",
  limit: 6,
  key: field("name"),
  order: busiestFirst,
  columns: [
    name("Account", label, { onClick: (row) => searchFor(row.name) }),
    from("medium", CLIENTS),
    from("large", SUBSCRIPTIONS),
    MSGS_IN,
    MSGS_OUT,
    from("large", DATA),
    from("medium", PENDING),
  ],
  select: ({ accounts }, search) => ({
    rows: (accounts ?? []).filter((row) => matches(search, row.name, row.label)),
    empty: "No account has been used.",
    isHidden: !accounts,
  }),
});

/** Says how many streams or consumers there are, and which of them are in `rows`. */
function listed(rows, total, noun, search) {
  const part = search ? "found" : "listed by trouble and size";
  return counted(total, noun) + (rows.length < total ? `, ${exact(rows.length)} ${part}` : "");
}

/** Returns the word for why a stream does not serve, or nothing. */
function outage({ failure, leader, replicas }) {
  if (!replicas || leader) return failure && (replicas?.length ?? 1) === 1 && "failed";
  return replicas.every(field("is_absent")) ? "offline" : failure ? "failed" : "no leader";
}

/** Returns the word for what is wrong with a stream, or nothing. */
const trouble = (row) =>
  outage(row) ||
  (row.failure && "failed") ||
  (row.has_lost && "damaged") ||
  (row.origin_error && (/maximum \w+ exceeded$/.test(row.origin_error) ? "full" : "no origin")) ||
  (row.replicas?.some(field("fault")) && "degraded");

/** Returns the place of a row: the catalogue, outages, other trouble, and then the rest. */
const rank = (row) => (!row.name ? 0 : outage(row) ? 1 : trouble(row) ? 2 : 3);

/** Returns the row of a group, with the figures of the replica that is most behind. */
function groupRow(group) {
  const known = (key) => group.replicas.map(field(key)).filter((it) => it != null);
  const late = group.replicas.filter((it) => it.fault && !it.is_absent);
  const faults = late.map((it) => `on ${it.member}, ${it.fault}`);
  return {
    ...group,
    replicas: group.replicas.toSorted(by(field("member"))),
    // Without a leader, all replicas have the same fault. The catalogue's name needs the room.
    faults: group.leader && group.name && faults.join(" · "),
    behind: late.some((it) => it.lag == null) ? null : known("lag").sort((a, b) => b - a)[0],
    progress: known("progress").sort((a, b) => a - b)[0],
  };
}

/** Returns a row for each stream of the cluster, with the figures of this server if it has it. */
function streamRows({ groups, streams }) {
  const rows = new Map(groups.map((group) => [group.id, groupRow(group)]));
  for (const stream of streams) rows.set(stream.id, { ...rows.get(stream.id), ...stream });
  return [...rows.values()];
}

const SIZE = number("Size", field("bytes"), bytes);
const STORED = number("In/s", field("rate"), count, {
  hint: "Messages per second that this server stores",
});
const FULL = share("Full", field("full"), {
  width: 11,
  hint: "Share of max_bytes or max_msgs that is in use",
});
const TO_COPY = number("To copy", field("lag"), count, {
  hint: "Messages that its mirror or its sources have not copied yet",
});
const MESSAGES = number("Messages", field("messages"), count, { width: 7 });
const STORAGE = word("Storage", (row) => row.storage ?? "", { width: 5.5 });
const CONSUMERS = number("Consumers", field("consumers"), exact, { width: 7 });

const SINGLE_COLUMNS = [
  from("wide", STORAGE),
  from("large", FULL),
  from("large", TO_COPY),
  from("wide", CONSUMERS),
  from("medium", MESSAGES),
  SIZE,
  STORED,
];

const MEMBER_COLUMNS = [
  text("Leader", field("leader"), { minWidth: 4, from: "medium" }),
  holders("Members", { minWidth: 8 }),
  number("Behind", field("behind"), count, {
    from: "wide",
    hint: "Messages that the slowest running replica is behind the leader",
  }),
  share("Catch-up", field("progress"), {
    width: 8,
    from: "wide",
    hint: "Share of the leader's bytes that the slowest replica has",
  }),
  from("full", STORAGE),
  { ...from("wide", FULL), width: 8 },
  from("wide", TO_COPY),
  from("full", CONSUMERS),
  from("large", MESSAGES),
  from("medium", SIZE),
  from("large", STORED),
];

const streams = ({ searchFor }) => ({
  title: "Streams",
  limit: 8,
  key: field("id"),
  order: (a, b) =>
    rank(a) - rank(b) || (b.rate ?? 0) - (a.rate ?? 0) || (b.bytes ?? 0) - (a.bytes ?? 0),
  isMarked: trouble,
  isDown: outage,
  columns: [
    name("Stream", (row) => row.name || "List of streams (meta group)", {
      badge: trouble,
      remark: (row) =>
        [row.account, row.failure ?? row.origin_error ?? row.faults].filter(Boolean).join(" · "),
      onClick: (row) => searchFor(row.name),
    }),
    ...SINGLE_COLUMNS.map((column) => ({ ...column, only: "single" })),
    ...MEMBER_COLUMNS.map((column) => ({ ...column, only: "member" })),
  ],
  select: ({ jetstream: all }, search) => {
    if (!all) return { rows: [], empty: "", isHidden: true };
    const isOfMember = all.groups.length > 0;
    const names = (row) => row.replicas?.map(field("member")) ?? [];
    const isMatch = (row) => matches(search, row.id, row.account, ...names(row));
    const rows = streamRows(all).filter(isMatch);
    const total = isOfMember ? all.cluster_stream_count : all.stream_count;
    const files = `${bytes(all.storage)} of ${bytes(all.max_storage)} in files`;
    const notes = [
      listed(rows.filter(field("name")), total, "stream", search),
      isOfMember && `${exact(all.stream_count)} on this member`,
      `${files}, ${bytes(all.memory)} in memory`,
      all.free != null && `${bytes(all.free)} free on the disk`,
    ];
    return {
      rows,
      note: notes.filter(Boolean).join(" · "),
      empty: "There is no stream. “nats stream add” creates one.",
      isOfMember,
    };
  },
});

/** Says where the backlog of a consumer is shown, if this member does not count it. */
function backlogPlace({ backlog, leader }) {
  return backlog == null && leader ? ` · backlog on ${leader}` : "";
}

const consumers = () => ({
  title: "Consumers",
  limit: 6,
  key: field("id"),
  order: (a, b) => b.is_stuck - a.is_stuck || b.backlog - a.backlog || b.rate - a.rate,
  isMarked: field("is_stuck"),
  columns: [
    name("Consumer", field("name"), {
      badge: (row) => (row.is_paused ? "paused" : row.is_stuck && "stuck"),
      remark: (row) => [row.account, row.stream].filter(Boolean).join("/") + backlogPlace(row),
    }),
    number("Redelivered", field("redelivered"), count, { width: 7, from: "large" }),
    number("Dead", field("dead_letters"), count, {
      width: 5,
      from: "large",
      hint: "Dead letters that were stored since the start",
    }),
    number("Unacked", field("unacknowledged"), count, {
      width: 7,
      from: "medium",
      hint: "Delivered messages that wait for their acknowledgement",
    }),
    number("Backlog", field("backlog"), count, { hint: "Messages that are not delivered yet" }),
    number("No progress", (row) => (row.is_stuck ? row.waiting_ms : null), duration, {
      width: 8,
      from: "large",
      hint: "Time for which it has had messages, but has acknowledged none",
    }),
    number("Out/s", field("rate"), count, { hint: "Deliveries per second" }),
  ],
  select: ({ jetstream: all }, search) => {
    const rows = (all?.consumers ?? []).filter((row) => matches(search, row.id, row.account));
    const leaders = new Map(all?.groups.map((group) => [group.id, group.leader]));
    const leader = (row) => leaders.get(row.id.slice(0, row.id.lastIndexOf("/")));
    return {
      rows: rows.map((row) => ({ ...row, leader: leader(row) })),
      note: all ? listed(rows, all.consumer_count, "consumer", search) : "",
      empty: "No consumer is listed.",
      isHidden: !all?.stream_count,
    };
  },
});

const closed = (actions) => ({
  title: "Closed connections",
  limit: 6,
  key: field("cid"),
  // Clients that come and go must not push a slow consumer out of sight.
  order: (a, b) => b.isRecentlySlow - a.isRecentlySlow || b.stop - a.stop,
  isMarked: field("isRecentlySlow"),
  columns: [
    clientName(actions),
    REASON,
    from("large", USER),
    from("full", ADDRESS),
    from("wide", TYPE),
    number("Lasted", (row) => row.stop - row.start, duration, { from: "full" }),
    number("Closed", field("age"), (age) => `${duration(age)} ago`, {
      width: 8,
      from: "medium",
      isDescending: false,
    }),
  ],
  select: (snapshot, search) => ({
    rows: found(snapshot, "closed", search).map((row) => {
      const age = snapshot.now - row.stop;
      return { ...row, age, isRecentlySlow: row.is_slow && age < SPAN_MS };
    }),
    empty: "No connection has been closed.",
  }),
});

/**
 * Creates the tables. `actions` has the functions `openConnection` and `searchFor`. Returns a
 * function that shows the rows of a snapshot which match a search.
 */
export function createTables(actions) {
  const definitions = {
    shards,
    routes,
    gateways,
    leaves,
    streams,
    consumers,
    connections,
    subjects,
    users,
    accounts,
    closed,
  };
  const tables = Object.entries(definitions).map(([id, define]) => {
    const definition = define(actions);
    return [byId(id), new Table(byId(id), definition), definition.select];
  });
  return (snapshot, search) => {
    for (const [section, table, select] of tables) {
      const content = select(snapshot, search);
      section.hidden = Boolean(content.isHidden);
      section.classList.toggle("of-member", Boolean(content.isOfMember));
      table.show(search ? { ...content, empty: "Nothing matches the search." } : content);
    }
  };
}
