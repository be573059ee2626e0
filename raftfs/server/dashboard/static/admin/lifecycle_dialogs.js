// The dialogs that add, edit and remove a lifecycle rule. The form previews what the rule would delete.

import {request} from "../api/client.js";
import {amountField, DURATION} from "../common/amount_fields.js";
import {make, nameElement} from "../common/dom.js";
import {showForm} from "../common/form_dialog.js";
import {notify} from "../common/notifications.js";
import {labelled} from "../common/tables.js";
import {describeActions, describeFilter, describeTotals, lifecycleUrl, replaceRule} from "./lifecycle_rules.js";

const PREVIEW_DELAY_MS = 300;
const PREVIEW_PAGES_MAX = 100;
const EXAMPLES_MAX = 10;
const COUNTERS = ["files", "file_bytes", "versions", "version_bytes"];

function describePreview(total, isComplete) {
  if (total.files || total.versions) return `This rule would delete ${isComplete ? "" : "at least "}${describeTotals(total)} now.`;
  return `This rule would delete nothing now${isComplete ? "" : " in the part of the folder that has been checked"}.`;
}

/** Return true if the rule may delete something at other paths than the listed ones. */
const hasOnlyExamples = ({examples, files, versions, next}) => examples.length > 0 && (next !== null || examples.length < files + versions);

/** Shows what a rule would delete below `path`, counting page by page until another rule is shown or the dialog closes. */
class Preview {
  element = make("div", {class: "rule-preview", role: "status"});
  shown = ""; // the rule that the element describes, as JSON
  #generation = 0;

  constructor(path) { this.path = path; }

  clear(text) {
    this.#generation += 1;
    this.shown = "";
    this.element.replaceChildren(make("p", {class: "soft"}, text));
  }

  /** Resolves after the first page, to true if the rule is known to delete nothing. */
  async show(rule) {
    this.clear("Counting…");
    const total = {examples: [], next: "", ...Object.fromEntries(COUNTERS.map(name => [name, 0]))};
    await this.#count(rule, total, this.#generation, 1);
    return total.next === null && !total.files && !total.versions;
  }

  async #count(rule, total, generation, pages) {
    try {
      const page = await (await request("POST", lifecycleUrl(this.path), {json: {rules: [rule], after: total.next}})).json();
      for (const name of COUNTERS) total[name] += page[name];
      total.examples = [...total.examples, ...page.examples].slice(0, EXAMPLES_MAX);
      total.next = page.next;
    } catch (error) {
      if (generation === this.#generation) this.clear(`No preview: ${error.message}`);
      if (pages === 1) throw error;
    }
    if (generation !== this.#generation || !this.element.isConnected) return;
    this.shown = JSON.stringify(rule);
    this.element.replaceChildren(make("p", {}, describePreview(total, total.next === null)),
      ...hasOnlyExamples(total) ? [make("p", {class: "soft"}, "For example:")] : [],
      ...total.examples.map(path => make("div", {class: "soft"}, nameElement(path))));
    if (total.next !== null && pages < PREVIEW_PAGES_MAX) this.#count(rule, total, generation, pages + 1);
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
