// The order of a list: directories first, then by name, size or date. "file 2" comes before "file 10".

import {modifiedMs} from "../api/file_attributes.js";

const {compare} = new Intl.Collator(undefined, {numeric: true, sensitivity: "base"});

const exactly = (a, b) => a < b ? -1 : Number(a > b);

/** The order of names that differ only in capitals, such as "a" and "A". */
const byName = (a, b) => compare(a.name, b.name) || exactly(a.path, b.path);

const BY = {
  name: byName,
  size: (a, b) => a.size - b.size || byName(a, b),
  changed: (a, b) => modifiedMs(a) - modifiedMs(b) || byName(a, b),
};

/** A comparison for `sort`. `column`: name, size or changed. */
export function orderBy(column, descending) {
  const compareColumn = BY[column], sign = descending ? -1 : 1;
  return (a, b) => (b.type === "directory") - (a.type === "directory") || sign * compareColumn(a, b);
}

/** Insert an entry into a sorted list. */
export function insert(entries, entry, order) {
  let from = 0, to = entries.length;
  while (from < to) {
    const middle = (from + to) >> 1;
    if (order(entries[middle], entry) < 0) from = middle + 1; else to = middle;
  }
  entries.splice(from, 0, entry);
}
