// Which charts the page has. chart.js explains the fields.

import { Chart } from "./chart.js";
import { byId } from "./dom.js";
import { bytes, count, exact, percent } from "./format.js";

const CHARTS = [
  {
    title: "Messages per second",
    lines: { in_msgs: "In", out_msgs: "Out" },
    format: count,
    floor: 10,
    isLarge: true,
    note: ({ totals }) => `${count(totals.in_msgs)} received`,
  },
  {
    title: "Data per second",
    lines: { in_bytes: "In", out_bytes: "Out" },
    format: bytes,
    floor: 1024,
    isBinary: true,
    isLarge: true,
    note: ({ totals }) => `${bytes(totals.in_bytes)} received`,
  },
  {
    title: "Connections",
    lines: { connections: "Open" },
    format: exact,
    floor: 10,
    note: ({ server }) => (server.max_connections > 0 ? `of ${exact(server.max_connections)}` : ""),
  },
  {
    title: "Opened, closed",
    lines: { opened: "Opened", closed: "Closed" },
    format: count,
    floor: 10,
    note: () => "per s",
  },
  {
    title: "Busiest shard",
    lines: { busiest_shard: "Busy" },
    format: percent,
    floor: 1,
    note: (_, point) => `CPU ${percent(point.cpu / 100)}`,
  },
  {
    title: "Memory",
    lines: { mem: "Resident" },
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
