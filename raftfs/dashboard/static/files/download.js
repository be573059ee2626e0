// Downloads. The browser itself writes them to the disk as they arrive, and shows their progress.
//
// A link can send no Authorization header. When a link is followed, the token is therefore put into a cookie for the path of
// that one file, for a minute. The server accepts the cookie only for reading that file.
//
// Reading the file in the page would keep it in memory, and a service worker is available only over TLS. The cookie is
// SameSite=Strict and accepted only for GET and HEAD, so another site cannot use it to change anything.

import {encodePath, pause, Problem, request, token} from "../api/client.js";
import {make} from "../common/dom.js";
import {entriesText} from "../common/format.js";
import {attempt} from "../common/notifications.js";
import {isInside, join, nameIn, parent} from "../api/paths.js";

const COOKIE = "raftfs_download";
const COOKIE_S = 60;
const LOOKS_MAX = 100; // requests until the server has the cookie
const LOOK_MS = 50;
const ADDRESS_MAX = 16_000; // characters that servers and proxies accept in a URL

/** Let the browser read `target` for a while. Chromium sets a cookie some time after a script has asked for it, and a download
 *  that begins earlier is refused, so this waits until the server has seen the cookie. */
export async function admit(target) {
  if (!token.get()) return;
  const secure = location.protocol === "https:" ? "; Secure" : "";
  const path = new URL(target, document.baseURI).pathname;
  document.cookie = `${COOKIE}=${token.get()}; Path=${path}; Max-Age=${COOKIE_S}; SameSite=Strict${secure}`;
  for (let looks = 0; looks < LOOKS_MAX; looks++) {
    if ((await fetch(target, {method: "HEAD", cache: "no-store"})).status !== 401) return;
    await pause(LOOK_MS);
  }
}

/** Start the download of a `link`, which has an address and the name of a file. */
async function follow(link) {
  if (token.get()) {
    await request("HEAD", link.href); // throws the reason, which a failed download would not show
    await admit(link.href);
  }
  make("a", link).click();
}

/** Return the link to a ZIP file with a whole directory, or with some of its entries. */
function archiveLink(entries) {
  const [{path}] = entries;
  if (entries.length === 1) return {href: `v1/archive${encodePath(path)}`, download: `${nameIn(path) || "files"}.zip`};
  let directory = parent(path);
  while (!entries.every(entry => isInside(entry.path, directory))) directory = parent(directory);
  const names = entries.map(entry => entry.path.slice(join(directory, "").length));
  const href = `v1/archive${encodePath(directory)}?names=${encodePath(names.join("//"))}`;
  if (href.length > ADDRESS_MAX) throw new Problem("too many items for one ZIP archive; select fewer items, or download the whole folder");
  return {href, download: `${nameIn(directory) || "files"}.zip`};
}

const fileLink = (path, query = "") => ({href: `v1/files${encodePath(path)}${query}`, download: nameIn(path)});

/** Return the attributes of a link that downloads the file as it was at `revision`, or a directory as a ZIP file. */
export function downloadLink(path, revision, type = "file") {
  const query = revision === undefined ? "" : `?revision=${revision}`;
  const link = type === "file" ? fileLink(path, query) : {href: `v1/archive${encodePath(path)}${query}`, download: `${nameIn(path)}.zip`};
  function onclick(event) {
    if (!token.get()) return;
    event.preventDefault();
    attempt(`Could not download ${link.download}`, () => follow(link));
  }
  return {...link, onclick};
}

/** Download a single file as it is, and anything else as a ZIP file. */
export function download(entries) {
  const [{path, type, name}] = entries, isFile = entries.length === 1 && type === "file";
  return attempt(`Could not download ${entries.length === 1 ? name : entriesText(entries.length)}`,
    async () => follow(isFile ? fileLink(path) : archiveLink(entries)));
}
