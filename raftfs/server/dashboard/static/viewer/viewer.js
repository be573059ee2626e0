// The full-window file viewer. While it is open, the URL names the file, and Back closes the viewer. Stepping to
// another file replaces the history entry instead of adding one, so that Back always returns to the list. It is not a
// native dialog, so that notifications can appear above it.

import {actionsFor} from "../files/actions.js";
import {askChoice} from "../common/choice_dialog.js";
import {renderContents, preloadImage} from "./contents.js";
import {showContextMenu} from "../files/context_menu.js";
import {replaceUrl} from "../common/dialogs.js";
import {icon, make, escapeInvisible} from "../common/dom.js";
import {oneLineName} from "../common/one_line_name.js";
import {download} from "../files/download.js";
import {Editor} from "./editor.js";
import {EncodingPicker} from "./encoding_picker.js";
import {onEvent} from "../api/events.js";
import {formatBytes, formatCount} from "../common/format.js";
import {fileIcon, fileKind} from "../files/file_kinds.js";
import {statEntry} from "../files/listing.js";
import {baseName, parent} from "../api/paths.js";
import {hasRole} from "../api/permissions.js";
import {onSwipe} from "./swipe.js";
import {EDIT_BYTES_MAX} from "./text_file.js";
import {thumbnailCanvas} from "../files/thumbnails.js";
import {pathUrl} from "../common/views.js";
import {startZoom} from "./zoom.js";

const TEXT_BYTES_MAX = 512 * 1024;
const BLANK_DELAY_MS = 250; // how long the previous file stays visible while the next one loads

let entry = null;
let index = -1; // in the list of files, or -1 if the file is not listed yet
let editor = null;
let generation = 0; // only the latest of several files opened in quick succession is shown
let fileList; // the argument of startViewer

const iconButton = (symbol, label, onclick, more = {}) =>
  make("button", {class: "quiet", "aria-label": label, title: label, onclick, ...more}, icon(symbol));
const actionButton = (symbol, label, onclick) =>
  make("button", {class: "quiet", "aria-label": label, "data-action": label, onclick}, icon(symbol), label);
const title = make("h2", {id: "viewer-title"}), position = make("span", {class: "soft position"});
const editButton = make("button", {onclick: () => startEditing()}, icon("edit"), "Edit");
const saveButton = make("button", {class: "main", onclick: () => saveText()}, "Save");
const doneButton = make("button", {onclick: () => stopEditing()}, "Done");
const actions = make("div", {class: "viewer-actions"});
const previousButton = iconButton("previous", "Previous file", () => stepBy(-1), {class: "quiet step previous", "data-repeats": true});
const nextButton = iconButton("next", "Next file", () => stepBy(1), {class: "quiet step next", "data-repeats": true});
const stage = make("div", {class: "stage", tabindex: 0, role: "region", "aria-label": "Contents"});
const encodingPicker = new EncodingPicker(() => editor ? startEditing() : loadContents());
const footer = make("footer", {hidden: true}, encodingPicker.element);
const viewer = make("section", {id: "viewer", role: "dialog", "aria-modal": "true", "aria-labelledby": "viewer-title", hidden: true},
  make("header", {}, iconButton("close", "Close", () => close()), title, position, make("span", {class: "space"}),
    editButton, saveButton, doneButton, actions),
  make("div", {class: "viewer-body"}, previousButton, stage, nextButton), footer);

function drawHeader() {
  const files = fileList.files();
  index = files.findIndex(each => each.path === entry.path);
  title.replaceChildren(oneLineName(entry.name));
  position.textContent = index >= 0 && files.length > 1 ? `${formatCount(index + 1)} of ${formatCount(files.length)}` : "";
  for (const [step, isEnd] of [[previousButton, index <= 0], [nextButton, index < 0 || index === files.length - 1]]) {
    if (isEnd && document.activeElement === step) stage.focus(); // a disabled button would lose the focus
    step.disabled = isEnd;
  }
  drawActions();
  drawButtons();
}

function drawActions() {
  const shown = editor ? [] : actionsFor([entry]), labels = shown.map(({label}) => label).join();
  if (labels === actions.dataset.labels) return; // one of the buttons may have the focus
  actions.dataset.labels = labels;
  const showMenu = ({currentTarget: opener}) => showContextMenu(shown, [entry], {opener, closed: () => opener.focus()});
  actions.replaceChildren(...shown.map(({icon: symbol, label, run}) => actionButton(symbol, label, () => run([entry]))),
    ...editor ? [] : [actionButton("details", "Details", showDetails), actionButton("more", "More", showMenu)]);
}

function drawButtons() {
  editButton.hidden = editor !== null || viewer.dataset.kind !== "text" || entry.size > EDIT_BYTES_MAX || !hasRole("put", entry.path);
  saveButton.hidden = doneButton.hidden = !editor;
  saveButton.disabled = !editor?.isChanged;
  encodingPicker.disabled = Boolean(editor?.isChanged); // another encoding would reload the file
}

/** Replace the displayed contents. `kind` is one that renderContents returns, or "none". */
function setStage(kind, ...elements) {
  viewer.dataset.kind = kind;
  stage.classList.remove("zoomed");
  stage.replaceChildren(...elements);
  stage.scrollTo(0, 0);
  drawButtons();
}

/** Create the placeholder for contents that cannot be displayed. */
const placeholder = text => make("div", {class: "nothing"},
  fileIcon(entry), make("p", {}, text), make("p", {class: "soft"}, formatBytes(entry.size)),
  make("button", {class: "main", onclick: () => download([entry])}, icon("download"), "Download"));

/** Show an image once it has loaded. Until then, or if the browser cannot decode it, show its thumbnail. */
async function showImage(image, current) {
  const preview = await thumbnailCanvas(entry, false);
  if (current !== generation) return;
  if (preview) setStage("image", preview);
  const isDecoded = await image.decode().then(() => true, () => false);
  if (current !== generation) return;
  image.className = "picture";
  image.draggable = false;
  if (isDecoded) { setStage("image", image); return; }
  const thumbnail = await thumbnailCanvas(entry, true);
  if (current === generation) setStage("none", ...thumbnail ? [thumbnail] : [], placeholder("This browser cannot display this file."));
}

async function loadContents() {
  const current = ++generation, waiting = setTimeout(() => { if (current === generation) setStage("none"); }, BLANK_DELAY_MS);
  try {
    const found = await renderContents(entry, TEXT_BYTES_MAX, encodingPicker.chosen);
    clearTimeout(waiting);
    if (current !== generation) return;
    footer.hidden = Boolean(found) && found.kind !== "text"; // UTF-16 without a byte order mark looks like binary data
    encodingPicker.showDetected(found?.decoded);
    if (found?.kind === "image") await showImage(found.element, current);
    else if (found) setStage(found.kind, found.element);
    else setStage("none", placeholder("No preview is available for this file type."));
    const following = fileList.files()[index + 1];
    if (current === generation && following && fileKind(following) === "picture") await preloadImage(following);
  } catch (error) {
    clearTimeout(waiting);
    if (current === generation) setStage("none", make("p", {class: "problem", role: "alert"}, escapeInvisible(error.message)));
  }
}

function show(shown) {
  if (shown.path !== entry?.path) encodingPicker.chosen = "";
  entry = shown;
  editor = null;
  drawHeader();
  return loadContents();
}

/** Show a file. If `isOverList`, the URL is still that of the list, and a history entry is added for Back. */
export function openViewer(shown, isOverList) {
  const address = pathUrl(shown.path), isOpen = entry !== null;
  if (isOverList && !isOpen) history.pushState({over: true}, "");
  replaceUrl(address);
  viewer.hidden = false;
  for (const each of document.querySelectorAll("body > .top, main, #uploads")) each.inert = true;
  const shows = show(shown);
  if (!isOpen) stage.focus();
  return shows;
}

function hide() {
  const shown = entry;
  generation += 1;
  entry = editor = null;
  viewer.hidden = true;
  stage.replaceChildren();
  for (const each of document.querySelectorAll("body > .top, main, #uploads")) each.inert = false;
  fileList.closed(shown);
}

function showEditorEncoding() {
  if (encodingPicker.chosen !== editor.format.encoding) encodingPicker.chosen = "";
  encodingPicker.showDetected(editor.format);
}

/** Return true if it is safe to leave the editor. Ask the user if there are unsaved changes. */
async function confirmLeave() {
  await editor?.saving;
  if (!editor?.isChanged) return true;
  const choice = await askChoice("Save changes?", `${entry.name} has unsaved changes.`,
    [["save", "Save"], ["drop", "Discard changes"], ["", "Continue editing"]]);
  if (choice === "save" ? !await editor.save() : !choice) return false;
  editor = null;
  return true;
}

/** Return false if the user chooses to continue editing. */
async function close() {
  if (!await confirmLeave() || !entry) return false;
  hide(); // immediately, so that a second Escape does not go back again
  if (history.state?.over) {
    history.back();
    await new Promise(resolve => addEventListener("hashchange", resolve, {once: true}));
  } else replaceUrl(pathUrl(fileList.directory()));
  return true;
}

async function showDetails() {
  const shown = entry;
  if (await close()) fileList.details(shown);
}

async function stepBy(by) {
  const to = fileList.files()[index + by];
  if (index < 0 || !to || !await confirmLeave()) return;
  replaceUrl(pathUrl(to.path));
  show(to);
}

/** Open the editor, or load the file again if it is open. */
export async function startEditing() {
  const current = ++generation;
  const opened = await Editor.open(entry.path, encodingPicker.chosen, drawButtons).catch(error => error);
  if (current !== generation) return;
  if (editor?.isChanged) { showEditorEncoding(); return; } // the user has typed meanwhile; saving detects any conflict
  if (!opened) { await show(entry); return; }
  editor = opened instanceof Editor ? opened : null;
  if (editor) setStage("text", editor.element); else setStage("none", placeholder(`Cannot edit this file: ${opened.message}`));
  drawHeader();
  if (!editor) return;
  footer.hidden = false;
  showEditorEncoding();
  editor.element.focus();
  editor.element.setSelectionRange(0, 0);
}

async function saveText() {
  const saved = await editor?.save();
  if (saved && saved.path !== entry.path) {
    replaceUrl(pathUrl(saved.path));
    await show(saved);
  } else if (saved) entry = saved;
  if (entry) drawButtons();
}

async function stopEditing() {
  if (!await confirmLeave()) return;
  await show(entry);
  stage.focus();
}

/** Update the viewer after the list has changed, because the file may have been replaced or deleted. */
export function updateViewer() {
  if (!entry) return;
  const files = fileList.files(), now = files.find(each => each.path === entry.path);
  if (editor?.isChanged || (editor && now?.revision <= editor.revision)) return; // saving detects any conflict
  if (now && now.revision !== entry.revision) { editor ? (entry = now, startEditing()) : show(now); return; }
  if (now || index < 0) drawHeader(); else leaveIfGone();
}

/** If the file was deleted, show the next one or close. A list that is reloading may omit a file temporarily. */
async function leaveIfGone() {
  const current = generation, isGone = await statEntry(entry.path).then(() => false, ({status}) => status === 404);
  if (!isGone || current !== generation) return;
  const files = fileList.files(), following = files[Math.min(index, files.length - 1)];
  if (!following) { close(); return; }
  replaceUrl(pathUrl(following.path));
  show(following);
}

function followRename({changes = []}) {
  const {path} = changes.find(({change, from}) => entry && change === "renamed" && from === entry.path) ?? {};
  if (path) editor?.follow(path);
  if (!path || parent(path) !== parent(entry.path)) return;
  entry = {...entry, path, name: baseName(path)};
  title.replaceChildren(oneLineName(entry.name));
  replaceUrl(pathUrl(path));
}

function onKeyDown(event) {
  const {key, target} = event, withControl = event.ctrlKey || event.metaKey;
  const isTyping = target.matches("textarea, select, audio, video"), action = actionsFor([entry]).find(each => each.key === key);
  if (withControl && key === "z" && !isTyping) return; // the page's undo shortcut handles it
  event.stopPropagation();
  if (withControl && key === "s" && editor) saveText();
  else if (withControl || event.altKey) return;
  else if (key === "Escape") close();
  else if (isTyping || editor) return;
  else if ((key === "ArrowLeft" || key === "ArrowRight") && !stage.classList.contains("zoomed")) stepBy(key === "ArrowLeft" ? -1 : 1);
  else if (action) action.run([entry]);
  else return;
  event.preventDefault();
}

/** Close the viewer when the URL changes. If there are unsaved changes, it stays open until the user has decided. */
function onHashChange(event) {
  if (!entry || location.hash === new URL(pathUrl(entry.path), location.href).hash) return;
  if (!editor?.isChanged) { hide(); return; }
  const targetHash = location.hash;
  event.stopImmediatePropagation();
  history.pushState({over: true}, "");
  replaceUrl(pathUrl(entry.path));
  confirmLeave().then(leaves => {
    if (!leaves) return;
    hide();
    location.hash = targetHash;
  });
}

/** `callbacks` is {files(), directory(), closed(entry), details(entry)}. They return the listed files in order and the
 *  open directory's path, report that the viewer has closed, and show a file's details. Call this before startViews. */
export function startViewer(callbacks) {
  fileList = callbacks;
  document.querySelector("main").after(viewer);
  viewer.addEventListener("keydown", onKeyDown);
  stage.addEventListener("click", ({target}) => { if (target === stage && ["image", "video"].includes(viewer.dataset.kind)) close(); });
  startZoom(stage);
  onSwipe(stage, by => { if (!editor) stepBy(by); });
  onEvent(followRename);
  addEventListener("hashchange", onHashChange);
  addEventListener("beforeunload", event => { if (editor?.isChanged) event.preventDefault(); });
}
