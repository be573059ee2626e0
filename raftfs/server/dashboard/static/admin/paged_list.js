// Shows any number of rows, one page at a time, so that a long list neither slows the browser nor hides its end.

import {make} from "../common/dom.js";
import {formatCount} from "../common/format.js";

const PAGE_ROWS = 200;

export class PagedList {
  #items = [];
  #first = 0;
  #render;
  #rows;
  #position = make("span", {class: "soft"});
  #previous = make("button", {type: "button", "data-repeats": true, onclick: () => this.#turn(-PAGE_ROWS)}, "Previous");
  #next = make("button", {type: "button", "data-repeats": true, onclick: () => this.#turn(PAGE_ROWS)}, "Next");
  #pager = make("div", {class: "fields"}, this.#previous, this.#next, this.#position);

  /** `render(items)` returns the element that shows one page. */
  constructor(label, render, items = []) {
    this.#render = render;
    this.#rows = make("div", {class: "paged-rows", role: "group", "aria-label": label, tabindex: 0});
    this.element = make("div", {class: "paged"}, this.#rows, this.#pager);
    this.add(items);
  }

  add(items) {
    const isPageFull = this.#items.length >= this.#first + PAGE_ROWS;
    for (const item of items) this.#items.push(item);
    if (!isPageFull) this.#showRows();
    this.#showPosition();
  }

  #turn(rows) {
    this.#first += rows;
    this.#showRows();
    this.#showPosition();
    this.#rows.scrollTop = 0;
    if (document.activeElement.disabled) this.#rows.focus();
  }

  #showRows() {
    this.#rows.replaceChildren(this.#render(this.#items.slice(this.#first, this.#first + PAGE_ROWS)));
  }

  #showPosition() {
    const total = this.#items.length;
    const last = Math.min(total, this.#first + PAGE_ROWS);
    this.element.hidden = total === 0;
    this.#pager.hidden = total <= PAGE_ROWS;
    this.#previous.disabled = this.#first === 0;
    this.#next.disabled = last === total;
    this.#position.textContent = `${formatCount(this.#first + 1)} to ${formatCount(last)} of ${formatCount(total)}`;
  }
}
