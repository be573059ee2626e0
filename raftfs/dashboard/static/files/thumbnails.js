// Thumbnails of pictures. Each is loaded when it comes into sight; if it leaves sooner, its request ends.
//
// Thumbnails are fetched and drawn on a canvas, because an image URL would need a cookie for each one. SVG files are
// the exception: the browser scales them better than the server could.

import {encodePath, request} from "../api/client.js";
import {at, icon, make} from "../common/dom.js";
import {admit} from "./download.js";
import {kindOf} from "./file_kinds.js";

const AT_ONCE = 4; // requests; a browser has six connections to a host, for everything
const NEAR = "150px";
const KEPT_MAX = 600;
const DRAWING_BYTES_MAX = 512 * 1024; // of an SVG

const kept = new Map(); // address → a Blob, or null if there is no thumbnail; the latest ones
const waiting = new Map(); // element → {address, stop}
let asking = 0;

/** Return the address of the thumbnail of an entry. The revision is only for the browser. */
const thumbnailAddress = ({path, revision}) => `v1/thumbnails${encodePath(path)}#${revision}`;

/** Read a thumbnail: a Blob, or null if there is none. Throws Problem. */
async function readThumbnail(address, signal) {
  if (!kept.has(address)) {
    const answer = await request("GET", address, {signal, cache: "default"}).catch(error => {
      if (error.code === "no_thumbnail") return null;
      throw error;
    });
    kept.set(address, answer && await answer.blob());
    if (kept.size > KEPT_MAX) kept.delete(kept.keys().next().value);
  }
  return kept.get(address);
}

/** Make a canvas with a picture, as the content security policy allows no addresses of blobs. */
async function draw(blob) {
  const bitmap = await createImageBitmap(blob), canvas = make("canvas", {width: bitmap.width, height: bitmap.height});
  canvas.getContext("bitmaprenderer").transferFromImageBitmap(bitmap);
  return canvas;
}

/** Make a canvas with the thumbnail of an entry; null if there is none. `asks`: also if it has to be loaded. */
export async function thumbnailCanvas(entry, asks) {
  const address = thumbnailAddress(entry), blob = kept.get(address) ?? (asks ? await readThumbnail(address).catch(() => null) : null);
  return blob && draw(blob);
}

/** Load a drawing as it is, as browsers make it small better than anything else. */
async function drawing(address) {
  await admit(address);
  const image = make("img", {src: address, alt: "", draggable: "false"});
  await image.decode();
  return image;
}

async function load(element, {address, stop}) {
  asking += 1;
  try {
    const isDrawing = address.startsWith("v1/files"), blob = isDrawing || await readThumbnail(address, stop.signal);
    if (blob) element.replaceChildren(isDrawing ? await drawing(address) : await draw(blob));
    sight.unobserve(element);
  } catch { /* it has left, or there is no answer: the icon stays */ } finally {
    asking -= 1;
    next();
  }
}

function next() {
  for (const [element, order] of waiting) {
    if (asking >= AT_ONCE) return;
    if (order.begun) continue;
    order.begun = true;
    load(element, order).finally(() => { if (waiting.get(element) === order) waiting.delete(element); });
  }
}

const sight = new IntersectionObserver(changes => {
  for (const {target, isIntersecting} of changes) {
    if (isIntersecting) waiting.set(target, {address: target.dataset.address, stop: new AbortController(), begun: false});
    else {
      waiting.get(target)?.stop.abort();
      waiting.delete(target);
      if (!target.isConnected) sight.unobserve(target);
    }
  }
  next();
}, {root: at("entries"), rootMargin: NEAR});

/** Return the address of what a tile shows; null if that is only the icon. */
function shownAddress(entry, kind) {
  if (kind !== "picture" || !entry.size || /\.heic$/i.test(entry.name)) return null;
  if (!/\.svg$/i.test(entry.name)) return thumbnailAddress(entry);
  return entry.size > DRAWING_BYTES_MAX ? null : `v1/files${encodePath(entry.path)}?revision=${entry.revision}`;
}

/** Make the picture of an entry in the grid: its icon, until there is a thumbnail. */
export function thumbnailOf(entry) {
  const kind = kindOf(entry), address = shownAddress(entry, kind);
  const element = make("span", {class: "thumbnail", "data-address": address}, icon(kind));
  if (address) sight.observe(element);
  return element;
}
