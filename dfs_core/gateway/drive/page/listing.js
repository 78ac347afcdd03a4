// The folder on screen: load it, follow the address, and keep heading, buttons, rows and preview in step with it.

import { onChange } from "./batch.js";
import { commandsFor, placeCommands } from "./commands.js";
import { closeDialogs, notify, report, showMenu } from "./dialogs.js";
import { button, byId, icon, iconButton, make, setText } from "./elements.js";
import { Grid } from "./grid.js";
import { isPictureOrVideo, isSidecar } from "./kinds.js";
import { chooseLayout } from "./layout.js";
import { filtered, sorted, watchHeadings } from "./order.js";
import { foldersTo, isFolder, linkTo, parentOf, placeOf } from "./paths.js";
import { openPreview } from "./preview.js";
import { restore } from "./restores.js";
import * as server from "./server.js";
import { showRoom } from "./space.js";
import { loadDeleted, loadFound } from "./subfolders.js";
import { visit } from "./visit.js";
import { byText, counted, printable, quoted, sizeText, timeText, titleOf } from "./wording.js";

const TYPING_MS = 250;
const SCROLLING_MS = 300; // Safari limits how often the history may change
const BACK_PATIENCE_MS = 10_000; // only for a browser that does not go back at all; a busy one must not run into it
const [filter, further, tools, placeholder] = ["filter", "further", "tools", "placeholder"].map(byId);
const positions = new Map(); // by link, so that going back returns to the same row
let ownFolders = [];
let loads = 0;
let searching = new AbortController();
let typing;
let scrolling;
let preview;
let goingBack; // the browser goes back a moment later, and would then undo a step that was taken meanwhile

/**
 * The place and what is known about it: `entries` once it is loaded, or else perhaps an `error`.
 * With `isDeep`, the filter searches the subfolders. `searched` is the text for which the drive has chosen the entries.
 */
export let view = {};
export const grid = new Grid({ onOpen: open, onMenu: showRowMenu, onRestore: (entry) => restore([entry], view.origin), onSelect: drawTools });

/** Begin with the folders of a login, or with `undefined` forget everything about the last one. */
export function reset(folders) {
  ownFolders = folders ?? [];
  loads++;
  view = {};
  preview = undefined;
  closeDialogs();
  positions.clear();
  if (folders && history.state?.position) positions.set(...history.state.position); // after a reload
  grid.show([]);
  document.title = "dfs";
  if (!folders) return;
  if (!location.hash.startsWith("#/") && folders.length === 1) history.replaceState(null, "", linkTo(folders[0]));
  followAddress();
}

export async function followAddress() {
  const { folder, deleted, file } = placeOf(location.hash);
  const isElsewhere = folder !== view.folder || deleted !== view.deleted;
  if (!isElsewhere && !file && !preview) return; // the address has only followed a preview that was closed
  preview = undefined;
  closeDialogs();
  if (isElsewhere) {
    if (view.entries) positions.set(linkTo(view.folder, view.deleted), { ...grid.position, filter: filter.value, isDeep: view.isDeep, pages: view.pages });
    const position = positions.get(linkTo(folder, deleted)) ?? { top: 0, filter: "", pages: 1 };
    // The folders among the deleted files may not exist, so the way back leads to the one in which they were opened.
    const origin = deleted && view.deleted && folder.startsWith(view.origin) ? view.origin : folder;
    stopSearch();
    const entered = (view = { folder, deleted, origin, isDeep: position.isDeep, pages: position.pages });
    filter.value = position.filter;
    drawHeading();
    if (!visit) showRoom(folder);
    draw();
    await refresh(position);
    if (view !== entered) return;
    if (document.activeElement !== filter) grid.focus();
  } else {
    grid.focus();
  }
  if (!file || !view.entries || file !== placeOf(location.hash).file) return;
  const entry = view.entries.find(({ path }) => path === file);
  if (entry) return showFile(entry);
  const asFolder = view.entries.some(({ path }) => path === `${file}/`);
  location.replace(linkTo(asFolder ? `${file}/` : folder));
  if (!asFolder) notify(`${quoted(file)} is not in this folder.`, { problem: true });
}

/** Keep the position in the history, where it outlasts a reload. */
function notePosition() {
  if (!view.entries || filter.value || placeOf(location.hash).folder !== view.folder) return;
  const position = [linkTo(view.folder, view.deleted), { ...grid.position, filter: "", pages: view.pages }];
  history.replaceState({ ...history.state, position }, "");
}

/** Load the place again. If that fails, the rows that are on screen stay. */
export async function refresh(position) {
  const [place, load] = [view, ++loads];
  if (place.folder === undefined) return;
  const searched = searchText();
  const { signal } = searching;
  try {
    const loaded = await loadEntries(place, searched, signal);
    if (place !== view || load < place.load) return;
    Object.assign(place, loaded, { load, searched, error: undefined });
    sort();
  } catch (error) {
    if (place !== view || load < place.load || signal.aborted) return;
    if (place.entries && error.isTemporary && searched === place.searched) return;
    Object.assign(place, { error, entries: undefined, mayWrite: false, mayDelete: false });
  }
  draw(position);
}

const searchText = () => (view.deleted || view.isDeep ? filter.value.trim() : "");

function stopSearch() {
  clearTimeout(typing);
  searching.abort();
  searching = new AbortController();
}

async function loadEntries(place, text, signal) {
  if (place.deleted) return loadDeleted(place, text, signal);
  if (!text) return { ...(await loadFolder(place.folder)), more: false };
  const rights = place.entries ? {} : await loadFolder(place.folder);
  return { ...rights, ...(await loadFound(place.folder, text, signal)) };
}

async function loadFolder(folder) {
  const listing = await server.list(folder);
  // At the top, "home/anna" takes the place of "home", which holds nothing else for this login.
  const shortcuts = (entry) => {
    const own = folder ? [] : ownFolders.filter((path) => path.startsWith(entry.path));
    return own.length ? own.map((path) => ({ path, label: path.slice(0, -1).replaceAll("/", " / ") })) : [entry];
  };
  const entries = listing.entries.flatMap(shortcuts);
  for (const entry of entries) entry.link = linkTo(entry.path);
  return { ...listing, entries };
}

function sort() {
  if (view.entries) view.entries = sorted(view.entries, view.deleted);
}

function drawHeading() {
  const { folder, deleted, origin } = view;
  const above = ["", ...foldersTo(folder)].slice(visit ? 1 : 0, deleted ? undefined : -1);
  const title = deleted ? "Deleted files" : titleOf(folder);
  byId("title").textContent = title;
  document.title = `${title} – dfs`;
  byId("trail").replaceChildren(...above.map((path) => make("a", { href: linkTo(path, path.length > origin.length) }, titleOf(path))));
  byId("up").hidden = !above.length;
  byId("trail").scrollLeft = byId("trail").scrollWidth;
  const isShortcut = ownFolders.includes(folder) && !ownFolders.some((own) => own !== folder && folder.startsWith(own));
  const enclosing = isShortcut && !deleted ? "" : parentOf(folder);
  byId("up").href = deleted && folder === origin ? linkTo(folder) : linkTo(enclosing, deleted);
  byId("grid").classList.toggle("deleted", deleted);
}

function draw(position) {
  const isFiltered = Boolean(filter.value.trim()) && !view.searched;
  const shown = isFiltered ? filtered(view.entries ?? [], filter.value) : (view.entries ?? []);
  grid.show(shown, position, chooseLayout(view, draw));
  byId("grid").classList.toggle("empty", !shown.length);
  byId("grid").classList.toggle("captioned", Boolean(view.deleted || view.searched));
  const total = view.entries?.length;
  const cut = view.deleted ? "newest" : "only the first";
  const all = view.more ? `${cut} ${total?.toLocaleString()}` : total && counted(total, view.searched ? "result" : "item");
  setText(byId("count"), !total ? "" : isFiltered ? `${shown.length.toLocaleString()} of ${total.toLocaleString()}` : all);
  byId("reused").hidden = !view.maySee;
  further.hidden = !view.entries || !(view.deleted ? view.more : isFiltered);
  setText(further, view.deleted ? "Show older" : "Search subfolders");
  placeholder.replaceChildren(...(shown.length ? [] : explainEmptiness().filter(Boolean)));
}

function explainEmptiness() {
  const lines = (picture, title, text) => [icon(picture), make("strong", {}, title), text && make("p", {}, text)];
  if (view.error) {
    const again = button({ label: "Try again", run: () => refresh() });
    return [...lines("warning", "This folder cannot be shown", view.error.message), again];
  }
  if (!view.entries) return [make("p", { class: "late" }, "Loading…")];
  if (view.deleted && !view.maySee) {
    return lines("restore", "You cannot see deleted files here", "That needs an access key that may delete. Ask the person who runs dfs.");
  }
  if (view.searched) return lines("search", `No name here or in a subfolder contains “${printable(view.searched)}”`);
  if (view.entries.length) return lines("search", `No name here contains “${printable(filter.value.trim())}”`);
  if (view.deleted) return lines("restore", "No deleted files", "Files that are deleted from this folder appear here for a while.");
  if (!view.folder) return lines("folder", "No folder is shared with you yet", "Ask the person who runs dfs for one.");
  const hint = matchMedia("(pointer: coarse)").matches ? "Add photos and files with Upload." : "Drop files or folders here, or choose Upload.";
  return lines("folder", "This folder is empty", view.mayWrite && hint);
}

function drawTools() {
  // The buttons wait until the rights in a folder are known, or they would move under the finger.
  tools.inert = view.folder !== undefined && !view.entries && !view.error;
  if (tools.inert) return;
  const { selection } = grid;
  const commands = view.folder === undefined ? [] : selection.length ? commandsFor(selection, view) : placeCommands(view, goTo);
  // Unchanged buttons stay, so that they keep the focus and a refresh does not swallow a click.
  const state = JSON.stringify([selection.length, commands.map(({ label }) => label)]);
  tools.commands = commands;
  if (tools.state === state) return;
  tools.state = state;
  const hadFocus = tools.contains(document.activeElement);
  const buttons = commands.map((command, at) => button({
    ...command, style: selection.length ? `plain ${command.style ?? ""}` : command.style, run: (anchor) => tools.commands[at].run(anchor),
  }));
  const clear = iconButton({ label: "Clear the selection", icon: "close", run: () => grid.selectAll(false) });
  const count = make("div", { class: "selected" }, clear, make("strong", {}, `${selection.length.toLocaleString()} selected`));
  tools.classList.toggle("selecting", selection.length > 0);
  tools.replaceChildren(...(selection.length ? [count] : []), ...buttons);
  if (hadFocus) grid.focus();
}

function showRowMenu(entry, anchor) {
  const { selection } = grid;
  if (selection.length > 1 && selection.includes(entry)) return showMenu(`${selection.length.toLocaleString()} selected`, commandsFor(selection, view), anchor);
  const commands = commandsFor([entry], view);
  const select = !selection.includes(entry) && { label: "Select", icon: "select", run: () => grid.toggle(entry) };
  return showMenu(printable(entry.label), [select, ...commands].filter(Boolean), anchor);
}

/** Wait until a closed preview has left the history, which would undo a step that is taken before. */
async function historySettled() {
  await preview?.closed; // a click can arrive before the event
  await goingBack;
}

export async function goTo(link) {
  await historySettled();
  location.hash = link;
}

function goUp(event) {
  const link = event.target.closest("a");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  goTo(link.hash);
}

async function open(entry) {
  if (isFolder(entry.path)) return goTo(entry.link);
  await historySettled();
  // With its own place in the history, the preview closes on a phone's Back.
  history.pushState({ fromListing: true }, "", entry.link);
  showFile(entry);
}

/** Return the files among which a preview steps, if it begins with the file `path`. */
const stepsFrom = (path) => grid.entries.filter((entry) => !isFolder(entry.path) && !(isPictureOrVideo(path) && isSidecar(entry.path)));

function showFile(entry, firstPath = entry.path) {
  const shown = stepsFrom(firstPath);
  const files = shown.includes(entry) ? shown : [entry];
  const place = view;
  const dialog = (preview = openPreview(files, files.indexOf(entry), {
    detail: (file) => [
      printable(parentOf(file.label)),
      sizeText(file.size),
      `${place.deleted ? "Deleted: " : ""}${timeText(file.time)}${byText(file)}`,
    ].filter(Boolean).join(" · "),
    commands: (file) => commandsFor([file], place),
    onShow: (file) => {
      history.replaceState(history.state, "", file.link);
      grid.reveal(file);
    },
  }));
  dialog.firstPath = firstPath;
  dialog.closed.then(() => {
    if (preview !== dialog) return;
    preview = undefined;
    grid.focus();
    if (!history.state?.fromListing) return history.replaceState(null, "", linkTo(place.folder, place.deleted));
    goingBack = new Promise((resolve) => {
      addEventListener("popstate", () => setTimeout(resolve), { once: true });
      setTimeout(resolve, BACK_PATIENCE_MS);
    });
    history.back();
  });
}

/** Show the result of a change. A preview stays with its file, or goes on to the next one if that is gone. */
async function afterChange(path) {
  await refresh();
  if (path) {
    if (!grid.entries.some((entry) => entry.path === path) && filter.value) await clearFilter();
    grid.reveal({ path });
  }
  const last = preview;
  if (!last) return document.querySelector("dialog[open]") || document.activeElement === filter || grid.focus();
  if (document.querySelectorAll("dialog[open]").length > 1) return; // a new preview would cover the other dialog
  const steps = new Set(stepsFrom(last.firstPath));
  const next = grid.entries.slice(grid.entries.indexOf(grid.current)).find((entry) => steps.has(entry)) ?? [...steps].at(-1);
  if (!next) return last.close();
  preview = undefined;
  last.close();
  showFile(next, last.firstPath);
}

/** Show all rows again, and stay with the one that the user has found. */
export async function clearFilter() {
  const { current } = grid;
  filter.value = "";
  view.isDeep = false;
  stopSearch();
  if (view.searched || !view.entries) await refresh();
  else draw();
  grid.reveal(current);
}

byId("up").onclick = byId("trail").onclick = goUp;
filter.oninput = () => {
  view.isDeep &&= Boolean(filter.value.trim());
  view.pages = 1;
  stopSearch();
  if (searchText() === view.searched) draw({ top: 0 });
  else typing = setTimeout(() => refresh({ top: 0 }), TYPING_MS);
};
further.onclick = async () => {
  if (view.deleted) view.pages++;
  else view.isDeep = true;
  setText(byId("count"), "Searching…");
  await refresh(view.deleted ? undefined : { top: 0 });
  if (document.activeElement !== filter) grid.focus();
};
onChange((path) => afterChange(path).catch(report));
watchHeadings(() => view.deleted, () => {
  sort();
  draw({ top: 0 });
});
byId("scroller").addEventListener("scroll", () => {
  clearTimeout(scrolling);
  scrolling = setTimeout(notePosition, SCROLLING_MS);
});
// Back from the preview of a deleted file changes the history, but not the address.
addEventListener("popstate", () => view.deleted && preview && followAddress());
