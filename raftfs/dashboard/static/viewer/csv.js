// Tables as text: values with commas, semicolons or tabs between them.

import {make} from "../common/dom.js";

const ROWS_MAX = 2000;
const COLUMNS_MAX = 200;
const SAMPLE_ROWS = 100;
const SEPARATORS = ["\t", ";", "|", ","]; // of two that fit equally well, the first wins: commas also occur in numbers and prose
const NAMED = /^"?sep=(\\t|[^\n"])"?[,;\t ]*(?:\n|$)/i; // Excel's first line
const NUMBER = /^[-+]?[\d.,\s]*\d\s?[%€$£]?$/;
const DECIMALS = /^[^,\n]*(\n+[-+]?[\d.]+(,\d+)?)+\n*$/; // one column with a heading, and decimal commas

/** Return up to `most` rows of values, without empty lines. A value in quotes may contain separators, line ends, and quotes that
 *  are written twice. */
function rowsOf(text, separator, most) {
  const rows = [];
  let row = [], from = 0;
  while (rows.length < most && (from < text.length || row.length)) {
    let value = "", start = from;
    while (text[start] === " " && separator !== " ") start += 1;
    const isQuoted = text[start] === '"';
    if (isQuoted) from = start;
    while (text[from] === '"') {
      const end = text.indexOf('"', from + 1), to = end < 0 ? text.length : end;
      value += text.slice(from + 1, to);
      from = to + 1;
      if (text[from] === '"') value += '"';
    }
    let end = from;
    while (end < text.length && text[end] !== separator && text[end] !== "\n") end += 1;
    row.push(value + text.slice(from, end));
    from = end + 1;
    if (text[end] === separator) continue;
    if (row.length > 1 || row[0] || isQuoted) rows.push(row);
    row = [];
  }
  return rows;
}

/** Return how well a separator fits: the share of the first rows that it splits into the same number of columns. */
function fitOf(text, separator) {
  const rows = rowsOf(text, separator, SAMPLE_ROWS), counts = new Map();
  for (const {length} of rows) if (length > 1) counts.set(length, (counts.get(length) ?? 0) + 1);
  const fit = Math.max(0, ...counts.values()) / (rows.length || 1);
  const isInNumbers = separator === "," && rows.every(row => row.slice(1).every((value, i) => /\d$/.test(row[i]) && /^\d/.test(value)));
  const cutsQuotes = rows.some(row => row.some(value => SEPARATORS.some(other => value.includes(`${other}"`))));
  return isInNumbers || cutsQuotes ? fit / 2 : fit;
}

function separatorOf(text, isTabbed) {
  if (DECIMALS.test(text.slice(0, 5000).replace(/,$/, "")) || (isTabbed && text.includes("\t"))) return "\t";
  const fits = SEPARATORS.map(each => fitOf(text, each));
  return SEPARATORS[fits.indexOf(Math.max(...fits))];
}

/** Return the rows of a table, up to ROWS_MAX. */
export function parseTable(text, name) {
  const named = NAMED.exec(text);
  if (named) return rowsOf(text.slice(named[0].length), named[1].replace("\\t", "\t"), ROWS_MAX);
  return rowsOf(text, separatorOf(text, /\.tsv$/i.test(name)), ROWS_MAX);
}

/** Make a table. The first row is its head. */
export function tableOf(text, name) {
  const [head = [], ...rows] = parseTable(text, name);
  const width = Math.min(COLUMNS_MAX, Math.max(head.length, ...rows.map(row => row.length)));
  const columns = Array.from({length: width}, (_, i) => i);
  const cell = value => make("td", {class: NUMBER.test(value) ? "number" : null}, value);
  return make("div", {class: "sheet", tabindex: 0, role: "region", "aria-label": `Table of ${name}`}, make("table", {},
    make("thead", {}, make("tr", {}, columns.map(i => make("th", {scope: "col"}, head[i] ?? "")))),
    make("tbody", {}, rows.map(row => make("tr", {}, columns.map(i => cell(row[i] ?? "")))))),
  rows.length + 1 === ROWS_MAX ? make("p", {class: "soft"}, `Showing the first ${ROWS_MAX.toLocaleString()} rows`) : null);
}
