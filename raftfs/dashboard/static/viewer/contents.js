// Renders a file's contents as an element. Text is fetched and shown as text nodes. Other files are loaded by URL, in a
// sandbox, so that they cannot run code in the page's origin and the browser can fetch videos in ranges.

import {encodePath, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {setDownloadCookie} from "../files/download.js";
import {decode} from "./encodings.js";
import {formatBytes} from "../common/format.js";
import {renderMarkdown} from "./markdown.js";
import {renderCsv} from "./csv.js";

const COOKIE_RENEWAL_MS = 30000; // a video is fetched in ranges, so its download cookie must stay valid
const MEDIA_EXTENSIONS = {
  image: /\.(avif|bmp|gif|ico|jpe?g|png|webp)$/i,
  audio: /\.(aac|flac|m4a|mp3|oga|ogg|opus|wav)$/i,
  video: /\.(m4v|mov|mp4|ogv|webm)$/i,
};
const TEXT_RENDERERS = [
  [/\.(md|markdown)$/i, /^text\/markdown/i, (text, {path}) => renderMarkdown(text, path)],
  [/\.(csv|tsv)$/i, /^(text\/(csv|tab-separated-values)|application\/csv)/i, (text, {name}) => renderCsv(text, name)],
];

/** Classify a file by its content type, or else by its name, because many programs set no type. */
function mediaKind(name, type) {
  if (type.startsWith("application/pdf")) return "pdf";
  return Object.keys(MEDIA_EXTENSIONS).find(kind => type.startsWith(`${kind}/`))
    ?? Object.keys(MEDIA_EXTENSIONS).find(kind => type === "application/octet-stream" && MEDIA_EXTENSIONS[kind].test(name));
}

async function renderText(entry, type, maxBytes) {
  const {path, name, size} = entry;
  if (!size) return make("p", {class: "soft"}, "This file is empty.");
  const response = await request("GET", `v1/files${encodePath(path)}`, {headers: {Range: `bytes=0-${maxBytes - 1}`}});
  const found = decode(new Uint8Array(await response.arrayBuffer()), type);
  if (!found) return null;
  const text = found.text.replace(/\r\n?/g, "\n");
  const [, , show] = TEXT_RENDERERS.find(([extension, contentType]) => extension.test(name) || contentType.test(type)) ?? [];
  return make("div", {class: "text"},
    show ? show(text, entry) : make("pre", {tabindex: 0, role: "region", "aria-label": `Contents of ${name}`}, text),
    size > maxBytes ? make("p", {class: "soft"}, `Showing the first ${formatBytes(maxBytes)} of ${formatBytes(size)}`) : null);
}

const mediaRenderers = {
  image: (src, name) => make("img", {src, alt: name}),
  audio: (src, name) => make("audio", {src, controls: true, "aria-label": name}),
  video: (src, name) => make("video", {src, controls: true, "aria-label": name}),
  pdf: (src, name) => make("iframe", {src, title: name}),
};

/** Return the URL from which the browser loads a file. The revision bypasses cached earlier versions. */
const fileUrl = ({path, revision}) => `v1/files${encodePath(path)}?revision=${revision}`;

/** Return {kind, element} for a file, or null if it cannot be displayed. `kind` is "image", "audio", "video", "pdf" or
 *  "text". At most `textBytes` of a text file are read. */
export async function renderContents(entry, textBytes) {
  const target = `v1/files${encodePath(entry.path)}`, type = (await request("HEAD", target)).headers.get("Content-Type");
  const kind = mediaKind(entry.name, type);
  if (!kind) {
    const element = await renderText(entry, type, textBytes);
    return element && {kind: "text", element};
  }
  await setDownloadCookie(target);
  const element = mediaRenderers[kind](fileUrl(entry), entry.name);
  element.addEventListener("error", () => element.replaceWith(make("p", {class: "soft"}, "This browser cannot display this file.")));
  const timer = setInterval(() => { if (element.isConnected) setDownloadCookie(target); else clearInterval(timer); }, COOKIE_RENEWAL_MS);
  return {kind, element};
}

export async function preloadImage(entry) {
  await setDownloadCookie(`v1/files${encodePath(entry.path)}`);
  new Image().src = fileUrl(entry);
}
