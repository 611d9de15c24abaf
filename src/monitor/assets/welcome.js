// Explains how to connect to a server that has not been used yet.

import { byId, setText } from "./dom.js";
import { address } from "./format.js";

/** Addresses with which a server listens on all interfaces. */
const ANY_HOST = ["", "0.0.0.0", "::"];

/** Shows the explanation until the server has a client or has received a message. */
export function showWelcome({ server, totals }) {
  byId("welcome").hidden = totals.connections > 0 || totals.in_msgs > 0;
  const host = ANY_HOST.includes(server.host) ? location.hostname : server.host;
  const url = `${server.tls_required ? "tls" : "nats"}://${address(host, server.port)}`;
  const commands = `nats -s ${url} sub greeting\nnats -s ${url} pub greeting hello`;
  setText(byId("welcome-url"), url);
  setText(byId("welcome-login"), server.auth_required ? "This server requires a login." : "");
  const block = byId("welcome-commands");
  if (block.textContent !== commands) block.textContent = commands;
}
