// Keyboard and pointer handling for the file list: navigation, selection and type-ahead search.

import {actionsFor} from "./actions.js";

const TYPE_AHEAD_MS = 1000; // letters typed within this interval form one prefix

let typedPrefix = "";
let typeAheadTimer = 0;

/** `entries()` returns the whole list. */
export function startListNavigation(body, {rows, selection, entries}) {
  /** Return the entries that an action in this row applies to: the whole selection if the row is selected. */
  const targetsOf = entry => selection.has(entry.path) ? selection.of(entries()) : [entry];

  function go(index, event) {
    if (event.shiftKey && !selection.size) selection.set([rows.current]);
    rows.focus(index);
    if (event.shiftKey) selection.extend(entries(), rows.current);
  }

  function find(letter) {
    clearTimeout(typeAheadTimer);
    typeAheadTimer = setTimeout(() => { typedPrefix = ""; }, TYPE_AHEAD_MS);
    typedPrefix += letter.toLowerCase();
    const all = entries(), isRepeat = [...typedPrefix].every(each => each === typedPrefix[0]); // repeating a letter finds the next match
    const prefix = isRepeat ? typedPrefix[0] : typedPrefix, from = rows.index + Number(isRepeat || typedPrefix.length === 1);
    const indexes = Array.from(all, (_, i) => (from + i) % all.length);
    const index = indexes.find(each => all[each].name.toLowerCase().startsWith(prefix));
    if (index !== undefined) rows.focus(index);
  }

  /** Move up or down by rows of tiles, stopping at the first and last row. */
  function down(event, step) {
    const columns = rows.columns || 1, to = rows.index + step * columns, last = entries().length - 1;
    if (to >= 0 && Math.floor(to / columns) <= Math.floor(last / columns)) go(to, event);
  }

  /** Move left or right through the controls of a row, or from tile to tile. */
  function across(event, step) {
    if (rows.columns) { go(rows.index + step, event); return; }
    const inRow = [...event.target.closest("[role=row]").querySelectorAll("input, a, button")];
    inRow[inRow.indexOf(event.target) + step]?.focus();
  }

  const moves = {
    ArrowDown: event => down(event, 1),
    ArrowUp: event => down(event, -1),
    PageDown: event => go(rows.index + rows.pageEntries, event),
    PageUp: event => go(rows.index - rows.pageEntries, event),
    Home: event => go(0, event),
    End: event => go(Infinity, event),
    ArrowRight: event => across(event, 1),
    ArrowLeft: event => across(event, -1),
    Escape: () => selection.set([]),
  };

  body.addEventListener("keydown", event => {
    const entry = rows.entryOf(event.target), {key} = event;
    if (!entry || event.altKey) return;
    const isLink = event.target.matches("a"), action = actionsFor(targetsOf(entry)).find(each => each.key === key);
    if (event.ctrlKey || event.metaKey) {
      if (key !== "a") return;
      selection.set(entries());
    } else if (moves[key]) moves[key](event);
    else if (action) action.run(targetsOf(entry));
    else if (key === " " && isLink && !typedPrefix) selection.toggle(entry);
    else if (key.length === 1 && isLink) find(key);
    else return;
    event.preventDefault();
  });

  body.addEventListener("click", event => {
    const entry = rows.entryOf(event.target);
    if (!entry || event.target.closest("button")) return;
    const withControl = event.ctrlKey || event.metaKey, isBox = event.target.matches("input");
    // A tile is entirely covered by its link, so Ctrl+click selects it.
    const isLink = event.target.closest("a") !== null && !(withControl && rows.columns);
    if (event.shiftKey) {
      event.preventDefault();
      selection.extend(entries(), entry);
    } else if (isLink) return; // handled by the browser
    else if (isBox || withControl) {
      if (!isBox) event.preventDefault();
      selection.toggle(entry);
    }
    else selection.set([entry]);
  });
  body.addEventListener("mousedown", event => { if (event.shiftKey) event.preventDefault(); }); // prevents text selection
  body.addEventListener("dblclick", event => {
    if (!event.target.closest("a, button, input")) event.target.closest("[role=row]")?.querySelector("a").click();
  });
}
