// Lists what one token or person has changed since a given time, and undoes it after a preview.

import {getJson, postJson} from "../api/client.js";
import {getRetained} from "../history/pruned_entries.js";
import {make, nameElement} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {showForm} from "../common/form_dialog.js";
import {formatQuantity, formatTime} from "../common/format.js";
import {labelled} from "../common/tables.js";
import {note, panel, table} from "./live_page.js";

const DAY_MS = 86400_000;
const PAGE_CHANGES = 200;
const SHOWN_PATHS_MAX = 500;
const DONE = {restored: "restored", removed: "removed", moved: "moved back"};
const LEFT = {conflict: "Conflict", lost: "Version lost", skipped: "Skipped", failed: "Failed"};

let generation = 0; // responses for an earlier search are dropped

const suggestions = make("datalist", {id: "authors"});
const authorInput = make("input", {required: true, list: "authors", autocomplete: "off", spellcheck: "false"});
const timeInput = make("input", {type: "datetime-local", required: true});
const outcome = make("div", {class: "undo-outcome", role: "status"});
const listing = make("div", {class: "change-list"});

const problem = error => make("p", {class: "problem", role: "alert"}, error.message);

/** Create a button that is disabled while `run` is in progress. Its error appears above the list. */
function actionButton(label, attributes, run) {
  const button = make("button", {...attributes, async onclick() {
    button.disabled = true;
    await run().catch(error => outcome.append(problem(error)));
    button.disabled = false;
  }}, label);
  return button;
}

// Several pages can report the same path, but each thing that was skipped needs its own row.
const identify = ({path, result, detail}) => JSON.stringify([path, result, result === "skipped" ? detail : ""]);

/** Send all requests of an undo or of its preview. Resolves to the last response, with the changes of all. */
async function runUndo(selection, onProgress) {
  const changes = new Map();
  let page = {};
  do {
    page = await postJson("v1/undo", {...selection, cursor: page.next});
    for (const change of page.changes) changes.set(identify(change), change);
    onProgress?.(changes.size);
  } while (page.next);
  const all = [...changes.values()];
  return {...page, done: all.filter(change => change.result in DONE), left: all.filter(change => !(change.result in DONE))};
}

const formatPaths = count => formatQuantity(count, "path");

const summarize = done => Object.entries(DONE).map(([result, text]) => [done.filter(change => change.result === result).length, text])
  .filter(([count]) => count).map(([count, text]) => `${formatPaths(count)} ${text}`).join(", ");

const leftTable = left => left.length ? [note(`${formatPaths(left.length)} left unchanged:`), table(["Path", "Reason", "Details"],
  left.slice(0, SHOWN_PATHS_MAX).map(({path, result, detail}) => [nameElement(path), LEFT[result] ?? result, detail]))] : [];

async function ownAuthor() {
  const {person, name} = await getJson("v1/whoami");
  return person ?? (name === "root token" ? "root:root" : name?.replace(/^member /, "member:"));
}

async function undo(selection, progress) {
  const caller = await ownAuthor(), showProgress = count => { progress.textContent = `${formatPaths(count)} processed…`; };
  const {done, left, started, revision} = await runUndo(selection, showProgress).catch(error => {
    throw new Error(`${error.message}. The undo may be partly done, and is safe to repeat.`);
  });
  const reverse = () => askToUndo({author: caller, since: started, until: revision}, "Reverse the undo?");
  outcome.replaceChildren(make("div", {class: "fields"}, make("p", {}, done.length ? `Undone: ${summarize(done)}.` : "Nothing was undone."),
    caller && done.length ? actionButton("Reverse this undo", {}, reverse) : null), ...leftTable(left));
}

async function askToUndo(selection, title) {
  outcome.querySelector(".problem")?.remove();
  const {done, left, started} = await runUndo({...selection, dry_run: true});
  if (!done.length) return outcome.replaceChildren(make("p", {}, left.length ? "Nothing can be undone." : "There is nothing to undo."), ...leftTable(left));
  const progress = make("p", {class: "soft", role: "status"});
  showForm(title, "Undo changes", () => undo({until: started, ...selection}, progress), make("p", {}, `Preview: ${summarize(done)}.`),
    left.length ? make("p", {class: "warn"}, `${formatPaths(left.length)} will be left unchanged, because of later changes by others, missing versions, or shares and settings that an undo does not reverse.`) : null,
    make("p", {class: "soft"}, "The undo can itself be reversed. If the token was stolen, revoke it first."), progress);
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
    const {left} = await runUndo({...selection, dry_run: true}); // it also reports copied shares, and deletions by rules
    if (mine !== generation) return;
    return listing.replaceChildren(emptyState("history", "No changes", `${selection.author} has changed no files since that time.`), ...leftTable(left));
  }
  listing.replaceChildren(make("div", {class: "fields undo-actions"},
    actionButton("Undo these changes…", {}, () => askToUndo(selection, `Undo the changes by ${selection.author}?`))),
  table(["Path", "Change", "Time"], rows),
  until === null ? "" : make("div", {class: "fields undo-actions"}, actionButton("Show more", {}, () => showChanges(selection, mine, rows, until))));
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
