// Asynchronous replication: whether this cluster is a standby, and the lag of each standby.

import {ApiError, getJson} from "../api/client.js";
import {byId, make} from "../common/dom.js";
import {formatBytes, formatCount, formatTime, formatSeconds} from "../common/format.js";

const POLL_INTERVAL_MS = 3000;
const REPORT_TIMEOUT_S = 30; // replicators report every five seconds
const LAG_WARNING_S = 60;

let lastPollMs = -Infinity;

/** Return [severity, text] for a standby. */
function standbyHealth({lag, age_s: age}) {
  if (lag.is_diverged) return ["bad", "stopped: the source has lost changes that were already replicated"];
  if (age > REPORT_TIMEOUT_S) return ["bad", `no replicator has reported for ${formatSeconds(age)}`];
  if (lag.failed_files) return ["bad", `${formatCount(lag.failed_files)} ${lag.failed_files === 1 ? "file is" : "files are"} not replicated: see raftfs follow --status`];
  if (!lag.revisions) return ["good", "up to date"];
  const backlog = `${formatCount(lag.revisions)} ${lag.revisions === 1 ? "revision" : "revisions"}, ${formatBytes(lag.bytes)}`;
  return [lag.seconds > LAG_WARNING_S ? "warn" : "good", `${formatSeconds(lag.seconds)} behind: ${backlog}`];
}

function standbyRow(report) {
  const [severity, text] = standbyHealth(report);
  return make("li", {}, make("b", {}, `${report.source} → ${report.target}`), make("span", {class: `health ${severity}`}, text));
}

function standbyMarkerText(marker) {
  if (!marker) return "";
  const role = marker.is_promoted ? `Promoted; formerly a standby of ${marker.source}`
    : `Standby: replicates ${marker.paths.join(", ")} from ${marker.source}`;
  if (marker.revision !== null) return `${role}, up to revision ${marker.revision}${marker.time_ms ? ` (${formatTime(marker.time_ms)})` : ""}`;
  return `${role}; ${marker.is_returning ? "its own unreplicated changes have not been merged yet" : "the initial copy is not complete"}`;
}

/** Hide the last known replication lag, which may be out of date. */
export function clearReplication() {
  byId("sites-panel").hidden = true;
}

/** Fetch and show the replication status, at most once per POLL_INTERVAL_MS. */
export async function showReplication() {
  if (performance.now() < lastPollMs + POLL_INTERVAL_MS) return;
  lastPollMs = performance.now();
  try {
    const {marker, lags, is_read_only: isReadOnly} = await getJson("v1/follow", {retryMs: 0});
    byId("sites-panel").hidden = !marker && !lags.length;
    byId("marker").textContent = standbyMarkerText(marker);
    byId("sites").replaceChildren(...lags.map(standbyRow));
    byId("following").hidden = !isReadOnly;
    byId("following").textContent = isReadOnly ? `Read-only standby of ${marker.source}` : "";
  } catch (error) {
    if (!(error instanceof ApiError)) throw error; // the page header already reports an unavailable cluster
    clearReplication();
  }
}
