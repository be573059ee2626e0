// The capacity of the cluster and its members, and the dialogs that start and stop draining a member.

import {getJson, request} from "../api/client.js";
import {diskUsage, underReplicatedBytes, witnessFigures} from "../cluster/members.js";
import {make} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {formatBytes, formatSeconds} from "../common/format.js";
import {notify} from "../common/notifications.js";
import {loadDiskUsage} from "./disk_usage.js";
import {fetchNow, figures, LivePage, note, panel, table} from "./live_page.js";

const PLACEMENT_URL = "v1/cluster/placement";
const SLOTS = 256;
const RETRY_MS = 3000; // for a member that is slow to respond; one that is down is reported soon

const bytesOrUnknown = value => value === null || value === undefined ? "unknown" : formatBytes(value);

const describeCopies = copies => copies || "all members";

function memberState(member, status) {
  if (member.leaving && !status.slots_short) return make("span", {class: "good"}, "Drained, can be removed");
  if (member.leaving) return make("span", {class: "warn"}, "Draining");
  if (!member.reachable) return make("span", {class: "bad"}, "Unreachable");
  if (status.witness?.id === member.id) return "Witness";
  return member.full ? make("span", {class: "bad"}, "Disk full") : "Active";
}

function memberRow(member, status, placement) {
  const slots = placement.members.find(each => each.id === member.id)?.slots ?? 0, action = member.leaving ? "Stop draining" : "Drain";
  return [member.id, memberState(member, status), diskUsage(member) ?? "unknown", `${Math.round(100 * slots / SLOTS)}%`,
    bytesOrUnknown(underReplicatedBytes(member)),
    make("button", {"aria-label": `${action} ${member.id}`, disabled: !status.quorum, onclick: () => askToChange(action, member)}, action)];
}

function describePlan({copies, used_bytes: used, plan}) {
  return [
    make("p", {}, plan.moved_bytes ? `The members will copy ${formatBytes(plan.moved_bytes)}, in about ${formatSeconds(Math.max(1, plan.moved_s))}.`
      : "No data has to be copied.", ` The capacity will be ${bytesOrUnknown(plan.capacity_bytes)}.`),
    plan.copies === copies ? null : make("p", {class: "warn"},
      `The replication factor changes from ${describeCopies(copies)} to ${plan.copies}, and stays at ${plan.copies} if you stop draining.`),
    plan.capacity_bytes !== null && plan.capacity_bytes < used
      ? make("p", {class: "bad"}, `The stored data (${formatBytes(used)}) will not fit, so this cannot finish.`) : null,
  ];
}

/** Show the effect of starting or stopping to drain a member, and apply exactly that plan if it is confirmed. */
async function askToChange(action, {id, leaving}) {
  const field = leaving ? "with_members" : "without";
  let report;
  try {
    report = await getJson(`${PLACEMENT_URL}?${field}=${encodeURIComponent(id)}`, {retryMs: RETRY_MS});
  } catch (error) {
    return showForm(`Cannot ${action.toLowerCase()} ${id}`, "Close", null, make("p", {class: "problem"}, error.message));
  }
  showForm(`${action} ${id}?`, action, async () => {
    await request("POST", PLACEMENT_URL, {json: {[field]: [id], number: report.number}, retryMs: RETRY_MS});
    notify(`${leaving ? "Stopped" : "Started"} draining ${id}`);
    capacityPage.reload();
  }, make("p", {}, leaving ? `${id} will ${report.witness?.id === id ? "stand in for data nodes" : "store large files"} again.`
    : `The large files on ${id} will move to the other members, so that you can remove it. It keeps voting and serving requests.`),
  ...describePlan(report));
}

export const capacityPage = new LivePage("Capacity", async () => {
  const [placement, status, usage] = await Promise.all([fetchNow(PLACEMENT_URL), fetchNow("v1/cluster"), loadDiskUsage()]);
  return [
    panel("Capacity", null,
      figures(["Used by large files", formatBytes(placement.used_bytes)], ["Capacity", bytesOrUnknown(placement.capacity_bytes)],
        ...placement.copies ? [["With one more member", bytesOrUnknown(placement.with_one_more_bytes)]] : [], // a full replica adds none
        ["Replication factor", describeCopies(placement.copies)]),
      note("These sizes count each file once, without its replicas. Metadata and most files under 64 KiB are on every member.")),
    usage,
    ...status.witness ? [panel("Witness", null, figures(["Member", status.witness.id], ...witnessFigures(status.witness)),
      note("While a data node is down, the witness stores the second replica of new large files. The time assumes the write rate of the last hour."))] : [],
    panel("Members", null, table(["Member", "State", "Disk", "Large files", "To replicate"], status.members.map(member => memberRow(member, status, placement))),
      status.quorum ? null : note("Draining requires a quorum.")),
  ];
});
