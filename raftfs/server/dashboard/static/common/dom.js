// Creates elements. Text is added only as text nodes, so a file name can neither become markup nor reorder nearby text.

import {actOnce} from "./waiting.js";

export const byId = id => document.getElementById(id);

/** Invisible and bidirectional control characters, except newline and tab. With them, "invoice\u202Efdp.exe" would look
 *  like a PDF. */
const INVISIBLE_CHARACTERS = /[\0-\x08\x0b-\x1f\x7f-\x9f\xad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

const codePointLabel = character => `[U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}]`;

export const escapeInvisible = text => text.replace(INVISIBLE_CHARACTERS, codePointLabel);

const LABEL_ATTRIBUTES = new Set(["aria-label", "title"]);
const ACTION_LISTENERS = {button: "onclick", form: "onsubmit"};

/** Create an element. A child may be an array of any length. Attributes that start with "on" are event listeners; true
 *  sets a boolean attribute, and false or null omits it. A button or form waits for the promise that its listener
 *  returns (waiting.js). */
export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name === ACTION_LISTENERS[tag] && value) element.addEventListener(name.slice(2), actOnce(value));
    else if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, LABEL_ATTRIBUTES.has(name) ? escapeInvisible(value) : value);
  }
  for (const child of children.flat()) {
    if (child !== null && child !== undefined) element.append(child instanceof Node ? child : escapeInvisible(String(child)));
  }
  return element;
}

/** Create an element for a file name, with isolated text direction and visible leading and trailing spaces. */
export function nameElement(name) {
  const marked = name.replace(/^\s+|\s+$|[\t\n\xa0\u2000-\u200a\u202f\u205f\u3000]/g, spaces => "␣".repeat(spaces.length));
  return make("bdi", {}, marked);
}

export function makeSvg(tag, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** Create a decorative icon from a symbol in index.html. Adjacent text or the button's label must give its meaning. */
export const icon = name => makeSvg("svg", {class: "icon", "aria-hidden": "true"}, makeSvg("use", {href: `#i-${name}`}));
