// Builds the elements of a Markdown file that the server has parsed. Its URLs are untrusted, and are checked here.

import {encodePath, request} from "../api/client.js";
import {join, parent} from "../api/paths.js";
import {make} from "../common/dom.js";
import {pathUrl} from "../common/views.js";
import {setDownloadCookie} from "../files/download.js";

export const MARKDOWN_BYTES_MAX = 256 * 1024;

const IMAGES_MAX = 200; // per file, because each image needs a cookie
const EXTERNAL_URL = /^(https?|mailto):/i;

const headingAnchor = text => text.toLowerCase().replace(/[^\p{L}\p{N}\s_-]/gu, "").trim().replace(/\s/g, "-");

/** Resolve a relative URL to a path in the store. Return null if it points elsewhere. */
function resolvePath(url, {path}) {
  let relative;
  try { relative = decodeURIComponent(url.replace(/[?#].*$/s, "")); } catch { return null; }
  if (/^[a-z][a-z0-9+.-]*:|^\/\//i.test(relative) || !relative) return null;
  const names = [];
  for (const name of join(parent(path), relative).split("/")) {
    if (name === "..") names.pop(); else if (name && name !== ".") names.push(name);
  }
  return `/${names.join("/")}`;
}

/** Create a link to another site (in a new tab), to a stored file, or to a heading or footnote. */
function makeLink(url, children, file) {
  if (EXTERNAL_URL.test(url)) return make("a", {href: url, target: "_blank", rel: "noopener noreferrer"}, children);
  if (url.startsWith("#")) {
    const onclick = event => {
      event.preventDefault();
      const anchor = decodeURIComponent(url.slice(1));
      [...event.target.closest(".markdown").querySelectorAll("[data-anchor]")].find(each => each.dataset.anchor === anchor)?.scrollIntoView();
    };
    return make("a", {href: url, onclick}, children);
  }
  const path = resolvePath(url, file);
  return path ? make("a", {href: pathUrl(path)}, children) : make("span", {}, children);
}

/** Create an image element for a stored file. External images are not loaded, because that would reveal the reader. */
function makeImage(url, label, file, isInLink) {
  const path = resolvePath(url, file);
  file.images += 1;
  if (!path || file.images > IMAGES_MAX) return isInLink ? label || url : makeLink(url, [label || url], file);
  const image = make("img", {alt: label, loading: "lazy", onerror: () => image.replaceWith(label)});
  const target = `v1/files${encodePath(path)}`;
  setDownloadCookie(target).then(() => { image.src = target; });
  return image;
}

function build(node, file, isInLink = false) {
  if (typeof node === "string") return node;
  const {tag, attributes = {}, children = []} = node;
  if (tag === "img") return makeImage(attributes.src, attributes.alt, file, isInLink);
  const inside = children.map(child => build(child, file, isInLink || tag === "a"));
  if (tag === "a") return makeLink(attributes.href, inside, file);
  const element = make(tag, attributes, inside);
  if (/^h\d$/.test(tag)) element.dataset.anchor = headingAnchor(element.textContent);
  return tag === "table" ? make("div", {class: "wide", tabindex: 0, role: "region", "aria-label": "Table"}, element) : element;
}

/** Render the first `length` bytes of a file, or of its version `at` a revision. Throws ApiError. */
export async function renderMarkdown({path, at}, length, encoding) {
  const query = new URLSearchParams({length, encoding});
  if (at !== undefined) query.set("revision", at);
  const response = await request("GET", `v1/markdown${encodePath(path)}?${query}`);
  return build(await response.json(), {path, images: 0});
}
