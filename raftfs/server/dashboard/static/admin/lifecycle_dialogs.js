// The dialogs that add, edit and remove a lifecycle rule. The form previews what the rule would delete.

import {postJson} from "../api/client.js";
import {amountField, DURATION} from "../common/amount_fields.js";
import {escapeInvisible, make, nameElement} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {labelled} from "../common/tables.js";
import {describeActions, describeFilter, describeTotals, lifecycleUrl, replaceRule} from "./lifecycle_rules.js";
import {PagedList} from "./paged_list.js";

const PREVIEW_DELAY_MS = 300;
const PREVIEW_PAGES_MAX = 100; // loaded in a row, until the user asks for more
const COUNTERS = ["files", "file_bytes", "versions", "version_bytes"];

function describePreview(total, isComplete) {
  if (total.files || total.versions) return `This rule would delete ${isComplete ? "" : "at least "}${describeTotals(total)} now.`;
  return `This rule would delete nothing now${isComplete ? "" : " in the part of the folder that has been checked"}.`;
}

const pathRow = ({path, note}) => make("li", {}, nameElement(path), note ? make("span", {class: "soft"}, note) : null);

/** Lists what a rule would delete below `path`, page by page until another rule is shown or the dialog closes. */
class Preview {
  #summary = make("p", {role: "status"});
  #moreButton = make("button", {type: "button"}, "Check more files");
  #scan = null; // the rule that is being previewed, and what it has found so far
  element = make("div", {class: "rule-preview"}, this.#summary);
  shown = ""; // the rule that the element describes, as JSON

  constructor(path) { this.path = path; }

  clear(text) {
    this.#scan = null;
    this.shown = "";
    this.#summary.textContent = escapeInvisible(text);
    while (this.#summary.nextSibling) this.#summary.nextSibling.remove();
  }

  /** Resolves after the first page, to true if the rule is known to delete nothing. */
  async show(rule) {
    this.clear("Counting…");
    const list = new PagedList("Paths that the rule would delete", page => make("ul", {}, page.map(pathRow)));
    const scan = {rule, list, next: "", ...Object.fromEntries(COUNTERS.map(name => [name, 0]))};
    this.#scan = scan;
    this.#moreButton.hidden = true;
    this.#moreButton.onclick = () => this.#loadMore(scan);
    this.element.append(list.element, this.#moreButton);
    await this.#loadPage(scan);
    const isHarmless = scan.next === null && !scan.files && !scan.versions;
    this.#loadMore(scan);
    return isHarmless;
  }

  async #loadMore(scan) {
    const isUnfinished = () => scan === this.#scan && scan.next !== null && this.element.isConnected;
    if (!isUnfinished()) return;
    this.#moreButton.hidden = true;
    for (let pages = 0; pages < PREVIEW_PAGES_MAX && isUnfinished(); pages++) {
      await this.#loadPage(scan).catch(() => { /* the preview shows the error */ });
    }
    if (isUnfinished()) this.#moreButton.hidden = false;
  }

  async #loadPage(scan) {
    let page;
    try {
      page = await postJson(lifecycleUrl(this.path), {rules: [scan.rule], after: scan.next, list_paths: true}, {isRead: true});
    } catch (error) {
      if (scan === this.#scan) this.clear(`No preview: ${error.message}`);
      throw error;
    }
    for (const name of COUNTERS) scan[name] += page[name];
    scan.next = page.next;
    if (scan !== this.#scan) return;
    scan.list.add([...page.file_paths.map(path => ({path})), ...page.version_paths.map(path => ({path, note: " (old versions)"}))]);
    this.#summary.textContent = describePreview(scan, scan.next === null);
    this.shown = JSON.stringify(scan.rule);
  }
}

/** Return a note on the parts of a rule that the form has no fields for, or null. */
function otherSettings(rule) {
  const others = {...rule, prefix: "", expire_s: null, noncurrent_s: null};
  const text = [describeFilter(others) === describeFilter({}) ? "" : `${describeFilter(others)}.`, describeActions(others)].join(" ").trim();
  return text ? make("p", {class: "soft"}, `Other settings, which stay as they are: ${text}`) : null;
}

/** Prompt for a rule that replaces `before` (null for a new rule), and call `changed(lifecycle)` with the result. */
export function askRule(path, before, changed) {
  const text = attributes => make("input", {autocomplete: "off", spellcheck: "false", ...attributes});
  const id = text({required: true, maxlength: 255, value: before?.id}), prefix = text({placeholder: "all files", value: before?.prefix});
  const expire = amountField("Delete files after", before?.expire_s, DURATION, {empty: "never", min: 1});
  const noncurrent = amountField("Permanently delete old versions after", before?.noncurrent_s, DURATION, {empty: "default", min: 1});
  const enabled = make("input", {type: "checkbox", checked: before?.enabled ?? true});
  const settings = () => ({...before, prefix: prefix.value, expire_s: expire.read(), noncurrent_s: noncurrent.read()});
  const previewed = () => ({...settings(), id: "preview", enabled: true});
  const preview = new Preview(path);
  let timer;

  function schedulePreview() {
    clearTimeout(timer);
    const hasActions = expire.isValid() && noncurrent.isValid() && describeActions(settings()) !== "";
    preview.clear(hasActions ? "Counting…" : "Enter an age to see what this rule would delete.");
    if (hasActions) timer = setTimeout(() => preview.show(previewed()).catch(() => { /* the preview shows the error */ }), PREVIEW_DELAY_MS);
  }

  async function save() {
    const rule = {...settings(), id: id.value, enabled: enabled.checked};
    if (!describeActions(rule)) throw new Error("Enter an age for files, for old versions or for both.");
    clearTimeout(timer);
    if (rule.enabled && preview.shown !== JSON.stringify(previewed()) && !await preview.show(previewed())) {
      throw new Error("The rule takes effect within seconds. Check the preview, then save again.");
    }
    changed(await replaceRule(path, before, rule));
  }

  showForm(`Lifecycle rule for ${path}`, "Save", save, labelled("Name", id),
    make("div", {class: "rule-fields", oninput: schedulePreview},
      labelled("Path prefix inside the folder", prefix), expire.element, noncurrent.element),
    before && otherSettings(before), make("label", {class: "fields"}, enabled, "Enabled"), preview.element);
  schedulePreview();
  id.focus();
}

function askToRemove(path, rule, changed) {
  showForm(`Remove the rule ${rule.id} from ${path}?`, "Remove", async () => {
    changed(await replaceRule(path, rule, null));
    notify(`Removed the rule ${rule.id}`);
  }, make("p", {}, "The rule will delete nothing more. Files that it has deleted are not restored."));
}

export const ruleButtons = (path, rule, changed) => make("div", {class: "buttons"},
  make("button", {"aria-label": `Edit the rule ${rule.id} of ${path}`, onclick: () => askRule(path, rule, changed)}, "Edit"),
  make("button", {"aria-label": `Remove the rule ${rule.id} of ${path}`, onclick: () => askToRemove(path, rule, changed)}, "Remove"));
