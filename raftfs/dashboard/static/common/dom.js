// Makes elements. Text is only added as text, so no name of a file can become markup, or change how the text around it is read.

export const at = id => document.getElementById(id);

/** Characters that are invisible, or reverse the text after them: "invoice\u202Efdp.exe" would look like a PDF. Line ends and
 *  tabs are not among them. */
const UNSEEN = /[\0-\x08\x0b-\x1f\x7f-\x9f\xad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

const codeOf = character => `[U+${character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}]`;

/** Return a text in which such characters are replaced by their codes. */
export const readable = text => text.replace(UNSEEN, codeOf);

const SAID = new Set(["aria-label", "title"]);

/** Make an element. A child may be a list of them, however long. Attributes that begin with "on" are listeners; true, false and null are as for HTML's own flags. */
export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, SAID.has(name) ? readable(value) : value);
  }
  for (const child of children.flat()) {
    if (child !== null && child !== undefined) element.append(child instanceof Node ? child : readable(String(child)));
  }
  return element;
}

/** Make an element for the name of a file. The direction of its letters changes nothing around it, and spaces at its ends are
 *  visible. */
export function nameOf(name) {
  const marked = name.replace(/^\s+|\s+$|[\t\n\xa0\u2000-\u200a\u202f\u205f\u3000]/g, spaces => "␣".repeat(spaces.length));
  return make("bdi", {}, marked);
}

/** Make an element of SVG. */
export function draw(tag, attributes = {}, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

/** Make an icon from a symbol in index.html. Its meaning is in the text beside it, or in the label of its button. */
export const icon = name => draw("svg", {class: "icon", "aria-hidden": "true"}, draw("use", {href: `#i-${name}`}));
