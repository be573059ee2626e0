// One file to upload: its target, what it may replace, and its progress.

import {encodePath, request} from "../api/client.js";

/** The revision that the file may replace: NOTHING, ANYTHING, or the known one. */
export const NOTHING = "nothing", ANYTHING = "anything";

export class Upload {
  state = "waiting"; // then "sending", and "done", "failed", "cancelled", or "asking": there is an entry at the path.
  // "interrupted": another page has begun it, and the user has to choose the file again
  replaces = null; // unknown
  sent = 0;
  before = 0; // bytes that were sent before this page continued the upload
  problem = ""; // the reason for a failure or a pause
  #found = 0;
  #stop = new AbortController();
  #changed;

  /** `changed` is called whenever its state has changed. */
  constructor(file, path, changed) {
    this.file = file;
    this.path = path;
    this.#changed = changed;
  }

  get signal() { return this.#stop.signal; }

  become(state, problem = "") {
    if (this.state === "cancelled") return;
    if (state === "done") this.sent = this.file.size;
    if (state === "waiting" || state === "failed") this.sent = 0;
    this.state = state;
    this.problem = problem;
    this.#changed(this);
  }

  cancel() {
    this.become("cancelled");
    this.#stop.abort();
  }

  /** Replace the entry that the user was asked about, if it has not changed since. */
  replace() {
    this.replaces = this.#found;
    this.become("waiting");
  }

  /** Replace the present entry, whatever it is. */
  replaceAny() {
    this.replaces = ANYTHING;
    if (this.state === "asking") this.replace();
  }

  again() {
    if (this.replaces !== ANYTHING) this.replaces = null;
    this.become("waiting");
  }

  interrupt(sent) {
    this.sent = sent;
    this.become("interrupted");
  }

  /** Continue an interrupted upload if this is its file. */
  goOn(file) {
    if (file.size !== this.file.size || file.lastModified !== this.file.lastModified) {
      this.become("interrupted", `${file.name} is a different file, or has changed since the upload started`);
      return;
    }
    this.file = file;
    this.become("waiting");
  }

  /** Check the path: if there is an entry, the user has to be asked. Throws Problem. */
  async look() {
    let found;
    try {
      found = await request("HEAD", `v1/files${encodePath(this.path)}`, {signal: this.signal});
    } catch (error) {
      if (error.status !== 404) throw error;
      this.replaces = NOTHING;
      return;
    }
    if (found.headers.get("Raftfs-Type") === "directory") {
      this.become("failed", "a folder with this name already exists");
      return;
    }
    this.#found = Number(found.headers.get("ETag").slice(2, -1));
    this.become("asking");
  }
}
