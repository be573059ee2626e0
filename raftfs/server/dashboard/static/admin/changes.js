// Lists what one token or person has changed since a given time, and undoes it after a preview.

import {getJson} from "../api/client.js";
import {getRetained} from "../history/pruned_entries.js";
import {make, nameElement} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {formatQuantity, formatTime} from "../common/format.js";
import {labelled} from "../common/tables.js";
import {previewUndo, runUndo, UndoReport} from "./author_undo.js";
import {note, panel, table, withCode} from "./live_page.js";
import {PagedList} from "./paged_list.js";

const DAY_MS = 86400_000;
const PAGE_CHANGES = 200;
const DONE = {restored: "restored", removed: "removed", moved: "moved back"};
const PLANNED = {restored: "Restore", removed: "Remove", moved: "Move back"};
const PAST = {restored: "Restored", removed: "Removed", moved: "Moved back"};
const LEFT = {conflict: "Conflict", lost: "Version lost", skipped: "Skipped", failed: "Failed"};

let generation = 0; // responses for an earlier search are dropped

const suggestions = make("datalist", {id: "authors"});
const authorInput = make("input", {required: true, list: "authors", autocomplete: "off", spellcheck: "false"});
const timeInput = make("input", {type: "datetime-local", required: true});
const outcome = make("div", {class: "undo-outcome", role: "status"});
const listing = make("div", {class: "change-list"});

const problem = error => make("p", {class: "problem", role: "alert"}, error.message);

/** Create a button whose error appears above the list. */
const actionButton = (label, run) => make("button", {onclick: () => run().catch(error => outcome.append(problem(error)))}, label);

const formatPaths = count => formatQuantity(count, "path");

const summarize = done => Object.entries(DONE).map(([result, text]) => [done.filter(change => change.result === result).length, text])
  .filter(([count]) => count).map(([count, text]) => `${formatPaths(count)} ${text}`).join(", ");

/** List changes of an undo, each with the word that `labels` has for its result. */
function changeList(title, labels, changes) {
  const row = ({path, result, detail}) =>
    make("li", {}, `${labels[result] ?? result} `, nameElement(path), detail ? make("span", {class: "soft"}, " (", withCode(detail), ")") : null);
  return new PagedList(title, page => make("ul", {}, page.map(row)), changes).element;
}

function leftTable(left) {
  if (!left.length) return [];
  const row = ({path, result, detail}) => [nameElement(path), LEFT[result] ?? result, make("span", {}, withCode(detail))];
  const list = new PagedList("Left unchanged", page => table(["Path", "Reason", "Details"], page.map(row)), left);
  return [note(`${formatPaths(left.length)} left unchanged:`), list.element];
}

async function ownAuthor() {
  const {person, name} = await getJson("v1/whoami");
  return person ?? (name === "root token" ? "root:root" : name?.replace(/^member /, "member:"));
}

/** Show what an undo has done, with a button that reverses it. `caller`: the author of the undo. */
function showOutcome({done, left, started, revision}, caller) {
  const reverse = () => askToUndo({author: caller, since: started, until: revision}, "Reverse the undo?",
    `This undoes everything that ${caller} changed while the undo was running.`);
  outcome.replaceChildren(make("div", {class: "fields undone"}, make("p", {}, done.length ? `Undone: ${summarize(done)}.` : "Nothing was undone."),
    caller && done.length ? actionButton("Reverse this undo", reverse) : null), changeList("Undone", PAST, done), ...leftTable(left));
}

/** Preview an undo, and carry it out if the user confirms. `report`: what earlier attempts at this undo have done. */
async function askToUndo(selection, title, explanation, report = new UndoReport()) {
  const mine = generation;
  const progress = make("p", {class: "soft", role: "status"});
  function showProgress({size}) {
    progress.textContent = `${formatPaths(size)} processed…`;
    return mine === generation && outcome.checkVisibility();
  }

  outcome.querySelector("p.problem")?.remove();
  outcome.append(progress);
  const preview = await previewUndo(selection, showProgress).finally(() => progress.remove());
  if (!showProgress(preview)) return;
  progress.textContent = "";
  const {done, left} = preview;
  if (!done.length) {
    // The last undo can still be reversed.
    return outcome.replaceChildren(...outcome.querySelectorAll(".undone"), make("p", {}, left.length ? "Nothing can be undone." : "There is nothing to undo."), ...leftTable(left));
  }

  async function undo() {
    const previewed = {until: preview.started, ...selection};
    const caller = await ownAuthor();
    const isComplete = await runUndo(previewed, preview, report, showProgress).catch(error => {
      error.message += ". The undo may be partly done, and is safe to repeat.";
      throw error;
    });
    showOutcome(report, caller);
    if (isComplete) return;
    outcome.prepend(make("div", {class: "fields problem", role: "alert"},
      "The undo has stopped before its end, because it would do more than its preview showed.",
      actionButton("Preview the rest…", () => askToUndo(previewed, title, explanation, report))));
  }

  showForm(title, "Undo changes", undo, make("p", {}, `Preview: ${summarize(done)}.`), changeList("To be undone", PLANNED, done),
    ...left.length ? [make("p", {class: "warn"}, `${formatPaths(left.length)} will be left unchanged:`), changeList("To be left unchanged", LEFT, left)] : [],
    make("p", {class: "soft"}, explanation), progress);
}

const describe = ({change, detail}) => detail ? `${change}: ${detail}` : change;

const changeRows = events => events.flatMap(({time_ms: ms, changes}) => changes.toReversed().map(change =>
  [nameElement(change.path), change.from ? make("span", {}, `${change.change} from `, nameElement(change.from)) : describe(change), formatTime(ms)]));

/** Show the `rows` found so far and the next page, which starts at the revision `until`. */
async function showChanges(selection, mine, rows = [], until = undefined) {
  const wanted = rows.length + PAGE_CHANGES;
  do {
    const page = await getJson(`v1/changes?${new URLSearchParams({...selection, limit: PAGE_CHANGES, ...until && {until}})}`);
    if (mine !== generation) return;
    [rows, until] = [[...rows, ...changeRows(page.events)], page.next];
  } while (until !== null && rows.length < wanted);
  if (!rows.length) {
    const {left} = await previewUndo(selection, () => mine === generation); // it also reports copied shares, and deletions by rules
    if (mine !== generation) return;
    return listing.replaceChildren(emptyState("history", "No changes", `${selection.author} has changed no files since that time.`), ...leftTable(left));
  }
  const ask = () => askToUndo(selection, `Undo the changes by ${selection.author}?`,
    "The undo can itself be reversed. If the token was stolen, revoke it first.");
  listing.replaceChildren(make("div", {class: "fields undo-actions"}, actionButton("Undo these changes…", ask)),
  table(["Path", "Change", "Time"], rows),
  until === null ? "" : make("div", {class: "fields undo-actions"}, actionButton("Show more", () => showChanges(selection, mine, rows, until))));
}

async function search(event) {
  event?.preventDefault();
  const mine = ++generation, author = authorInput.value.trim();
  outcome.replaceChildren();
  listing.replaceChildren(note("Searching…"));
  try {
    const {revision} = await getRetained(`v1/dirs/?limit=1&time_ms=${Math.max(0, new Date(timeInput.value).getTime())}`);
    await showChanges({author, since: revision}, mine);
  } catch (error) {
    if (mine === generation) listing.replaceChildren(problem(error));
  }
}

async function suggestAuthors() {
  const lists = await Promise.all(["v1/tokens", "v1/people"].map(url => getJson(url, {retryMs: 0}).then(found => found.tokens, () => [])));
  const labels = new Map(lists.flat().map(token => [token.person ?? token.name, token.display_name]));
  suggestions.replaceChildren(...[...labels].map(([value, label]) => make("option", {value}, label)));
}

export const changesPage = {
  title: "Changes",
  view: make("section", {class: "view"}, panel("Changes by author", null,
    make("form", {class: "fields change-search", onsubmit: search}, labelled("Token or person", authorInput), suggestions,
      labelled("Since", timeInput), make("button", {class: "main"}, "Show changes")), outcome, listing)),

  /** `author` is the part of the URL after the page's name. */
  open(author) {
    const since = new Date(Date.now() - DAY_MS);
    timeInput.value = new Date(since - since.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
    authorInput.value = author;
    suggestAuthors();
    if (author) return search();
    generation++;
    outcome.replaceChildren();
    listing.replaceChildren(note("Enter a token's name, or PROVIDER:SUB for a person, to list and undo their changes. Revoked tokens work too."));
  },
};
