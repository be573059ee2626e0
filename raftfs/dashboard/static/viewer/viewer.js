// Shows files over the whole window, one after the other. The address of the page is then that of the file, and Back closes it.
//
// Stepping to another file replaces the history entry instead of adding one, so that Back always returns to the list.

import {actionsFor} from "../files/actions.js";
import {choose} from "../common/choice_dialog.js";
import {contentsOf, prepare} from "./contents.js";
import {replaceAddress} from "../common/dialogs.js";
import {icon, make, nameOf, readable} from "../common/dom.js";
import {download} from "../files/download.js";
import {Editor} from "./editor.js";
import {onEvent} from "../api/events.js";
import {bytes, count} from "../common/format.js";
import {kindOf} from "../files/file_kinds.js";
import {look} from "../files/listing.js";
import {nameIn, parent} from "../api/paths.js";
import {may} from "../api/permissions.js";
import {startSwiping} from "./swipe.js";
import {EDIT_BYTES_MAX} from "./text_file.js";
import {thumbnailCanvas} from "../files/thumbnails.js";
import {pathAddress} from "../common/views.js";
import {startZoom} from "./zoom.js";

const TEXT_BYTES = 512 * 1024;
const WAIT_MS = 250; // the file before stays so long, if the next one is slow

let entry = null;
let place = -1; // in the list of files; -1: it is not there yet
let editor = null;
let turn = 0; // of several files in quick succession, the last one counts
let list; // as startViewer takes it

const button = (symbol, label, onclick, more = {}) =>
  make("button", {class: "quiet", "aria-label": label, title: label, onclick, ...more}, icon(symbol));
const title = make("h2", {id: "viewer-title"}), position = make("span", {class: "soft position"});
const edit = make("button", {onclick: () => startEditing()}, icon("rename"), "Edit");
const save = make("button", {class: "main", onclick: () => saveText()}, "Save");
const done = make("button", {onclick: () => stopEditing()}, "Done");
const actions = make("div", {class: "viewer-actions"});
const previous = button("previous", "Previous file", () => step(-1), {class: "quiet step previous"});
const next = button("next", "Next file", () => step(1), {class: "quiet step next"});
const stage = make("div", {class: "stage", tabindex: 0, role: "region", "aria-label": "Contents"});
const viewer = make("section", {id: "viewer", role: "dialog", "aria-modal": "true", "aria-labelledby": "viewer-title", hidden: true},
  make("header", {}, button("close", "Close", () => close()), title, position, make("span", {class: "space"}), edit, save, done, actions),
  make("div", {class: "viewer-body"}, previous, stage, next));

function drawHead() {
  const files = list.files();
  place = files.findIndex(each => each.path === entry.path);
  title.replaceChildren(nameOf(entry.name));
  position.textContent = place >= 0 && files.length > 1 ? `${count(place + 1)} of ${count(files.length)}` : "";
  for (const [step, isEnd] of [[previous, place <= 0], [next, place < 0 || place === files.length - 1]]) {
    if (isEnd && document.activeElement === step) stage.focus(); // or the keyboard would be nowhere
    step.disabled = isEnd;
  }
  drawActions();
  drawButtons();
}

function drawActions() {
  const shown = editor ? [] : actionsFor([entry]), labels = shown.map(({label}) => label).join();
  if (labels === actions.dataset.labels) return; // one of the buttons may have the focus
  actions.dataset.labels = labels;
  actions.replaceChildren(...shown.map(({icon: symbol, label, run}) => button(symbol, label, () => run([entry]), {"data-action": label})),
    editor ? "" : button("details", "Details", showDetails, {"data-action": "Details"}));
}

function drawButtons() {
  edit.hidden = editor !== null || viewer.dataset.kind !== "text" || entry.size > EDIT_BYTES_MAX || !may("writer", entry.path);
  save.hidden = done.hidden = !editor;
  save.disabled = !editor?.isChanged;
}

/** Put something on the stage. `kind`: as of contentsOf, or "none". */
function put(kind, ...elements) {
  viewer.dataset.kind = kind;
  stage.classList.remove("zoomed");
  stage.replaceChildren(...elements);
  stage.scrollTo(0, 0);
  drawButtons();
}

/** Make what stands in the place of contents that cannot be shown. */
const nothing = text => make("div", {class: "nothing"},
  icon(kindOf(entry)), make("p", {}, text), make("p", {class: "soft"}, bytes(entry.size)),
  make("button", {class: "main", onclick: () => download([entry])}, icon("download"), "Download"));

/** Put a picture on the stage when it is loaded; until then, and if the browser does not know its format, its thumbnail. */
async function putPicture(image, mine) {
  const small = await thumbnailCanvas(entry, false);
  if (mine !== turn) return;
  if (small) put("image", small);
  const isKnown = await image.decode().then(() => true, () => false);
  if (mine !== turn) return;
  image.className = "picture";
  image.draggable = false;
  if (isKnown) { put("image", image); return; }
  const made = await thumbnailCanvas(entry, true);
  if (mine === turn) put("none", ...made ? [made] : [], nothing("This browser cannot display this file."));
}

async function fill() {
  const mine = ++turn, waiting = setTimeout(() => { if (mine === turn) put("none"); }, WAIT_MS);
  try {
    const found = await contentsOf(entry, TEXT_BYTES);
    clearTimeout(waiting);
    if (mine !== turn) return;
    if (found?.kind === "image") await putPicture(found.element, mine);
    else if (found) put(found.kind, found.element);
    else put("none", nothing("No preview is available for this file type."));
    const following = list.files()[place + 1];
    if (mine === turn && following && kindOf(following) === "picture") await prepare(following);
  } catch (error) {
    clearTimeout(waiting);
    if (mine === turn) put("none", make("p", {class: "problem", role: "alert"}, readable(error.message)));
  }
}

function show(shown) {
  entry = shown;
  editor = null;
  drawHead();
  return fill();
}

/** Show a file. `isOver`: the address is still that of the list, to which Back leads then. */
export function view(shown, isOver) {
  const address = pathAddress(shown.path), isOpen = entry !== null;
  if (isOver && !isOpen) history.pushState({over: true}, "");
  replaceAddress(address);
  viewer.hidden = false;
  for (const each of document.querySelectorAll("body > .top, main, #uploads")) each.inert = true;
  const shows = show(shown);
  if (!isOpen) stage.focus();
  return shows;
}

function hide() {
  const shown = entry;
  turn += 1;
  entry = editor = null;
  viewer.hidden = true;
  stage.replaceChildren();
  for (const each of document.querySelectorAll("body > .top, main, #uploads")) each.inert = false;
  list.closed(shown);
}

/** Return true if no text would be lost. Asks the user if there is any. */
async function mayLeave() {
  await editor?.saving;
  if (!editor?.isChanged) return true;
  const answer = await choose("Save changes?", `${entry.name} has unsaved changes.`,
    [["save", "Save"], ["drop", "Discard changes"], ["", "Continue editing"]]);
  if (answer === "save" ? !await editor.save() : !answer) return false;
  editor = null;
  return true;
}

/** Return false if the user goes on writing. */
async function close() {
  if (!await mayLeave() || !entry) return false;
  hide(); // at once, so that a second Escape does not go back once more
  if (history.state?.over) {
    history.back();
    await new Promise(resolve => addEventListener("hashchange", resolve, {once: true}));
  } else replaceAddress(pathAddress(list.directory()));
  return true;
}

async function showDetails() {
  const shown = entry;
  if (await close()) list.details(shown);
}

async function step(by) {
  const to = list.files()[place + by];
  if (place < 0 || !to || !await mayLeave()) return;
  replaceAddress(pathAddress(to.path));
  show(to);
}

/** Edit the text of the file that is shown. */
export async function startEditing() {
  const mine = ++turn;
  try {
    const opened = await Editor.open(entry.path, drawButtons);
    if (mine !== turn) return;
    editor = opened;
    put("text", editor.element);
    drawHead();
    editor.element.focus();
    editor.element.setSelectionRange(0, 0);
  } catch (error) {
    if (mine === turn) put("none", nothing(`Cannot edit this file: ${error.message}`));
  }
}

async function saveText() {
  const saved = await editor?.save();
  if (saved && saved.path !== entry.path) {
    replaceAddress(pathAddress(saved.path));
    await show(saved);
  } else if (saved) entry = saved;
  if (entry) drawButtons();
}

async function stopEditing() {
  if (!await mayLeave()) return;
  await show(entry);
  stage.focus();
}

/** Follow the list after a change: the file may be another one by now, or gone. */
export function followList() {
  if (!entry) return;
  const files = list.files(), now = files.find(each => each.path === entry.path);
  if (editor?.isChanged || (editor && now?.revision === editor.revision)) return; // saving finds out
  if (now && now.revision !== entry.revision) { editor ? (entry = now, startEditing()) : show(now); return; }
  if (now || place < 0) drawHead(); else leaveIfGone();
}

/** Show the next file, or else the list, if this one is not there any more. A list that is read anew may lack it for a while. */
async function leaveIfGone() {
  const mine = turn, isGone = await look(entry.path).then(() => false, ({status}) => status === 404);
  if (!isGone || mine !== turn) return;
  const files = list.files(), following = files[Math.min(place, files.length - 1)];
  if (!following) { close(); return; }
  replaceAddress(pathAddress(following.path));
  show(following);
}

function followName({changes = []}) {
  const {path} = changes.find(({change, from}) => entry && change === "renamed" && from === entry.path) ?? {};
  if (path) editor?.follow(path);
  if (!path || parent(path) !== parent(entry.path)) return;
  entry = {...entry, path, name: nameIn(path)};
  title.replaceChildren(nameOf(entry.name));
  replaceAddress(pathAddress(path));
}

function act(event) {
  const {key, target} = event, withControl = event.ctrlKey || event.metaKey;
  const types = target.matches("textarea, audio, video"), action = actionsFor([entry]).find(each => each.key === key);
  if (withControl && key === "z" && !types) return; // undoes the last step on the page
  event.stopPropagation();
  if (withControl && key === "s" && editor) saveText();
  else if (withControl || event.altKey) return;
  else if (key === "Escape") close();
  else if (types || editor) return;
  else if ((key === "ArrowLeft" || key === "ArrowRight") && !stage.classList.contains("zoomed")) step(key === "ArrowLeft" ? -1 : 1);
  else if (action) action.run([entry]);
  else return;
  event.preventDefault();
}

/** The address leads elsewhere. If there is text that is not saved, the file stays until the user has decided. */
function leave(event) {
  if (!entry || location.hash === new URL(pathAddress(entry.path), location.href).hash) return;
  if (!editor?.isChanged) { hide(); return; }
  const wanted = location.hash;
  event.stopImmediatePropagation();
  history.pushState({over: true}, "");
  replaceAddress(pathAddress(entry.path));
  mayLeave().then(leaves => {
    if (!leaves) return;
    hide();
    location.hash = wanted;
  });
}

/** `given`: {files(), directory(), closed(entry), details(entry)}. They return the files of the list in their order and the path of the open
 *  directory, and are called when the viewer was closed, and to show the details of a file. Call this before startViews. */
export function startViewer(given) {
  list = given;
  document.querySelector("main").after(viewer);
  viewer.addEventListener("keydown", act);
  stage.addEventListener("click", ({target}) => { if (target === stage && ["image", "video"].includes(viewer.dataset.kind)) close(); });
  startZoom(stage);
  startSwiping(stage, by => { if (!editor) step(by); });
  onEvent(followName);
  addEventListener("hashchange", leave);
  addEventListener("beforeunload", event => { if (editor?.isChanged) event.preventDefault(); });
}
