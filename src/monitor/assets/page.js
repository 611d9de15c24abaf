// Entry of the monitoring page. It connects the feed and the controls to the parts of the page.

import { createCharts } from "./charts.js";
import { Detail } from "./detail.js";
import { byId, setText } from "./dom.js";
import { Feed } from "./feed.js";
import { showOutage, showPause, showStatus } from "./status.js";
import { createTables } from "./tables.js";
import { showWelcome } from "./welcome.js";

/** Time in milliseconds from the last key to the search, which reads all connections. */
const TYPING_MS = 200;

const searchBox = byId("search");
const detail = new Detail();
const showCharts = createCharts();
const showTables = createTables({ openConnection: (row) => detail.open(row), searchFor });
const feed = new Feed({ onSnapshot: show, onError: (error) => showOutage(error, snapshot) });

/** The snapshot on the page. */
let snapshot;
let search = "";
let isPaused = false;

function show(next) {
  // After a restart, the id of a connection belongs to another client.
  if (next.server.id !== snapshot?.server.id) detail.close();
  snapshot = next;
  showStatus(snapshot);
  showWelcome(snapshot);
  showCharts(snapshot);
  showTables(snapshot, search);
}

function searchFor(text) {
  searchBox.value = text.slice(0, searchBox.maxLength);
  searchBox.focus();
  applySearch();
}

function applySearch() {
  feed.search = search = searchBox.value.trim();
  document.body.classList.toggle("searching", search !== "");
  scrollTo(0, 0);
  if (snapshot) showTables(snapshot, search);
  if (!isPaused) feed.start(TYPING_MS);
}

function togglePause() {
  isPaused = !isPaused;
  setText(byId("pause"), isPaused ? "Resume" : "Pause");
  if (!isPaused) return feed.start();
  feed.stop();
  showPause(snapshot);
}

searchBox.addEventListener("input", applySearch);
byId("pause").addEventListener("click", togglePause);
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target === searchBox || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  searchBox.focus();
});
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && !isPaused) feed.start();
});
feed.start();
