// The members of the cluster, with their roles, progress and health.

import {formatBytes, formatCount, formatSeconds} from "../common/format.js";
import {byId, make} from "../common/dom.js";

const CLOCK_SKEW_WARNING_MS = 10000; // a member with a larger skew becomes leader only if no other member can
const LAG_WARNING_ENTRIES = 1000; // a smaller lag disappears before anyone can read it

const formatOrUnknown = (value, format) => value === null || value === undefined ? "unknown" : format(value);

/** Return [severity, text] for the member's most serious problem. `witness` is its report if it is the witness. */
export function memberHealth(member, witness) {
  if (!member.reachable) return ["bad", "unreachable"];
  if (member.refused) return ["bad", `rejected: ${member.refused}`];
  if (member.rejoining) return ["warn", `rejoining: ${member.rejoining}`];
  if (member.state_transfer) return ["warn", `fetching a state snapshot: ${member.state_transfer}`];
  if (member.differs) return ["bad", "state differs from this node's"];
  if (member.lost_chunks) return ["bad", `${formatCount(member.lost_chunks)} ${member.lost_chunks === 1 ? "chunk" : "chunks"} with no intact replica`];
  if (member.damaged_contents) return ["bad", `${formatCount(member.damaged_contents)} corrupt small ${member.damaged_contents === 1 ? "file" : "files"}`];
  if (member.storage_fault) return ["bad", member.storage_fault];
  if (witness && member.full && !witness.stands_in_for.length) return ["bad", "disk full: no fault tolerance"];
  if (witness?.cannot_stand_in_for?.length) return ["bad", "too few data nodes: large files are rejected"];
  if (witness?.free_bytes === 0) return witness.stands_in_for.length ? ["bad", "full: large files are rejected"] : ["warn", "no space for an outage"];
  if (member.full) return ["bad", "disk full"];
  if (Math.abs(member.clock_ahead_ms) > CLOCK_SKEW_WARNING_MS) return ["warn", `clock ${member.clock_ahead_ms > 0 ? "ahead" : "behind"}`];
  if (member.lag > LAG_WARNING_ENTRIES) return ["warn", "catching up"];
  if (member.leaving) return ["warn", "draining"];
  if (witness?.stands_in_for.length) return ["warn", `standing in for ${witness.stands_in_for.join(", ")}`];
  return ["good", "healthy"];
}

/** Return the [name, value] pairs that say how long an outage of a data node may last. */
export const witnessFigures = ({free_bytes: free, outage_s: seconds}) => [
  ["Space for an outage", formatOrUnknown(free, formatBytes)],
  ["Estimated to last", seconds === null && free ? "no recent writes" : formatOrUnknown(seconds, formatSeconds)],
];

function diskMeter({free_bytes: free, total_bytes: total}, label, suffix = "") {
  return make("span", {class: "disk"},
    make("meter", {min: 0, max: 1, high: 0.85, optimum: 0, value: (total - free) / total, "aria-label": label}),
    make("span", {}, `${formatBytes(free)} free of ${formatBytes(total)}${suffix}`));
}

export function diskUsage(member) {
  if (member.free_bytes === null || !member.total_bytes) return null;
  if (!member.disks?.length) return diskMeter(member, `Disk usage of ${member.id}`);
  return make("span", {}, member.disks.map(disk => diskMeter(disk, `Usage of the ${disk.kind} disk of ${member.id}`, ` (${disk.kind} disk)`)));
}

const definition = (name, value) => make("div", {}, make("dt", {}, name), make("dd", {}, value));

/** Create the expandable row of a member. It starts expanded if the member has a problem. */
function memberRow(member, witness, open) {
  const [severity, text] = memberHealth(member, witness);
  return make("details", {"data-id": member.id, "data-look": severity, open: open || severity !== "good"},
    make("summary", {}, make("b", {}, member.id), make("span", {class: `role ${member.role}`}, member.role),
      witness ? make("span", {class: "role"}, "witness") : null,
      make("span", {class: `health ${severity}`}, text), diskUsage(member)),
    make("dl", {}, definition("Term", formatOrUnknown(member.term, formatCount)),
      definition("Applied index", formatOrUnknown(member.applied_index, formatCount)),
      definition("Lag", formatOrUnknown(member.lag, formatCount)), definition("To replicate", formatOrUnknown(underReplicatedBytes(member), formatBytes)),
      witness ? witnessFigures(witness).map(pair => definition(...pair)) : null));
}

/** Return the bytes that a member lacks, or null. New chunks that it has not checked yet do not count. */
export function underReplicatedBytes(member) {
  return member.missing_bytes === null ? null : member.missing_bytes - (member.unchecked_bytes ?? 0);
}

/** Describe the under-replicated data. The replicas on an unreachable member are unknown. */
function underReplicatedText(members) {
  const silent = members.filter(member => member.missing_bytes === null).map(member => member.id);
  const missing = members.reduce((sum, member) => sum + (underReplicatedBytes(member) ?? 0), 0);
  return `${formatBytes(missing)} under-replicated${silent.length ? `; replicas on ${silent.join(", ")}: unknown` : ""}`;
}

/** Describe the cluster's free space for files, or return "" if it is unknown. */
function freeSpaceText({free_bytes: free, total_bytes: total}) {
  return total ? `${formatBytes(free ?? 0)} of ${formatBytes(total)} free for files, ` : "";
}

export function showMembers(status) {
  const list = byId("members"), opened = new Set(Array.from(list.querySelectorAll('details[open][data-look="good"]'), each => each.dataset.id));
  const focused = document.activeElement.closest("#members details")?.dataset.id;
  const witnessOf = member => status.witness?.id === member.id ? status.witness : null;
  list.replaceChildren(...status.members.map(member => make("li", {}, memberRow(member, witnessOf(member), opened.has(member.id)))));
  list.querySelector(`[data-id="${CSS.escape(focused ?? "")}"] summary`)?.focus();
  byId("missing").textContent = freeSpaceText(status) + underReplicatedText(status.members);
}

/** Remove the last status, which may be out of date. */
export function clearMembers() {
  byId("members").replaceChildren();
  byId("missing").textContent = "Member status is unavailable";
}
