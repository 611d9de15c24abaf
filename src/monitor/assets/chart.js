// One chart of the history, with its current values as text.
//
// uplot.js defines `uPlot`. It and uplot.css are dist/uPlot.iife.min.js and dist/uPlot.min.css of
// the npm package uplot 1.6.32, unchanged.

import { element, setTerms, setText } from "./dom.js";
import { UNKNOWN, clock } from "./format.js";
import { SPAN_MS } from "./history.js";

/** Shortest time on the horizontal axis in milliseconds. It grows with the history. */
const SPAN_MIN_MS = 60_000;

/** Distances between the marks of the horizontal axis in milliseconds. */
const TIME_STEPS = [15, 30, 60, 120, 300].map((seconds) => seconds * 1000);

/** Returns the size of the text of the page in pixels. It grows with the screen. */
const rem = () => parseFloat(getComputedStyle(document.documentElement).fontSize);

/** Returns a function that reads a colour of page.css. uPlot calls it for each drawing. */
const colour = (name) => () => getComputedStyle(document.body).getPropertyValue(name);

/** Returns the end of a vertical axis for values up to `max`: a round number with a round half. */
export function axisEnd(max, isBinary) {
  const unit = isBinary ? 1024 ** Math.floor(Math.log2(max) / 10) : 1;
  const power = unit * 10 ** Math.floor(Math.log10(max / unit));
  const end = power * [1, 2, 3, 4, 6, 8, 10].find((factor) => factor * power >= max);
  return isBinary && end >= 1000 * unit ? 1024 * unit : end;
}

/**
 * Card with a chart. A definition has:
 * - `title`, and `format` for the values,
 * - `lines`: the labels of one or two columns of the history,
 * - `floor`: the least end of the vertical axis, and `isBinary` if it counts bytes,
 * - `isLarge`: the card has both axes,
 * - `note`: a function that gets the snapshot and the shown point, and returns a remark.
 */
export class Chart {
  #definition;
  #values = element("dl");
  #note = element("p");
  #area = element("div", { className: "plot" });
  #plot;
  #snapshot;

  constructor(parent, definition) {
    this.#definition = definition;
    const head = element("div", { className: "head" }, element("h2", {}, definition.title));
    head.append(this.#note);
    const className = `card chart ${definition.isLarge ? "large" : "small"}`;
    parent.append(element("div", { className }, head, this.#values, this.#area));
    new ResizeObserver(() => this.#createPlot()).observe(this.#area);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#createPlot());
  }

  /** Draws the history of `snapshot`. */
  show(snapshot) {
    this.#snapshot = snapshot;
    const keys = ["time", ...Object.keys(this.#definition.lines)];
    this.#plot?.setData(keys.map((key) => snapshot.history[key]));
    this.#showValues();
  }

  /** Shows the values below the pointer, or else the newest ones. */
  #showValues() {
    if (!this.#snapshot) return;
    const { lines, format, note } = this.#definition;
    const index = this.#plot?.cursor.idx;
    const columns = Object.entries(this.#snapshot.history);
    const point = Object.fromEntries(columns.map(([key, values]) => [key, values.at(index ?? -1)]));
    const isKnown = point.time !== undefined;
    const term = ([key, label]) => [label, isKnown ? format(point[key]) : UNKNOWN];
    setTerms(this.#values, Object.entries(lines).map(term));
    const remark = () => (index == null ? note(this.#snapshot, point) : `at ${clock(point.time)}`);
    setText(this.#note, isKnown ? remark() : "");
  }

  /** Replaces the plot, because uPlot cannot change the size of its text. */
  #createPlot() {
    this.#plot?.destroy();
    const { clientWidth: width, clientHeight: height } = this.#area;
    this.#plot = width > 0 ? new uPlot(this.#options(width, height), [], this.#area) : undefined;
    if (this.#snapshot) this.show(this.#snapshot);
  }

  #options(width, height) {
    const { lines, floor, isBinary, isLarge } = this.#definition;
    const styles = [
      { stroke: colour("--accent"), fill: colour("--accent-area") },
      { stroke: colour("--second-line") },
    ];
    const series = (_, at) => ({ ...styles[at], width: rem() / 9, points: { show: false } });
    const timeRange = (_, first, last) => {
      const span = Math.min(Math.max(last - first, SPAN_MIN_MS), SPAN_MS);
      return last == null ? [null, null] : [last - span, last];
    };
    const valueRange = (_, _min, max) => [0, axisEnd(Math.max(max ?? 0, floor), isBinary)];
    return {
      width,
      height,
      ms: 1,
      padding: [rem() / 2, 2, isLarge ? 0 : 1, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, points: { size: rem() / 2 }, sync: { key: "all" } },
      scales: { x: { range: timeRange }, y: { range: valueRange } },
      series: [{}, ...Object.keys(lines).map(series)],
      axes: isLarge ? this.#axes() : [{ show: false }, { show: false }],
      hooks: { setCursor: [() => this.#showValues()] },
    };
  }

  #axes() {
    const { format, isBinary } = this.#definition;
    const common = {
      stroke: colour("--muted"),
      font: `${Math.round(0.8 * rem())}px ${getComputedStyle(document.body).fontFamily}`,
      ticks: { show: false },
    };
    const time = {
      size: 1.7 * rem(),
      gap: 0.6 * rem(),
      space: 6 * rem(),
      incrs: TIME_STEPS,
      grid: { show: false },
      values: (plot, marks, _axis, _space, step) => {
        // The edge of the canvas would cut a label that is too near.
        const end = plot.bbox.width / devicePixelRatio - 2 * rem();
        const fits = (mark) => plot.valToPos(mark, "x") < end;
        return marks.map((mark) => (fits(mark) ? clock(mark).slice(0, step < 60_000 ? 8 : 5) : ""));
      },
    };
    const value = {
      size: (isBinary ? 4 : 3.2) * rem(),
      grid: { stroke: colour("--line"), width: 1 },
      splits: (_, _axis, _min, max) => [0, max / 2, max],
      values: (_, marks) => marks.map((mark) => format(mark).replace(/\.0+ |(\.\d)0 /, "$1 ")),
    };
    return [time, value].map((axis) => ({ ...common, ...axis }));
  }
}
