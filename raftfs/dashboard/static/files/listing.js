// The entries of a directory, or the results of a search: read page by page, sorted, and kept current by the events.
//
// Each page reports its revision, which shows which events are newer. The list is reloaded only if the directory itself
// has disappeared or the event stream has a gap. Events carry no metadata, so preserved times are fetched afterwards.

import {encodePath, pause, Problem, read, request} from "../api/client.js";
import {preservedTime, preservedTimeOf} from "../api/file_attributes.js";
import {insert} from "./sorting.js";
import {isInside, join, nameIn, parent} from "../api/paths.js";

const FIRST_ENTRIES = 500; // arrives soon, and fills more than a screen
const PAGE_ENTRIES = 5000;
const ENTRIES_MAX = 100_000; // so many are read at once, as sorting needs all; more only when the user scrolls down to them
const LOOKS_MAX = 50; // requests for single entries after an event; with more changes, the whole list is read anew
const TIMES_AT_ONCE = 20; // written files whose times are read, one after the other, before the list is drawn again
const TIMES_PAUSE_MS = 200;

/** Return the entry at a path, as in a list. */
export async function look(path) {
  const {headers} = await request("HEAD", `v1/files${encodePath(path)}`);
  const isFile = headers.get("Raftfs-Type") === "file", number = name => Number(headers.get(name));
  return {
    path, name: nameIn(path), type: isFile ? "file" : "directory", size: isFile ? number("Content-Length") : 0,
    created_ms: number("Raftfs-Created-Ms"), modified_ms: number("Raftfs-Modified-Ms"), preserved_ms: preservedTimeOf(headers),
    revision: Number(/\d+/.exec(headers.get("ETag"))), content_type: isFile ? headers.get("Content-Type") : null,
  };
}

export class Listing {
  entries = [];
  next = null; // where to continue, null at the end
  current = true; // false: it has to be read anew
  warning = "";
  #path;
  #search; // a pattern, and the number of pages that may be searched; or null
  #order;
  #changed;
  #byPath = new Map();
  #revision = null; // the revision that the list shows
  #early = []; // events that came before the first page
  #touched = new Set(); // paths whose events are newer than the pages that are still to come
  #written = new Set(); // paths of entries that may have a preserved mtime, which events do not tell
  #isReadingTimes = false;
  #stopped = new AbortController();

  /** `search`: {glob, pages}, to find entries below the path. `order`: a comparison. `changed` is called after each change. */
  constructor(path, {search = null, order, changed}) {
    this.#path = path;
    this.#search = search;
    this.#order = order;
    this.#changed = changed;
  }

  /** The revision that the list shows; null before the first page. */
  get revision() { return this.#revision; }

  get(path) { return this.#byPath.get(path); }

  /** Stop reading, and ignore further events. */
  stop() { this.#stopped.abort(); }

  sort(order) {
    this.#order = order;
    this.entries.sort(order);
  }

  /** Read up to ENTRIES_MAX entries, or one more page. Throws Problem. */
  async load() {
    let pages = this.#search?.pages ?? Infinity;
    do {
      await this.#loadPage();
      if (this.#stopped.signal.aborted) return;
      this.#changed();
      pages -= 1;
    } while (this.next && this.entries.length < ENTRIES_MAX && pages > 0);
  }

  async #loadPage() {
    const limit = this.next || this.#search ? PAGE_ENTRIES : FIRST_ENTRIES;
    const {glob} = this.#search ?? {};
    const page = await this.#ask([
      `limit=${limit}`, glob && `recursive&glob=${encodeURIComponent(glob)}`, this.next && `cursor=${encodeURIComponent(this.next)}`,
    ].filter(Boolean).join("&"));
    if (this.#stopped.signal.aborted) return;
    const found = page.entries.filter(entry => !this.#touched.has(entry.path));
    for (const entry of found) {
      entry.preserved_ms = preservedTime(entry.metadata);
      this.#byPath.set(entry.path, entry);
    }
    this.entries.push(...found.sort(this.#order));
    this.entries.sort(this.#order); // fast, as both parts are sorted
    this.next = page.next;
    if (this.#revision !== null) return;
    this.#revision = page.revision;
    for (const event of this.#early.splice(0)) this.apply(event);
  }

  /** Request a page of the present list. While the cluster has no quorum, this server's own state is shown. */
  async #ask(query) {
    const target = `v1/dirs${encodePath(this.#path)}?${query}`, {signal} = this.#stopped;
    try {
      return await read(target, {signal, patience: 2000});
    } catch (error) {
      if (!(error instanceof Problem) || error.status !== 503) throw error;
      this.warning = "This list may be out of date because the cluster has no quorum.";
      return read(`${target}&consistency=stale`, {signal, patience: 0});
    }
  }

  /** Apply an event to the list. */
  apply(event) {
    if (!this.current) return;
    if (this.#revision === null) this.#early.push(event);
    else if (!this.#follow(event)) this.current = false;
  }

  /** Apply an event. Return false if the list has to be read anew. */
  #follow(event) {
    if (event.begin !== undefined) return event.begin <= this.#revision; // otherwise events between were missed
    if (event.revision <= this.#revision) return true;
    this.#revision = event.revision;
    const unsure = [];
    for (const change of event.changes) if (!this.#adopt(change, event.time_ms, unsure)) return false;
    for (const entry of unsure.slice(0, LOOKS_MAX)) this.#complete(entry);
    this.#readTimes();
    return unsure.length <= LOOKS_MAX;
  }

  #adopt({change, path, from, type, size, revision}, time_ms, unsure) {
    const holdsThis = where => isInside(this.#path, where);
    if (holdsThis(path)) return change === "metadata";
    if (change === "renamed" && from && holdsThis(from)) return false;
    const moved = change === "renamed" && from ? this.#takeAll(from) : [];
    const present = this.get(path);
    if (change !== "metadata") this.#takeAll(path);
    if (change === "removed") return true;
    if (!this.#search && parent(path) !== this.#path) {
      if (isInside(path, this.#path)) this.#addMissing(path, time_ms, unsure);
      return true;
    }
    const known = moved.find(entry => entry.path === from) ?? present;
    if (this.#search && !known) return true;
    const knowsTime = change === "renamed" && known, isNew = ["created", "modified", "copied"].includes(change);
    const modified_ms = knowsTime ? known.modified_ms : time_ms;
    const preserved_ms = isNew ? null : known?.preserved_ms;
    const entry = {created_ms: time_ms, ...known, path, name: nameIn(path), type, size, revision, modified_ms, preserved_ms};
    if (isNew || this.#written.delete(from)) this.#written.add(path);
    this.#put(entry);
    for (const other of moved) {
      if (other.path !== from) this.#put({...other, path: path + other.path.slice(from.length)});
    }
    if (!knowsTime && !isNew) unsure.push(entry);
    return true;
  }

  /** Add a directory that may have been created together with an entry below it. */
  #addMissing(path, time_ms, unsure) {
    const name = path.slice(join(this.#path, "").length).split("/")[0], own = join(this.#path, name);
    if (this.get(own)) return;
    const entry = {path: own, name, type: "directory", size: 0, created_ms: time_ms, modified_ms: time_ms};
    this.#put(entry);
    unsure.push(entry);
  }

  #put(entry) {
    this.#take(entry.path);
    this.#byPath.set(entry.path, entry);
    insert(this.entries, entry, this.#order);
  }

  #take(path) {
    if (this.next) this.#touched.add(path);
    const entry = this.get(path);
    if (!entry) return;
    this.#byPath.delete(path);
    this.entries.splice(this.entries.indexOf(entry), 1);
  }

  /** Remove the entry at a path, and all entries below it. */
  #takeAll(path) {
    const found = this.#search ? this.entries.filter(entry => isInside(entry.path, path)) : [this.get(path)].filter(Boolean);
    this.#take(path);
    for (const entry of found) this.#take(entry.path);
    return found;
  }

  /** Read the preserved times of written files, at a pace that a busy directory cannot raise. */
  async #readTimes() {
    if (this.#isReadingTimes) return;
    this.#isReadingTimes = true;
    while (this.#written.size && !this.#stopped.signal.aborted) {
      await pause(TIMES_PAUSE_MS);
      let hasChanged = false;
      for (const path of [...this.#written].slice(-TIMES_AT_ONCE)) {
        this.#written.delete(path);
        const entry = this.get(path), preserved_ms = entry && (await look(path).catch(() => null))?.preserved_ms;
        if (!Number.isFinite(preserved_ms) || this.get(path) !== entry) continue;
        this.#put({...entry, preserved_ms});
        hasChanged = true;
      }
      if (hasChanged) this.#changed();
    }
    this.#isReadingTimes = false;
  }

  /** Read the attributes of an entry that are not in events, such as the time of its last change. */
  async #complete(entry) {
    const whole = await look(entry.path).catch(() => null); // it was removed meanwhile, and another event follows
    if (!whole || this.get(entry.path) !== entry) return;
    this.#put(whole);
    this.#changed();
  }
}
