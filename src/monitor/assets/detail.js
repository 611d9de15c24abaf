// The dialog with everything that /connz knows about one connection.

import { endpoint, fetchJson } from "./api.js";
import { name, number, text } from "./columns.js";
import { byId, setTerms, setText } from "./dom.js";
import { address, bytes, count, counted, dateTime, exact } from "./format.js";
import { Table, by } from "./table.js";

/** Time between two requests in milliseconds. For each one, the server reads all subscriptions. */
const INTERVAL_MS = 5000;

const SUBSCRIPTIONS = {
  title: "Subscriptions",
  limit: 15,
  key: (row) => row.key,
  order: (a, b) => by((row) => row.msgs, true)(a, b) || by((row) => row.subject)(a, b),
  columns: [
    name("Subject", (row) => row.subject),
    text("Queue group", (row) => row.qgroup, { width: 8 }),
    number("Messages", (row) => row.msgs, count, { width: 7 }),
  ],
};

/** Returns the terms and texts that describe a connection of /connz. */
function facts(connection) {
  const { lang, version, tls_version, tls_cipher_suite, stop } = connection;
  const traffic = (msgs, size) => `${counted(msgs, "message")}, ${bytes(size)}`;
  return [
    [connection.mqtt_client ? "Client id" : "Name", connection.mqtt_client || connection.name],
    ["User", connection.authorized_user],
    ["Account", connection.account],
    ["Account name", connection.name_tag !== connection.account && connection.name_tag],
    ["Address", address(connection.ip, connection.port)],
    ["Type", connection.type],
    ["Library", [lang, version].filter(Boolean).join(" ")],
    ["TLS", tls_version ? `${tls_version}, ${tls_cipher_suite}` : "none"],
    ["Opened", `${dateTime(connection.start)}, for ${connection.uptime}`],
    ["Last activity", dateTime(connection.last_activity)],
    ["Closed", stop && dateTime(stop)],
    ["Round trip", connection.rtt],
    ["Published", traffic(connection.in_msgs, connection.in_bytes)],
    ["Delivered", traffic(connection.out_msgs, connection.out_bytes)],
    ["Pending", bytes(connection.pending_bytes)],
  ].filter(([, text]) => text);
}

/** The dialog. It renews its figures while it is open. */
export class Detail {
  #dialog = byId("detail");
  #subscriptions = new Table(byId("detail-subscriptions"), SUBSCRIPTIONS);
  /** URL of the shown connection. The answers for other URL objects are dropped. */
  #url;
  #timer;

  constructor() {
    byId("detail-close").onclick = () => this.close();
    // The content covers the dialog, so only a click on the backdrop has this target.
    this.#dialog.onclick = (event) => event.target === this.#dialog && this.close();
  }

  /** Opens the dialog for the connection with the id `cid`. */
  open({ cid }) {
    this.#url = endpoint("connz", { cid, state: "all", auth: 1, subs: "detail" });
    setText(byId("detail-title"), `Connection #${cid}`);
    byId("detail-json").href = this.#url;
    this.#show(undefined, "");
    this.#dialog.showModal();
    clearTimeout(this.#timer);
    this.#load(this.#url);
  }

  /** Closes the dialog, if it is open. */
  close() {
    this.#dialog.close();
  }

  async #load(url) {
    if (!this.#dialog.open) return;
    const answer = await fetchJson(url).catch(() => undefined);
    if (url !== this.#url) return;
    const connection = answer?.connections[0];
    if (!answer) setText(byId("detail-note"), "The server does not answer.");
    else if (!connection) this.#show(undefined, "The server no longer knows this connection.");
    else this.#show(connection, connection.reason ? `Closed: ${connection.reason}` : "");
    // A closed connection does not change any more.
    if (!answer || (connection && !connection.stop)) {
      this.#timer = setTimeout(() => this.#load(url), INTERVAL_MS);
    }
  }

  #show(connection, note) {
    setText(byId("detail-note"), note);
    setTerms(byId("detail-facts"), connection ? facts(connection) : []);
    byId("detail-subscriptions").hidden = !connection;
    // Of the subscriptions of a closed connection, the server keeps only the subjects.
    const rows = (connection?.subscriptions_list_detail ?? []).map((row, index) =>
      connection.stop ? { subject: row.subject, key: `${index}` } : { ...row, key: row.sid },
    );
    const total = exact(connection?.subscriptions ?? 0);
    this.#subscriptions.show({ rows, note: total, empty: "This client has no subscription." });
  }
}
