// The Buckets view: "#buckets" lists the buckets, and "#buckets/NAME" shows one.

import {hasRole, topLevelGrants} from "../api/permissions.js";
import {fetchNow, LivePage, note, panel, table} from "../admin/live_page.js";
import {replaceUrl} from "../common/dialogs.js";
import {make} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {formatBytes, formatCount} from "../common/format.js";
import {addView} from "../common/views.js";
import {askNewBucket} from "./creation_and_deletion.js";
import {bucketPanels} from "./details.js";
import {isHistoryExpendable} from "./expendable_history.js";
import {describePolicy} from "./history_policy.js";
import {describeVersioning} from "./versioning.js";

const POLL_INTERVAL_MS = 10000;
const ROWS_STEP = 200;
const HEADINGS = ["Name", "Files", "Size", "Kept size", "History size", "Versioning", "History", "Public"];

let shownName = ""; // empty for the list
let rowsWanted = ROWS_STEP;

const page = new LivePage("Buckets", () => shownName ? bucketPanels(shownName, page.reload, showList) : listPanel(), {intervalMs: POLL_INTERVAL_MS});

function open(name) {
  shownName = name;
  rowsWanted = ROWS_STEP;
  return page.open();
}

function showList(deletedName) {
  if (location.hash !== `#buckets/${encodeURIComponent(deletedName)}`) return; // the user has gone elsewhere
  replaceUrl("#buckets");
  open("");
}

function showMore() {
  rowsWanted += ROWS_STEP;
  page.reload();
}

const fetchPage = query => fetchNow(`v1/buckets?${new URLSearchParams({...query, history_bytes: true})}`);

async function fetchBuckets() {
  const buckets = [];
  let next = null;
  do {
    const found = await fetchPage(next ? {cursor: next} : {});
    buckets.push(...found.buckets);
    next = found.next;
  } while (next && buckets.length < rowsWanted);
  return {buckets, hasMore: Boolean(next)};
}

const bucketRow = bucket => [
  make("a", {href: `#buckets/${encodeURIComponent(bucket.name)}`}, bucket.name),
  formatCount(bucket.quota.files),
  formatBytes(bucket.quota.bytes),
  formatBytes(bucket.quota.kept_bytes),
  Number.isInteger(bucket.history_bytes) ? formatBytes(bucket.history_bytes) : "Unknown",
  describeVersioning(bucket),
  !bucket.history_policy && isHistoryExpendable(bucket) ? "Expendable" : describePolicy(bucket.history_policy),
  bucket.is_public ? make("b", {class: "warn"}, "Yes") : "Not by share or policy", // the ACLs of objects would need a search
];

/** Return the button that creates a bucket. A token for certain buckets gets it only while one of them is missing. */
function newButton(buckets) {
  let suggestion = "";
  if (!hasRole("writer", "/")) {
    suggestion = topLevelGrants("writer").find(name => !buckets.some(bucket => bucket.name === name));
    if (!suggestion) return null;
  }
  // The attribute makes a reload replace the button when its listener is outdated.
  return make("button", {class: "main", "data-name": suggestion, onclick: () => askNewBucket(suggestion, page.reload)}, "New bucket");
}

async function listPanel() {
  const {buckets, hasMore} = await fetchBuckets();
  const content = buckets.length ? table(HEADINGS, buckets.map(bucketRow))
    : emptyState("database", "No buckets yet", "A bucket is a top-level folder. S3 programs see its files as objects.");
  const more = hasMore ? make("p", {class: "note"}, make("button", {onclick: showMore}, "Show more")) : null;
  const caveat = buckets.length ? note("Single objects can also be public through their own ACL. A bucket's page checks those.") : null;
  return panel("Buckets", newButton(buckets), content, more, caveat);
}

/** Add the view, unless the caller's permissions cover no whole bucket. */
export function addBucketsView() {
  if (hasRole("reader", "/") || topLevelGrants("reader").length) addView("buckets", "Buckets", page.view, open);
}
