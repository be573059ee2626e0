// Reads the past although the history has lost some of its entries.

import {getJson} from "../api/client.js";

/** Fetch a page of an old listing or export. Its `pruned` names the entries that are missing. */
export async function getRetained(url, options) {
  return {pruned: [], ...await getJson(`${url}&skip_pruned=true`, options)};
}
