// A table with live rows, which the user can sort.

import { element, setText } from "./dom.js";
import { exact } from "./format.js";

/** Time in milliseconds for which the same rows keep their places while their figures change. */
const SETTLE_MS = 5000;

/** Time in milliseconds for which no row moves after the user has pointed at one. */
const HOLD_MS = 3000;

/** Number of rows that the button below the table adds. */
const MORE_ROWS = 100;

const collator = new Intl.Collator("en", { numeric: true });

/** Returns a comparison of rows by `value`. Rows without a value are last in both directions. */
export function by(value, isDescending = false) {
  return (first, second) => {
    const [a, b] = [value(first), value(second)];
    if (a == null || b == null) return (a == null) - (b == null);
    const order = typeof a === "string" ? collator.compare(a, b) : a - b;
    return isDescending ? -order : order;
  };
}

/**
 * Table in a card. A definition has:
 * - `title`, and `columns` as in columns.js,
 * - `key`: a function that returns what identifies a row,
 * - `order`: the comparison of rows until the user selects a column,
 * - `limit`: the number of rows until the user asks for more,
 * - `isMarked`: a function that returns whether a row needs attention,
 * - `isDown`: a function that returns whether a marked row stands for an outage.
 */
export class Table {
  #definition;
  #note = element("p");
  #body = element("tbody");
  #table;
  #empty = element("p", { className: "empty" });
  #more = element("button", { className: "more" });
  #rows = [];
  /** The element and the functions that fill its cells, for each shown key, from top to bottom. */
  #shown = new Map();
  /** The column that the user has selected, and `isDescending`. */
  #sort;
  #limit;
  #settledUntil = 0;
  #heldUntil = 0;

  constructor(section, definition) {
    this.#definition = definition;
    this.#limit = definition.limit;
    const headers = element("tr", {}, ...definition.columns.map((column) => this.#header(column)));
    const properties = { ariaLabel: definition.title, hidden: true };
    this.#table = element("table", properties, element("thead", {}, headers), this.#body);
    const title = element("h2", {}, definition.title);
    const head = element("div", { className: "head" }, title, this.#note);
    section.classList.add("card", "table");
    section.append(head, this.#table, this.#empty, this.#more);
    this.#more.hidden = true;
    this.#more.onclick = () => {
      const hasMore = this.#rows.length > this.#limit;
      this.#limit = hasMore ? this.#limit + MORE_ROWS : definition.limit;
      this.#render(this.#sorted());
    };
    for (const event of ["pointermove", "focusin"]) {
      this.#body.addEventListener(event, () => (this.#heldUntil = performance.now() + HOLD_MS));
    }
  }

  /** Shows `rows`, or the text `empty` if there is none. `note` stands next to the title. */
  show({ rows, note = "", empty }) {
    this.#rows = rows;
    setText(this.#note, note);
    setText(this.#empty, empty);
    const { key } = this.#definition;
    const [sorted, now] = [this.#sorted(), performance.now()];
    const isShown = (row) => this.#shown.has(key(row));
    if (now < this.#heldUntil || (now < this.#settledUntil && sorted.every(isShown))) {
      const places = new Map([...this.#shown.keys()].map((shown, place) => [shown, place]));
      this.#render(rows.toSorted(by((row) => places.get(key(row)))).slice(0, this.#limit));
    } else {
      this.#settledUntil = now + SETTLE_MS;
      this.#render(sorted);
    }
  }

  #sorted() {
    const { column, isDescending } = this.#sort ?? {};
    const order = column ? by(column.value, isDescending) : this.#definition.order;
    const byKey = by(this.#definition.key);
    return this.#rows.toSorted((a, b) => order(a, b) || byKey(a, b)).slice(0, this.#limit);
  }

  #header(column) {
    const button = element("button", { title: column.hint ?? "" }, column.label);
    const header = element("th", { scope: "col", className: classOf(column) }, button);
    if (column.width) header.style.width = `${column.width}rem`;
    header.style.minWidth = `${column.width ?? column.minWidth ?? 0}rem`;
    button.onclick = () => this.#sortBy(column, header);
    return header;
  }

  /** Sorts by a column. A second call reverses the order, and a third one restores the default. */
  #sortBy(column, header) {
    const isDescending = column.isDescending ?? Boolean(column.isNumber);
    if (this.#sort?.column !== column) this.#sort = { column, isDescending };
    else if (this.#sort.isDescending === isDescending) this.#sort.isDescending = !isDescending;
    else this.#sort = undefined;
    for (const other of header.parentNode.children) other.ariaSort = null;
    if (this.#sort) header.ariaSort = this.#sort.isDescending ? "descending" : "ascending";
    this.#render(this.#sorted());
  }

  #render(rows) {
    const { key, isMarked, isDown, limit } = this.#definition;
    const focused = this.#body.contains(document.activeElement) && document.activeElement;
    const previous = this.#shown;
    this.#shown = new Map(rows.map((row) => [key(row), previous.get(key(row)) ?? this.#line()]));
    for (const [old, { node }] of previous) if (!this.#shown.has(old)) node.remove();
    rows.forEach((row, place) => {
      const { node, cells } = this.#shown.get(key(row));
      cells.forEach((show) => show(row));
      node.classList.toggle("marked", Boolean(isMarked?.(row)));
      node.classList.toggle("down", Boolean(isDown?.(row)));
      const occupant = this.#body.children[place] ?? null;
      if (occupant !== node) this.#body.insertBefore(node, occupant);
    });
    // An element loses the focus when it moves.
    if (focused && focused !== document.activeElement) focused.focus({ preventScroll: true });
    const rest = Math.min(this.#rows.length - rows.length, MORE_ROWS);
    setText(this.#more, rest > 0 ? `Show ${exact(rest)} more` : "Show fewer");
    this.#more.hidden = this.#rows.length <= limit;
    this.#table.hidden = rows.length === 0;
    this.#empty.hidden = rows.length > 0;
  }

  #line() {
    const node = element("tr");
    const cells = this.#definition.columns.map((column) =>
      column.mount(node.appendChild(element("td", { className: classOf(column) }))),
    );
    return { node, cells };
  }
}

function classOf({ isNumber, from, only }) {
  const names = [isNumber && "number", from && `from-${from}`, only && `only-${only}`];
  return names.filter(Boolean).join(" ");
}
