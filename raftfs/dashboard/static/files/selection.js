// The selected entries of the list.

export class Selection {
  #paths = new Set();
  #anchor = null; // the first entry of a range
  #changed;

  /** `changed` is called after each change. */
  constructor(changed) { this.#changed = changed; }

  get size() { return this.#paths.size; }

  has(path) { return this.#paths.has(path); }

  /** Select these entries and no others. */
  set(entries) {
    this.#paths = new Set(entries.map(entry => entry.path));
    this.#anchor = entries.at(-1)?.path ?? null;
    this.#changed();
  }

  toggle(entry) {
    if (!this.#paths.delete(entry.path)) this.#paths.add(entry.path);
    this.#anchor = entry.path;
    this.#changed();
  }

  /** Select all entries from the one that was chosen last to this one. */
  extend(entries, entry) {
    const to = entries.indexOf(entry), anchor = entries.findIndex(each => each.path === this.#anchor);
    const [first, last] = [anchor < 0 ? to : anchor, to].sort((a, b) => a - b);
    this.#paths = new Set(entries.slice(first, last + 1).map(each => each.path));
    this.#anchor = anchor < 0 ? entry.path : this.#anchor;
    this.#changed();
  }

  /** Remove entries from the selection that are not in the list any more. */
  keep(listing) {
    const gone = [...this.#paths].filter(path => !listing.get(path));
    for (const path of gone) this.#paths.delete(path);
    if (gone.length) this.#changed();
  }

  /** Return the selected ones of these entries, in their order. */
  of(entries) { return this.#paths.size ? entries.filter(entry => this.#paths.has(entry.path)) : []; }
}
