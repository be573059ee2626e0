// Renders a file's contents as an element. Text is fetched and shown as text nodes. Other files are loaded by URL, in a
// sandbox, so that they cannot run code in the page's origin and the browser can fetch videos in ranges.

import {encodePath, request} from "../api/client.js";
import {make} from "../common/dom.js";
import {setDownloadCookie} from "../files/download.js";
import {decode, describeEncoding} from "./encodings.js";
import {formatBytes} from "../common/format.js";
import {MARKDOWN_BYTES_MAX, renderMarkdown} from "./markdown.js";
import {renderCsv} from "./csv.js";

const COOKIE_RENEWAL_MS = 30000; // a video is fetched in ranges, so its download cookie must stay valid
const MEDIA_EXTENSIONS = {
  image: /\.(avif|bmp|gif|ico|jpe?g|png|webp)$/i,
  audio: /\.(aac|flac|m4a|mp3|oga|ogg|opus|wav)$/i,
  video: /\.(m4v|mov|mp4|ogv|webm)$/i,
};

const isMarkdown = (name, type) => /\.(md|markdown)$/i.test(name) || /^text\/markdown/i.test(type);
const isTable = (name, type) => /\.(csv|tsv)$/i.test(name) || /^(text\/(csv|tab-separated-values)|application\/csv)/i.test(type);

/** Classify a file by its content type, or else by its name, because many programs set no type. */
function mediaKind(name, type) {
  if (type.startsWith("application/pdf")) return "pdf";
  return Object.keys(MEDIA_EXTENSIONS).find(kind => type.startsWith(`${kind}/`))
    ?? Object.keys(MEDIA_EXTENSIONS).find(kind => type === "application/octet-stream" && MEDIA_EXTENSIONS[kind].test(name));
}

async function renderText(entry, target, type, textBytes, encoding) {
  const {name, size} = entry;
  const maxBytes = isMarkdown(name, type) ? Math.min(textBytes, MARKDOWN_BYTES_MAX) : textBytes;
  const isPartial = size > maxBytes;
  if (!size) return {element: make("p", {class: "soft"}, "This file is empty.")};
  const response = await request("GET", target, {headers: {Range: `bytes=0-${maxBytes - 1}`}});
  const decoded = decode(new Uint8Array(await response.arrayBuffer()), type, {encoding, isPartial});
  if (!decoded) return null;
  const text = decoded.text.replace(/\r\n?/g, "\n");
  let shown;
  if (isMarkdown(name, type)) shown = await renderMarkdown(entry, maxBytes, decoded.encoding);
  else if (isTable(name, type)) shown = renderCsv(text, name);
  else shown = make("pre", {tabindex: 0, role: "region", "aria-label": `Contents of ${name}`}, text);
  return {decoded, element: make("div", {class: "text"},
    decoded.isLossy ? make("p", {class: "warn"}, `This file is not valid ${describeEncoding(decoded)}. Invalid bytes are shown as \ufffd. Choose its encoding in the viewer, or save it as UTF-8.`) : null,
    shown,
    isPartial ? make("p", {class: "soft"}, `Showing the first ${formatBytes(maxBytes)} of ${formatBytes(size)}`) : null)};
}

const mediaRenderers = {
  image: (src, name) => make("img", {src, alt: name}),
  audio: (src, name) => make("audio", {src, controls: true, "aria-label": name}),
  video: (src, name) => make("video", {src, controls: true, "aria-label": name}),
  pdf: (src, name) => make("iframe", {src, title: name}),
};

/** Return the URL of a file as of the store's revision `at`. A file's own `revision` cannot be used for that: if the
 *  file was renamed, its path held another file then. */
export const fileUrl = ({path, at}) => `v1/files${encodePath(path)}?revision=${at}&unambiguous=false`;

/** Return the `url` of the file's current version, or of its version `at` a revision, with its `type` and `etag`. The
 *  URL bypasses cached earlier versions, and all ranges of a video come from the same version. */
export async function locateFile({path, at}) {
  const {headers} = await request("HEAD", at === undefined ? `v1/files${encodePath(path)}` : fileUrl({path, at}));
  return {url: fileUrl({path, at: at ?? headers.get("Raftfs-Revision")}), type: headers.get("Content-Type"), etag: headers.get("ETag")};
}

const preloaded = new Map(); // path and ETag → the URL from which that version of an image was preloaded

/** Return {kind, element, decoded} for a file or a version, or null if it cannot be displayed. `kind` is "image", "audio",
 *  "video", "pdf" or "text". At most `textBytes` of a text file are read, and `decoded` in `encoding` if one is given. */
export async function renderContents(entry, textBytes, encoding) {
  const target = entry.at === undefined ? `v1/files${encodePath(entry.path)}` : fileUrl(entry);
  const {url, type, etag} = await locateFile(entry), kind = mediaKind(entry.name, type);
  if (!kind) {
    const found = await renderText(entry, target, type, textBytes, encoding);
    return found && {kind: "text", ...found};
  }
  await setDownloadCookie(target);
  const element = mediaRenderers[kind](preloaded.get(entry.path + etag) ?? url, entry.name);
  preloaded.clear();
  element.addEventListener("error", () => element.replaceWith(make("p", {class: "soft"}, "This browser cannot display this file.")));
  const timer = setInterval(() => { if (element.isConnected) setDownloadCookie(target); else clearInterval(timer); }, COOKIE_RENEWAL_MS);
  return {kind, element};
}

export async function preloadImage(entry) {
  await setDownloadCookie(`v1/files${encodePath(entry.path)}`);
  const found = await locateFile(entry).catch(() => null); // any error is reported when the image is shown
  if (!found) return;
  preloaded.set(entry.path + found.etag, found.url);
  new Image().src = found.url;
}
