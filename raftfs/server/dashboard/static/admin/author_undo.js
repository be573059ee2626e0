// The requests that preview and carry out the undo of an author's changes, as in raftfs/client/api/history.py.

import {postJson} from "../api/client.js";

const DONE_RESULTS = ["removed", "restored", "moved"];

const isDone = change => DONE_RESULTS.includes(change.result);

// Several pages can report the same path, but each thing that was skipped needs its own row.
const identify = ({path, result, detail}) => JSON.stringify([path, result, result === "skipped" ? detail : ""]);

/** What an undo has done or would do. It began after the revision `started`, and has reached `revision`. */
export class UndoReport {
  #changes = new Map();
  started;
  revision;

  add(page) {
    for (const change of page.changes) this.#changes.set(identify(change), change);
    this.started ??= page.started;
    this.revision = page.revision;
  }

  has(change) { return this.#changes.has(identify(change)); }

  get size() { return this.#changes.size; }

  /** The changes that were made, removals first. */
  get done() {
    const all = [...this.#changes.values()];
    return DONE_RESULTS.flatMap(result => all.filter(change => change.result === result));
  }

  get left() { return [...this.#changes.values()].filter(change => !isDone(change)); }
}

const planPage = (selection, cursor) => postJson("v1/undo", {...selection, cursor, dry_run: true}, {isRead: true});

/** Return the report of a dry run. `onPage(report)` is called after each request, and returns false to abandon it. */
export async function previewUndo(selection, onPage) {
  const report = new UndoReport();
  let cursor;
  do {
    const page = await planPage(selection, cursor);
    report.add(page);
    cursor = page.next;
  } while (onPage(report) && cursor);
  return report;
}

/** Carry out an undo, and add what it does to `report`. Return false if it has stopped before a step that the preview
 *  `confirmed` does not list. */
export async function runUndo(selection, confirmed, report, onPage) {
  let cursor;
  do {
    const {plan, changes, started} = await planPage(selection, cursor);
    report.started ??= started; // the next response may be lost
    if (plan !== null && changes.some(change => isDone(change) && !confirmed.has(change))) return false;
    const page = await postJson("v1/undo", {...selection, cursor, if_plan: plan});
    report.add(page);
    onPage(report);
    cursor = page.next;
  } while (cursor);
  return true;
}
