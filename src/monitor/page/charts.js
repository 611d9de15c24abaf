// Which charts the page has. chart.js explains the fields.

import { Chart } from "./chart.js";
import { byId } from "./dom.js";
import { byteRate, bytes, count, exact, percent } from "./format.js";

const CHARTS = [
  {
    title: "Messages per second",
    lines: [["In", "in_msgs"], ["Out", "out_msgs"]],
    format: count,
    floor: 10,
    isLarge: true,
    note: ({ totals }) => `${count(totals.in_msgs)} received`,
  },
  {
    title: "Data",
    lines: [["In", "in_bytes"], ["Out", "out_bytes"]],
    format: byteRate,
    floor: 1024,
    isBinary: true,
    isLarge: true,
    note: ({ totals }) => `${bytes(totals.in_bytes)} received`,
  },
  {
    title: "Connections",
    lines: [["Open", "connections"]],
    format: exact,
    floor: 10,
    note: ({ server }) => (server.max_connections > 0 ? `of ${exact(server.max_connections)}` : ""),
  },
  {
    title: "Turnover",
    lines: [["Opened", "opened"], ["Closed", "closed"]],
    format: count,
    floor: 10,
    note: () => "per second",
  },
  {
    title: "Busiest shard",
    lines: [["Busy", "busiest_shard"]],
    format: percent,
    floor: 1,
    note: (_, point) => `CPU ${percent(point.cpu / 100)}`,
  },
  {
    title: "Memory",
    lines: [["Resident", "mem"]],
    format: bytes,
    floor: 1024,
    isBinary: true,
    note: ({ totals }) => `clients ${bytes(totals.client_memory)}`,
  },
];

/** Creates the charts. Returns a function that shows a snapshot in them. */
export function createCharts() {
  const charts = CHARTS.map((definition) => new Chart(byId("charts"), definition));
  return (snapshot) => charts.forEach((chart) => chart.show(snapshot));
}
