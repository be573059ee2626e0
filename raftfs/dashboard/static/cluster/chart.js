// A small chart: up to two lines over the last minutes, with their present values in words.

import {draw, make} from "../common/dom.js";

const POINTS = 90;
const WIDTH = 180;
const HEIGHT = 44;

export class Chart {
  #lines;
  #format;
  #title;
  #top = make("span", {class: "soft"});
  #picture;

  /** `names` of the lines; `format` returns a value as text. */
  constructor(parent, title, names, format) {
    this.#title = title;
    this.#format = format;
    this.#lines = names.map((name, i) => ({
      name, values: [], text: make("b", {}, "–"),
      path: draw("path", {class: `line line-${i}`, "vector-effect": "non-scaling-stroke"}),
    }));
    this.#picture = draw("svg", {viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img"},
      ...this.#lines.map(line => line.path));
    const legend = this.#lines.map((line, i) => make("span", {class: `legend legend-${i}`}, `${line.name} `, line.text));
    parent.append(make("figure", {class: "chart"},
      make("figcaption", {}, title, this.#top), this.#picture, make("div", {class: "values"}, ...legend)));
  }

  /** Add one value for each line; null for a gap. */
  push(...values) {
    for (const [i, line] of this.#lines.entries()) {
      line.values.push(values[i]);
      if (line.values.length > POINTS) line.values.shift();
      line.text.textContent = values[i] === null ? "–" : this.#format(values[i]);
    }
    this.#paint();
  }

  #paint() {
    const most = Math.max(0, ...this.#lines.flatMap(line => line.values));
    this.#top.textContent = most ? `max ${this.#format(most)}` : "";
    for (const line of this.#lines) line.path.setAttribute("d", trace(line.values, most || 1));
    const said = this.#lines.map(line => `${line.name} ${line.text.textContent}`).join(", ");
    this.#picture.setAttribute("aria-label", `${this.#title}: ${said}`);
  }
}

/** Return a line as an SVG path. The newest value is at the right edge; null values are gaps. */
function trace(values, most) {
  let path = "", pen = "M";
  for (const [i, value] of values.entries()) {
    if (value === null) { pen = "M"; continue; }
    const x = WIDTH * (POINTS - values.length + i) / (POINTS - 1), y = HEIGHT - 2 - (HEIGHT - 6) * value / most;
    path += `${pen}${x.toFixed(1)} ${y.toFixed(1)}`;
    if (pen === "M") path += "h0.5"; // a single value between gaps is a dot
    pen = "L";
  }
  return path;
}
