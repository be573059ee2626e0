// Parses and renders CSV and TSV files, and detects their separator.

import {make} from "../common/dom.js";

const ROWS_MAX = 2000;
const COLUMNS_MAX = 200;
const SAMPLE_ROWS = 100;
const SEPARATORS = ["\t", ";", "|", ","]; // the first wins a tie, because commas also occur in numbers and prose
const SEPARATOR_HINT = /^"?sep=(\\t|[^\n"])"?[,;\t ]*(?:\n|$)/i; // Excel's optional first line
const NUMBER = /^[-+]?[\d.,\s]*\d\s?[%€$£]?$/;
const DECIMAL_COMMA_COLUMN = /^[^,\n]*(\n+[-+]?[\d.]+(,\d+)?)+\n*$/; // one column with a heading, and decimal commas

/** Return up to `maxRows` rows, skipping empty lines. A quoted value may contain separators, newlines and doubled
 *  quotes. */
function parseRows(text, separator, maxRows) {
  const rows = [];
  let row = [], from = 0;
  while (rows.length < maxRows && (from < text.length || row.length)) {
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

/** Score a separator by the fraction of the first rows that it splits into the same number of columns. */
function scoreSeparator(text, separator) {
  const rows = parseRows(text, separator, SAMPLE_ROWS), counts = new Map();
  for (const {length} of rows) if (length > 1) counts.set(length, (counts.get(length) ?? 0) + 1);
  const score = Math.max(0, ...counts.values()) / (rows.length || 1);
  const isInNumbers = separator === "," && rows.every(row => row.slice(1).every((value, i) => /\d$/.test(row[i]) && /^\d/.test(value)));
  const cutsQuotes = rows.some(row => row.some(value => SEPARATORS.some(other => value.includes(`${other}"`))));
  return isInNumbers || cutsQuotes ? score / 2 : score;
}

function detectSeparator(text, isTabbed) {
  if (DECIMAL_COMMA_COLUMN.test(text.slice(0, 5000).replace(/,$/, "")) || (isTabbed && text.includes("\t"))) return "\t";
  const scores = SEPARATORS.map(each => scoreSeparator(text, each));
  return SEPARATORS[scores.indexOf(Math.max(...scores))];
}

export function parseTable(text, name) {
  const hint = SEPARATOR_HINT.exec(text);
  if (hint) return parseRows(text.slice(hint[0].length), hint[1].replace("\\t", "\t"), ROWS_MAX);
  return parseRows(text, detectSeparator(text, /\.tsv$/i.test(name)), ROWS_MAX);
}

/** Render a table, with the first row as its header. */
export function renderCsv(text, name) {
  const [head = [], ...rows] = parseTable(text, name);
  const fullWidth = Math.max(head.length, ...rows.map(row => row.length));
  const width = Math.min(COLUMNS_MAX, fullWidth);
  const columns = Array.from({length: width}, (_, i) => i);
  const cell = value => make("td", {class: NUMBER.test(value) ? "number" : null}, value);
  return make("div", {class: "sheet", tabindex: 0, role: "region", "aria-label": `Table of ${name}`}, make("table", {},
    make("thead", {}, make("tr", {}, columns.map(i => make("th", {scope: "col"}, head[i] ?? "")))),
    make("tbody", {}, rows.map(row => make("tr", {}, columns.map(i => cell(row[i] ?? "")))))),
  rows.length + 1 === ROWS_MAX ? make("p", {class: "soft"}, `Showing the first ${ROWS_MAX.toLocaleString()} rows`) : null,
  width < fullWidth ? make("p", {class: "soft"}, `Showing the first ${width} of ${fullWidth.toLocaleString()} columns`) : null);
}
