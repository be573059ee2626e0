// The findings of `raftfs doctor`, as a node reports them.

import {memberHealth} from "../cluster/members.js";
import {onStatus, onStatusFailure} from "../cluster/status.js";
import {emptyState} from "../common/empty_state.js";
import {make} from "../common/dom.js";
import {formatTime} from "../common/format.js";
import {fetchNow, LivePage, note, panel, withCode} from "./live_page.js";

const CHECK_INTERVAL_MS = 30_000;
const CHECK_TIMEOUT_S = 20; // the node repeats its checks for half of this time, and each can wait for a frozen member

const findingRow = finding => make("li", {},
  make("b", {class: finding.severity === "critical" ? "bad" : "warn"}, finding.severity === "critical" ? "Critical" : "Warning"),
  make("p", {}, make("b", {}, finding.where), ": ", withCode(finding.what)),
  make("p", {class: "soft"}, "Fix: ", withCode(finding.do)));

export const healthPage = new LivePage("Health", async () => {
  const {node, findings, notes = []} = await fetchNow("v1/cluster/doctor", CHECK_TIMEOUT_S);
  return panel("Health", make("button", {onclick: healthPage.open}, "Check again"),
    findings.length ? make("ul", {class: "findings"}, findings.map(findingRow))
      : emptyState("done", "No problems found", "All members respond, and all checks have passed."),
    ...notes.map(text => note(`Note: ${text}.`)),
    note(`Checked by ${node} at ${formatTime(Date.now())}, with the checks of `, make("code", {}, "raftfs doctor"),
      ". Only the command also tests uploads and downloads."));
}, {waiting: "Checking all members…", intervalMs: CHECK_INTERVAL_MS});

let lastCondition = null;

/** Discard the findings as soon as the page's header knows that the cluster's condition has changed. */
function noteCondition(condition) {
  const hasChanged = lastCondition !== null && condition !== lastCondition;
  lastCondition = condition;
  if (hasChanged && healthPage.element.checkVisibility()) healthPage.open();
}

onStatus(({quorum, members}) => noteCondition(JSON.stringify([quorum, members.map(member => [member.reachable, memberHealth(member)[0]])])));
onStatusFailure(() => noteCondition("unknown"));
