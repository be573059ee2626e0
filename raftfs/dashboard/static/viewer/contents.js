// The contents of a file as an element. The page reads text itself, and shows it as text. Other files are loaded from their own
// address, with a sandbox, so that nothing in them can run with the page's rights.
//
// Loading by URL lets the browser fetch a video in ranges.

import {encodePath, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {admit} from "../files/download.js";
import {decode} from "./encodings.js";
import {bytes} from "../common/format.js";
import {markdownOf} from "./markdown.js";
import {tableOf} from "./csv.js";

const ADMIT_MS = 30000; // renews the cookie for a film, which is read in parts
const KINDS = {
  image: /\.(avif|bmp|gif|ico|jpe?g|png|webp)$/i,
  audio: /\.(aac|flac|m4a|mp3|oga|ogg|opus|wav)$/i,
  video: /\.(m4v|mov|mp4|ogv|webm)$/i,
};
const TEXTS = [
  [/\.(md|markdown)$/i, /^text\/markdown/i, (text, {path}) => markdownOf(text, path)],
  [/\.(csv|tsv)$/i, /^(text\/(csv|tab-separated-values)|application\/csv)/i, (text, {name}) => tableOf(text, name)],
];

/** Return the kind by the content type, or else by the name: many programs send no type. */
function kindOf(name, type) {
  if (type.startsWith("application/pdf")) return "pdf";
  return Object.keys(KINDS).find(kind => type.startsWith(`${kind}/`))
    ?? Object.keys(KINDS).find(kind => type === "application/octet-stream" && KINDS[kind].test(name));
}

async function textOf(entry, type, most) {
  const {path, name, size} = entry;
  if (!size) return make("p", {class: "soft"}, "This file is empty.");
  const answer = await request("GET", `v1/files${encodePath(path)}`, {headers: {Range: `bytes=0-${most - 1}`}});
  const found = decode(new Uint8Array(await answer.arrayBuffer()), type);
  if (!found) return null;
  const text = found.text.replace(/\r\n?/g, "\n");
  const [, , show] = TEXTS.find(([ending, own]) => ending.test(name) || own.test(type)) ?? [];
  return make("div", {class: "text"},
    show ? show(text, entry) : make("pre", {tabindex: 0, role: "region", "aria-label": `Contents of ${name}`}, text),
    size > most ? make("p", {class: "soft"}, `Showing the first ${bytes(most)} of ${bytes(size)}`) : null);
}

const makers = {
  image: (src, name) => make("img", {src, alt: name}),
  audio: (src, name) => make("audio", {src, controls: true, "aria-label": name}),
  video: (src, name) => make("video", {src, controls: true, "aria-label": name}),
  pdf: (src, name) => make("iframe", {src, title: name}),
};

/** Return the address of a file for the browser itself. The revision keeps it from showing an earlier one from its cache. */
const addressOf = ({path, revision}) => `v1/files${encodePath(path)}?revision=${revision}`;

/** Return {kind, element} for a file: "image", "audio", "video", "pdf" or "text"; null if it cannot be shown. `textBytes`: so much of
 *  a text is read. */
export async function contentsOf(entry, textBytes) {
  const target = `v1/files${encodePath(entry.path)}`, type = (await request("HEAD", target)).headers.get("Content-Type");
  const kind = kindOf(entry.name, type);
  if (!kind) {
    const element = await textOf(entry, type, textBytes);
    return element && {kind: "text", element};
  }
  await admit(target);
  const element = makers[kind](addressOf(entry), entry.name);
  element.addEventListener("error", () => element.replaceWith(make("p", {class: "soft"}, "This browser cannot display this file.")));
  const timer = setInterval(() => { if (element.isConnected) admit(target); else clearInterval(timer); }, ADMIT_MS);
  return {kind, element};
}

/** Let the browser load a picture that will be shown soon. */
export async function prepare(entry) {
  await admit(`v1/files${encodePath(entry.path)}`);
  new Image().src = addressOf(entry);
}
