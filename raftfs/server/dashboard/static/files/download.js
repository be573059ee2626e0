// Downloads. The browser streams them to disk and shows their progress.
//
// A link cannot send an Authorization header, so the server returns the token as a cookie that is scoped to the file's
// path and expires after a minute (download_cookie.py).
//
// Fetching the file in the page would hold it in memory, and service workers require TLS. The cookie is SameSite=Strict
// and accepted only for GET and HEAD, so another site cannot use it to change anything.

import {encodePath, ApiError, request, token} from "../api/client.js";
import {make} from "../common/dom.js";
import {formatItemCount} from "../common/format.js";
import {tryOrNotify} from "../common/notifications.js";
import {isInside, join, baseName, parent} from "../api/paths.js";

const URL_LENGTH_MAX = 16_000; // the longest URL that servers and proxies accept

/** Let the browser read `target` for a minute. Throws ApiError. */
export async function setDownloadCookie(target) {
  if (!token.get()) return;
  const {origin, pathname} = new URL(target, document.baseURI);
  await request("GET", "ui/download-cookie", {headers: {"Raftfs-Download-Url": origin + pathname}});
}

/** Download a `link`, which is {href, download}. */
async function startDownload(link) {
  if (token.get()) {
    await request("HEAD", link.href); // throws the error, which a failed download would not show
    await setDownloadCookie(link.href);
  }
  make("a", link).click();
}

/** Return a link to a ZIP archive of a whole directory, or of some of its entries. */
function archiveLink(entries) {
  const [{path}] = entries;
  if (entries.length === 1) return {href: `v1/archive${encodePath(path)}`, download: `${baseName(path) || "files"}.zip`};
  let directory = parent(path);
  while (!entries.every(entry => isInside(entry.path, directory))) directory = parent(directory);
  const names = entries.map(entry => entry.path.slice(join(directory, "").length));
  const href = `v1/archive${encodePath(directory)}?names=${encodePath(names.join("//"))}`;
  if (href.length > URL_LENGTH_MAX) throw new ApiError("too many items for one ZIP archive; select fewer items, or download the whole folder");
  return {href, download: `${baseName(directory) || "files"}.zip`};
}

const fileLink = (path, query = "") => ({href: `v1/files${encodePath(path)}${query}`, download: baseName(path)});

/** Return the attributes of a link that downloads a file, or a directory as a ZIP archive, as of `revision`. */
export function downloadLink(path, revision, type = "file") {
  const query = revision === undefined ? "" : `?revision=${revision}`;
  const fileQuery = query && `${query}&unambiguous=false`;
  const archiveQuery = query && `${query}&skip_pruned=true`; // the archive has a note in place of each pruned file
  const link = type === "file" ? fileLink(path, fileQuery) : {href: `v1/archive${encodePath(path)}${archiveQuery}`, download: `${baseName(path)}.zip`};
  function onclick(event) {
    if (!token.get()) return;
    event.preventDefault();
    tryOrNotify(`Could not download ${link.download}`, () => startDownload(link));
  }
  return {...link, onclick};
}

/** Download a single file directly, and anything else as a ZIP archive. */
export function download(entries) {
  const [{path, type, name}] = entries, isFile = entries.length === 1 && type === "file";
  return tryOrNotify(`Could not download ${entries.length === 1 ? name : formatItemCount(entries.length)}`,
    async () => startDownload(isFile ? fileLink(path) : archiveLink(entries)));
}
