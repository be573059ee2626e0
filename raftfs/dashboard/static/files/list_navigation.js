// The list from the keyboard and with the pointer: moving, selecting, and finding by the first letters.

import {actionsFor} from "./actions.js";

const TYPING_MS = 1000; // letters that are typed faster belong together

let typed = "";
let typing = 0;

/** `parts`: the rows, the selection, and `entries()`, the whole list. */
export function startWalking(body, {rows, selection, entries}) {
  /** Return the entries for an action in this row: the whole selection if the row belongs to it. */
  const about = entry => selection.has(entry.path) ? selection.of(entries()) : [entry];

  function go(place, event) {
    if (event.shiftKey && !selection.size) selection.set([rows.current]);
    rows.focus(place);
    if (event.shiftKey) selection.extend(entries(), rows.current);
  }

  function find(letter) {
    clearTimeout(typing);
    typing = setTimeout(() => { typed = ""; }, TYPING_MS);
    typed += letter.toLowerCase();
    const all = entries(), again = [...typed].every(each => each === typed[0]); // the same letter again: the next match
    const wanted = again ? typed[0] : typed, from = rows.place + Number(again || typed.length === 1);
    const places = Array.from(all, (_, i) => (from + i) % all.length);
    const place = places.find(each => all[each].name.toLowerCase().startsWith(wanted));
    if (place !== undefined) rows.focus(place);
  }

  /** Move up and down by rows of tiles, and stay in the first and the last one. */
  function down(event, step) {
    const columns = rows.columns || 1, to = rows.place + step * columns, last = entries().length - 1;
    if (to >= 0 && Math.floor(to / columns) <= Math.floor(last / columns)) go(to, event);
  }

  /** Move left and right: through the controls of a row, or from tile to tile. */
  function across(event, step) {
    if (rows.columns) { go(rows.place + step, event); return; }
    const inRow = [...event.target.closest("[role=row]").querySelectorAll("input, a, button")];
    inRow[inRow.indexOf(event.target) + step]?.focus();
  }

  const moves = {
    ArrowDown: event => down(event, 1),
    ArrowUp: event => down(event, -1),
    PageDown: event => go(rows.place + rows.pageEntries, event),
    PageUp: event => go(rows.place - rows.pageEntries, event),
    Home: event => go(0, event),
    End: event => go(Infinity, event),
    ArrowRight: event => across(event, 1),
    ArrowLeft: event => across(event, -1),
    Escape: () => selection.set([]),
  };

  body.addEventListener("keydown", event => {
    const entry = rows.entryOf(event.target), {key} = event;
    if (!entry || event.altKey) return;
    const isLink = event.target.matches("a"), action = actionsFor(about(entry)).find(each => each.key === key);
    if (event.ctrlKey || event.metaKey) {
      if (key !== "a") return;
      selection.set(entries());
    } else if (moves[key]) moves[key](event);
    else if (action) action.run(about(entry));
    else if (key === " " && isLink && !typed) selection.toggle(entry);
    else if (key.length === 1 && isLink) find(key);
    else return;
    event.preventDefault();
  });

  body.addEventListener("click", event => {
    const entry = rows.entryOf(event.target);
    if (!entry || event.target.closest("button")) return;
    const withControl = event.ctrlKey || event.metaKey, isBox = event.target.matches("input");
    // A tile has no place beside its link.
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
  body.addEventListener("mousedown", event => { if (event.shiftKey) event.preventDefault(); }); // or text is selected
  body.addEventListener("dblclick", event => {
    if (!event.target.closest("a, button, input")) event.target.closest("[role=row]")?.querySelector("a").click();
  });
}
