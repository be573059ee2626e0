// Draws the visible rows of a long list, and keeps the keyboard's place in it: one row has the Tab stop. Where the style sheet
// gives rows a width (--tile), several stand beside each other, as tiles.

const SPARE_PX = 300; // drawn above and below the visible part

export class Rows {
  #grid;
  #body;
  #makeRow;
  #isSelected;
  #entries = [];
  #drawn = new Map(); // by path: {entry, element}
  #place = 0; // the row with the Tab stop
  #path = null;

  /** `grid` scrolls, and `body` in it contains the rows. `makeRow(entry)` makes one, with a link and other controls. */
  constructor(grid, body, makeRow, isSelected) {
    this.#grid = grid;
    this.#body = body;
    this.#makeRow = makeRow;
    this.#isSelected = isSelected;
    grid.addEventListener("scroll", () => this.paint());
    new ResizeObserver(() => this.paint()).observe(grid);
    body.addEventListener("focusin", event => {
      const place = this.#entries.indexOf(this.entryOf(event.target));
      if (place >= 0) this.#stand(place);
    });
  }

  /** Return the entry of the row that contains an element. */
  entryOf(element) {
    const row = element.closest("[role=row]");
    for (const {entry, element: drawn} of this.#drawn.values()) if (drawn === row) return entry;
    return null;
  }

  /** Return the entry at the keyboard's place, and its number. */
  get current() { return this.#entries[this.#place] ?? null; }
  get place() { return this.#place; }

  /** Return how many entries stand beside each other; 0 in a list. */
  get columns() {
    const tile = this.#size("--tile");
    return tile && Math.max(1, Math.floor(this.#body.clientWidth / tile));
  }

  /** Return the number of entries on a page. */
  get pageEntries() {
    const columns = this.columns || 1;
    return columns * Math.max(1, Math.floor(this.#grid.clientHeight / this.#size("--row")) - (columns > 1 ? 1 : 2));
  }

  /** Show these entries. If a row disappears, the next one gets its place. Returns false if the focus was in a row and no row
   *  is left. */
  show(entries) {
    const held = this.#body.contains(document.activeElement);
    this.#entries = entries;
    const place = this.#path === null ? 0 : entries.findIndex(entry => entry.path === this.#path);
    this.#place = place >= 0 ? place : Math.max(0, Math.min(this.#place, entries.length - 1));
    this.#path = entries[this.#place]?.path ?? null;
    this.paint();
    return !held || entries.length > 0;
  }

  /** Move the focus to a row, and scroll to it. */
  focus(place) {
    if (!this.#entries.length) return false;
    this.reveal(Math.max(0, Math.min(place, this.#entries.length - 1)));
    this.#focusLink();
    return true;
  }

  /** Scroll to a row, and let the keyboard begin there. */
  reveal(place) {
    const height = this.#size("--row"), head = this.#body.offsetTop, top = Math.floor(place / (this.columns || 1)) * height;
    const seen = this.#grid.clientHeight - head;
    if (top < this.#grid.scrollTop) this.#grid.scrollTop = top;
    else if (top + height > this.#grid.scrollTop + seen) this.#grid.scrollTop = top + height - seen;
    this.#stand(place);
  }

  /** Make all rows anew, as they look different now. */
  redraw() {
    const held = this.#body.contains(document.activeElement);
    this.#drawn.clear();
    this.paint();
    this.reveal(this.#place);
    if (held) this.#focusLink();
  }

  /** Scroll to the top. */
  reset() {
    this.#grid.scrollTop = 0;
    this.#place = 0;
    this.#path = null;
  }

  #stand(place) {
    if (place === this.#place && this.#path === this.#entries[place]?.path) return;
    this.#place = place;
    this.#path = this.#entries[place]?.path ?? null;
    this.paint();
  }

  #size(name) { return parseFloat(getComputedStyle(this.#body).getPropertyValue(name)) || 0; }

  #seen(height, columns) {
    const top = this.#grid.scrollTop, end = top + this.#grid.clientHeight;
    const from = Math.max(0, Math.floor((top - SPARE_PX) / height) * columns);
    const to = Math.min(this.#entries.length, Math.ceil((end + SPARE_PX) / height) * columns);
    const places = Array.from({length: Math.max(0, to - from)}, (_, i) => from + i);
    const held = Math.min(this.#place, this.#entries.length - 1); // so that it keeps the focus
    if (held >= 0 && held < from) places.unshift(held);
    if (held >= to) places.push(held);
    return places;
  }

  /** Draw the visible rows. Unchanged rows are kept. */
  paint() {
    const height = this.#size("--row"), columns = this.columns || 1, places = this.#seen(height, columns);
    const held = this.#body.contains(document.activeElement);
    this.#body.style.height = `${Math.ceil(this.#entries.length / columns) * height}px`;
    this.#drawn = new Map(places.map(place => {
      const entry = this.#entries[place], before = this.#drawn.get(entry.path);
      return [entry.path, before?.entry === entry ? before : {entry, element: this.#makeRow(entry)}];
    }));
    const elements = Array.from(this.#drawn.values(), row => row.element), wanted = new Set(elements);
    for (const element of [...this.#body.children]) if (!wanted.has(element)) element.remove();
    let present = this.#body.firstElementChild;
    for (const [i, element] of elements.entries()) {
      if (element === present) present = element.nextElementSibling;
      else this.#body.insertBefore(element, present); // move as few rows as possible, as a moved one loses the focus
      this.#mark(element, places[i], height, columns);
    }
    if (held && !this.#body.contains(document.activeElement)) this.#focusLink();
  }

  #focusLink() { this.#drawn.get(this.#path)?.element.querySelector("a").focus({preventScroll: true}); }

  #mark(element, place, height, columns) {
    const selected = this.#isSelected(this.#entries[place]);
    element.style.width = `${100 / columns}%`;
    element.style.transform = `translate(${place % columns * 100}%, ${Math.floor(place / columns) * height}px)`;
    element.setAttribute("aria-rowindex", place + 2); // row 1 is the head
    element.setAttribute("aria-selected", selected);
    element.querySelector("input").checked = selected;
    element.querySelector("a").tabIndex = place === this.#place ? 0 : -1;
  }
}
