// The view of all lifecycle rules, and the rules of one directory in the details panel.

import {getJson} from "../api/client.js";
import {make, nameElement} from "../common/dom.js";
import {formatCount, formatSeconds, formatTimeAgo} from "../common/format.js";
import {emptyState} from "../common/empty_state.js";
import {join} from "../api/paths.js";
import {askDirectory} from "../common/directory_picker.js";
import {askRule, ruleButtons} from "./lifecycle_dialogs.js";
import {describeActions, describeFilter, describeTotals, lifecycleUrl} from "./lifecycle_rules.js";
import {homeDirectory, hasRole, hasRoleAnywhere} from "../api/permissions.js";
import {pagedTable, tableView} from "../common/tables.js";
import {pathUrl} from "../common/views.js";

const {body, moreButton, reload} = pagedTable("v1/lifecycle", "Could not load the lifecycle rules", page => page.directories.flatMap(makeRows));

const ruleName = rule => make("div", {}, nameElement(rule.id), rule.enabled ? null : make("span", {class: "soft"}, " (disabled)"));

const ruleText = rule => make("div", {}, describeFilter(rule), make("div", {class: "soft"}, describeActions(rule)));

/** Describe the last pass, which covers all rules of a directory. */
function passStatus({last_pass: pass, overdue_s, paused}) {
  if (paused) return make("div", {class: "warn"}, "Paused until an administrator runs ", make("code", {}, "raftfs lifecycle resume"));
  return make("div", {}, pass ? formatTimeAgo(pass.finished_ms) : "Not yet",
    pass && make("div", {class: "soft"}, `Deleted ${describeTotals(pass) || "nothing"}`),
    pass?.locked ? make("div", {class: "warn"}, `${formatCount(pass.locked)} overdue, but protected by object lock`) : null,
    overdue_s ? make("div", {class: "warn"}, `Files may be overdue by ${formatSeconds(overdue_s)}`) : null);
}

function makeRows(lifecycle) {
  const {path} = lifecycle;
  return lifecycle.rules.map(rule => make("tr", {},
    make("th", {scope: "row"}, make("a", {href: pathUrl(path)}, nameElement(path))),
    make("td", {}, ruleName(rule)), make("td", {}, ruleText(rule)), make("td", {}, rule.enabled ? passStatus(lifecycle) : "–"),
    make("td", {}, hasRole("writer", path) ? ruleButtons(path, rule, reload) : null)));
}

const askNewRule = () => askDirectory("Choose a folder for the rule", "Next", homeDirectory(), async typed => {
  const {path} = await getJson(lifecycleUrl(join("/", typed)));
  if (!hasRole("writer", path)) throw new Error(`You need write access to ${path} to set its lifecycle rules.`);
  askRule(path, null, reload);
});

const newButton = make("button", {class: "main", onclick: askNewRule}, "New rule");

export const lifecycleView =
  tableView("lifecycle", "Lifecycle rules", newButton, ["Folder", "Name", "Rule", "Last pass", ""], body,
    emptyState("history", "No lifecycle rules yet", "A lifecycle rule deletes files or their old versions when they reach a certain age.",
      make("button", {onclick: askNewRule}, "Add a rule")),
    make("footer", {}, moreButton));

export function openLifecycle() {
  newButton.hidden = !hasRoleAnywhere("writer");
  return reload();
}

export async function lifecycleSection({path, type}) {
  if (type !== "directory" || !hasRole("reader", path)) return null;
  const section = make("div", {class: "rules"}), canWrite = hasRole("writer", path);
  function show({rules}) {
    section.hidden = !rules.length && !canWrite;
    section.replaceChildren(...rules.length ? [make("h3", {}, "Lifecycle rules")] : [],
      ...rules.map(rule => make("div", {class: "rule"}, ruleName(rule), ruleText(rule), canWrite ? ruleButtons(path, rule, show) : null)),
      ...canWrite ? [make("button", {onclick: () => askRule(path, null, show)}, "Add lifecycle rule")] : []);
  }
  show(await getJson(lifecycleUrl(path)));
  return section;
}
