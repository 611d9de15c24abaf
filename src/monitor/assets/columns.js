// Kinds of table columns.
//
// A column has a `label`, and a function `value` that returns what a row is sorted by. `mount`
// fills an empty cell, and returns a function that shows a row in it. The options are:
// - `width` in rem. A column grows if its content needs more. The columns without one
//   share the rest, by the length of their texts.
// - `minWidth` in rem, for a column without a `width`.
// - `from`: the narrowest table that shows the column: "medium", "large", "wide" or "full".
// - `only`: "member" or "single", if only a member with streams or any other server shows it.
// - `hint`: an explanation of the label.

import { element, printable, setText } from "./dom.js";
import { UNKNOWN, percent } from "./format.js";

/** Shows a text that may be too long for its cell. The tooltip has all of it. */
function setLongText(node, text) {
  setText(node, text);
  node.title = printable(text);
}

/** Column of texts. `value` returns a string, or nothing. */
export function text(label, value, options = {}) {
  const mount = (cell) => {
    const node = element("span");
    cell.append(element("div", { className: "texts" }, node));
    return (row) => setLongText(node, value(row) || UNKNOWN);
  };
  return { label, value, mount, ...options };
}

/** Column of short texts of the server, which are never cut. It is as wide as they need. */
export function word(label, value, options = {}) {
  const mount = (cell) => (row) => setText(cell, value(row));
  return { label, value, mount, width: 4, ...options };
}

/** Column of states in one word. `tone` returns "good", "warning" or "neutral" for a row. */
export function state(label, value, tone, options = {}) {
  const mount = (cell) => {
    const mark = cell.appendChild(element("span"));
    return (row) => {
      mark.className = `badge ${tone(row)}`;
      setText(mark, value(row));
    };
  };
  return { label, value, mount, ...options };
}

/**
 * Column of the members that hold a stream. It marks the leader, and those that are down or not
 * current. A row has `leader` and `replicas`, if they are known.
 */
export function holders(label, options = {}) {
  const value = (row) => row.replicas?.map((it) => it.member).join(", ");
  const marks = ({ leader, replicas = [] }) =>
    replicas.map(({ member, is_absent, fault }) => ({
      className: is_absent ? "badge absent" : fault ? "badge" : member === leader ? "leader" : "",
      textContent: printable(is_absent ? `${member} down` : member),
      title: fault && !is_absent ? printable(fault) : "",
    }));
  const mount = (cell) => {
    const list = cell.appendChild(element("div", { className: "members" }));
    let shown;
    return (row) => {
      // An unchanged cell is left alone, so that its tooltip stays.
      const next = JSON.stringify(marks(row));
      if (next !== shown) list.replaceChildren(...marks(row).map((it) => element("span", it)));
      shown = next;
    };
  };
  return { label, value, mount, ...options };
}

/** Column of numbers. `value` returns a number for `format`, or nothing. */
export function number(label, value, format, options = {}) {
  const mount = (cell) => (row) => {
    setText(cell, value(row) == null ? UNKNOWN : format(value(row)));
    cell.classList.toggle("zero", !value(row));
  };
  return { label, value, mount, isNumber: true, width: 5.5, ...options };
}

/** Column of bars. `value` returns a share between 0 and 1, or nothing. */
export function share(label, value, options = {}) {
  const mount = (cell) => {
    const [bar, figure] = [element("span"), element("span")];
    const track = element("span", { className: "track" }, bar);
    cell.append(element("div", { className: "share" }, track, figure));
    return (row) => {
      const isKnown = value(row) != null;
      track.style.visibility = isKnown ? "" : "hidden";
      bar.style.width = `${Math.min(value(row) ?? 0, 1) * 100}%`;
      setText(figure, isKnown ? percent(value(row)) : UNKNOWN);
      figure.classList.toggle("zero", !isKnown);
    };
  };
  return { label, value, mount, minWidth: 7, isNumber: true, ...options };
}

/**
 * Column of the names of the rows. Further options are functions of a row: `badge` and `remark`
 * return a text or nothing, and `onClick` makes the name a button.
 */
export function name(label, value, { badge, remark, onClick, ...options } = {}) {
  const mount = (cell) => {
    const title = element(onClick ? "button" : "span", { className: "title" });
    const mark = element("span", { className: "badge" });
    const note = element("span", { className: "remark" });
    cell.append(element("div", { className: "texts" }, title, mark, note));
    return (row) => {
      // A button needs a text that can be seen.
      setLongText(title, value(row).trim() ? value(row) : `"${value(row)}"`);
      setText(mark, badge?.(row) || "");
      setLongText(note, remark?.(row) || "");
      title.onclick = onClick && (() => onClick(row));
    };
  };
  return { label, value, mount, ...options };
}
