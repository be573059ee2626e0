// The text of a line of Markdown: emphasis, code, links and pictures.
//
// A file can come from anyone, so parsing must take linear time: a failed search is never repeated, and nesting is
// limited.

import {encodePath} from "../api/client.js";
import {make} from "../common/dom.js";
import {admit} from "../files/download.js";
import {join, parent} from "../api/paths.js";
import {pathAddress} from "../common/views.js";

/** Levels of emphasis, lists and quotes in each other. */
export const DEPTH_MAX = 12;

const LINK_MAX = 1000; // characters
const TRIES_MAX = 20; // for the end of an emphasis
const PICTURES_MAX = 200; // of a file; each needs a cookie
const OUTSIDE = /^(https?|mailto):/i;
const TAGS = {"**": "strong", __: "strong", "~~": "del", "*": "em", _: "em"};

/** Return the path in the store to which a relative address leads; null if it leads elsewhere. */
function pathTo(address, {path}) {
  let relative;
  try { relative = decodeURIComponent(address.replace(/[?#].*$/s, "")); } catch { return null; }
  if (/^[a-z][a-z0-9+.-]*:|^\/\//i.test(relative) || !relative) return null;
  const names = [];
  for (const name of join(parent(path), relative).split("/")) {
    if (name === "..") names.pop(); else if (name && name !== ".") names.push(name);
  }
  return `/${names.join("/")}`;
}

/** Make a link: to another site in a new tab, to a file of the store, or to a heading. */
function link(address, children, file) {
  if (OUTSIDE.test(address)) return make("a", {href: address, target: "_blank", rel: "noopener noreferrer"}, children);
  if (address.startsWith("#")) {
    const onclick = event => {
      event.preventDefault();
      const wanted = decodeURIComponent(address.slice(1));
      [...event.target.closest(".markdown").querySelectorAll("[data-anchor]")].find(each => each.dataset.anchor === wanted)?.scrollIntoView();
    };
    return make("a", {href: address, onclick}, children);
  }
  const path = pathTo(address, file);
  return path ? make("a", {href: pathAddress(path)}, children) : make("span", {}, children);
}

/** Make a picture that is in the store. Those of other sites are not loaded, as that would tell them who reads the file. */
function picture(address, label, file) {
  const path = pathTo(address, file);
  file.pictures = (file.pictures ?? 0) + 1;
  if (!path || file.pictures > PICTURES_MAX) return link(address, [label || address], file);
  const image = make("img", {alt: label, loading: "lazy", onerror: () => image.replaceWith(label)}), target = `v1/files${encodePath(path)}`;
  admit(target).then(() => { image.src = target; });
  return image;
}

/** Return the elements and texts of a line or a paragraph. `file`: {path, links}, where `links` has the addresses that stand elsewhere in
 *  the file, by name. */
export function inline(text, file, depth = 0) {
  const found = [], absent = new Set();
  let plain = "", at = 0;
  const add = (element, to) => { if (plain) found.push(plain); plain = ""; found.push(element); at = to; };
  /** Return the place of a mark, which is looked for once if it is not there. */
  const find = (mark, from) => {
    const place = absent.has(mark) ? -1 : text.indexOf(mark, from);
    if (place < 0) absent.add(mark);
    return place;
  };
  const inner = part => inline(part, file, depth + 1);

  function code() {
    const [mark] = /^`+/.exec(text.slice(at, at + 20)), end = find(mark, at + mark.length);
    if (end < 0) return false;
    add(make("code", {}, text.slice(at + mark.length, end).replace(/^ (.+) $/s, "$1")), end + mark.length);
    return true;
  }
  function target() {
    const isPicture = text[at] === "!", part = text.slice(at + Number(isPicture), at + LINK_MAX);
    const match = /^\[((?:[^\][]|\[[^\][]*\])*)\]\(\s*<?([^\s<>()]*(?:\([^\s()]*\)[^\s<>()]*)*)>?(?:\s+["'(][^\n]*?["')])?\s*\)/.exec(part);
    if (!match) return reference(part);
    const [all, label, address] = match;
    add(isPicture ? picture(address, label, file) : link(address, inner(label), file), at + Number(isPicture) + all.length);
    return true;
  }
  /** A link whose address stands elsewhere in the file. */
  function reference(part) {
    const [all, label, name] = /^\[([^\][]+)\](?:\[([^\][]*)\])?/.exec(part) ?? [], known = file.links.get((name || label)?.toLowerCase());
    if (!known || text[at] === "!") return false;
    add(link(known, inner(label), file), at + all.length);
    return true;
  }
  function address() {
    const [all, bare] = /^<?(https?:\/\/[^\s<>]*[^\s<>.,:;!?'")\]])>?/i.exec(text.slice(at, at + 2000)) ?? [];
    if (!all) return false;
    add(link(bare, [bare], file), at + all.length);
    return true;
  }
  function emphasis() {
    const mark = ["**", "__", "~~", "*", "_"].find(each => text.startsWith(each, at)), from = at + mark?.length;
    if (!mark || /\s|^$/.test(text[from] ?? "") || (mark[0] === "_" && /\p{L}|\p{N}/u.test(text[at - 1] ?? ""))) return false;
    for (let end = find(mark, from + 1), tries = 0; end > 0 && tries < TRIES_MAX; end = find(mark, end + 1), tries += 1) {
      const isInside = /\s/.test(text[end - 1]) || (mark.length === 1 && (text[end + 1] === mark || text[end - 1] === mark))
        || (mark[0] === "_" && /\p{L}|\p{N}/u.test(text[end + mark.length] ?? ""));
      if (isInside) continue;
      if (mark.length > 1 && text[end + mark.length] === mark[0]) end += 1; // ***both***
      add(make(TAGS[mark], {}, inner(text.slice(from, end))), end + mark.length);
      return true;
    }
    return false;
  }
  const makers = {"`": code, "!": target, "[": target, "<": address, h: address, "*": emphasis, _: emphasis, "~": emphasis};

  while (at < text.length) {
    const letter = text[at];
    if (letter === "\\" && /[!-/:-@[-`{-~]/.test(text[at + 1] ?? "")) { plain += text[at + 1]; at += 2; }
    else if (letter === "\n" && (text[at - 1] === "\\" || text.slice(at - 2, at) === "  ")) { plain = plain.replace(/[ \\]+$/, ""); add(make("br"), at + 1); }
    else if (depth >= DEPTH_MAX || !makers[letter]?.()) { plain += letter; at += 1; }
  }
  if (plain) found.push(plain);
  return found;
}
