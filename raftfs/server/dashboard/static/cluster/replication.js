// Asynchronous replication: whether this cluster is a standby, the lag of each standby, and the files that were skipped.

import {fetchNow, LivePage, note, panel, table} from "../admin/live_page.js";
import {ApiError} from "../api/client.js";
import {byId, make, nameElement} from "../common/dom.js";
import {emptyState} from "../common/empty_state.js";
import {formatBytes, formatCount, formatTime, formatSeconds} from "../common/format.js";

const POLL_INTERVAL_MS = 3000;
const REPORT_TIMEOUT_S = 30; // replicators report every five seconds
const LAG_WARNING_S = 60;

let lastPollMs = -Infinity;

/** Return [severity, text] for a standby. */
function standbyHealth({lag, age_s: age, interruption}) {
  if (lag.is_diverged) return ["bad", "stopped: the source has lost changes that were already replicated"];
  if (interruption) return ["bad", `interrupted: ${interruption}`];
  if (age > REPORT_TIMEOUT_S) return ["bad", `no replicator has reported for ${formatSeconds(age)}`];
  if (lag.failed_files) return ["bad", `${formatCount(lag.failed_files)} ${lag.failed_files === 1 ? "file is" : "files are"} not replicated: see raftfs replicate status`];
  if (!lag.revisions) return ["good", "up to date"];
  const backlog = `${formatCount(lag.revisions)} ${lag.revisions === 1 ? "revision" : "revisions"}, ${formatBytes(lag.bytes)}`;
  return [lag.seconds > LAG_WARNING_S ? "warn" : "good", `${formatSeconds(lag.seconds)} behind: ${backlog}`];
}

function standbyRow(report) {
  const [severity, text] = standbyHealth(report);
  return make("li", {}, make("b", {}, `${report.source} → ${report.target}`), make("span", {class: `health ${severity}`}, text));
}

function standbyMarkerText(marker) {
  const role = marker.is_promoted ? `Promoted; formerly a standby of ${marker.source}`
    : `Standby: replicates ${marker.paths.join(", ")} from ${marker.source}`;
  if (marker.revision !== null) return `${role}, up to revision ${marker.revision}${marker.time_ms ? ` (${formatTime(marker.time_ms)})` : ""}`;
  return `${role}; ${marker.is_returning ? "its own unreplicated changes have not been merged yet" : "the initial copy is not complete"}`;
}

function failuresPanel(failures) {
  return panel("Files that are not replicated", null,
    table(["Path", "Files", "Reason"], failures.map(({path, files, reason}) => [nameElement(path), formatCount(files), reason])),
    note("These files are missing or outdated on this standby. The replicator retries them automatically."));
}

export const replicationPage = new LivePage("Replication", async () => {
  const {marker, lags, failures} = await fetchNow("v1/follow");
  if (!marker && !lags.length) {
    return panel("Replication", null, emptyState("share", "No standby cluster",
      [make("code", {}, "raftfs replicate"), " replicates this cluster asynchronously to another cluster or an S3 bucket, for disaster recovery."]));
  }
  return [
    panel("Replication", null, marker && make("p", {id: "marker", class: "note"}, standbyMarkerText(marker)),
      lags.length ? make("ul", {id: "sites", class: "sites"}, lags.map(standbyRow)) : note("No replicator is reporting to this cluster.")),
    failures?.length ? failuresPanel(failures) : null,
  ];
});

/** Show in the page header whether this cluster is a read-only standby. Asks at most once per POLL_INTERVAL_MS. */
export async function showStandbyState() {
  if (performance.now() < lastPollMs + POLL_INTERVAL_MS) return;
  lastPollMs = performance.now();
  try {
    const {marker, is_read_only: isReadOnly} = await fetchNow("v1/follow", POLL_INTERVAL_MS / 1000);
    byId("following").hidden = !isReadOnly;
    byId("following").textContent = isReadOnly ? `Read-only standby${marker ? ` of ${marker.source}` : ""}` : "";
  } catch (error) {
    if (!(error instanceof ApiError)) throw error; // the page header already reports an unavailable cluster
  }
}
