// The keys of the listing, and the dialog that explains them. The keys that move between rows belong to the grid.

import { commandsFor, placeCommands } from "./commands.js";
import { buttonRow, openDialog } from "./dialogs.js";
import { button, byId, make } from "./elements.js";
import * as listing from "./listing.js";
import { clearFilter, goTo, grid } from "./listing.js";
import { visit } from "./visit.js";

const KEYS = [
  [["↑", "↓"], "Go to another row"],
  [["Enter"], "Open"],
  [["Backspace"], "Go to the enclosing folder"],
  [["←", "→"], "Previous and next tile, or file in a preview"],
  [["G"], "Switch between tiles and the list"],
  [["/"], "Filter"],
  [["Space"], "Select; Shift and the arrows select more"],
  [["Ctrl A"], "Select all"],
  [["Esc"], "Close, or clear the selection or the filter"],
  [["D"], "Download"],
];
const MEMBER_KEYS = [
  [["U"], "Upload"],
  [["N"], "New folder"],
  [["S"], "Share"],
  [["F2"], "Rename"],
  [["M"], "Move"],
  [["V"], "Versions"],
  [["Delete"], "Delete"],
  [["T"], "Deleted files"],
  [["R"], "Restore a deleted file"],
  [["Ctrl Z"], "Undo, while the notice offers it"],
];

export function showKeys() {
  const rows = [...KEYS, ...(visit ? [] : MEMBER_KEYS)].flatMap(([keys, effect]) => [make("dt", {}, ...keys.map((key) => make("kbd", {}, key))), make("dd", {}, effect)]);
  const dialog = openDialog("keys", "Keyboard", make("dl", { tabindex: 0 }, ...rows), buttonRow(button({ label: "Close", run: () => dialog.close() })));
}

function actionInFilter({ key }) {
  if (key === "ArrowDown" || key === "Enter") return () => grid.focus();
  return key === "Escape" && (() => {
    if (byId("filter").value) clearFilter();
    grid.focus();
  });
}

function actionInListing(event) {
  const key = event.key.length === 1 ? event.key.toLowerCase() : event.key;
  const { selection, current } = grid;
  const targets = selection.length ? selection : grid.hasFocus ? [current] : [];
  const commands = [...(targets.length ? commandsFor(targets, listing.view) : []), ...placeCommands(listing.view, goTo)];
  const runOf = (name) => !event.repeat && commands.find((command) => command.key === name)?.run;
  if (event.ctrlKey || event.metaKey) {
    const undo = [...byId("notice").querySelectorAll("button")].find((one) => one.textContent === "Undo");
    return { a: () => grid.selectAll(true), z: undo && (() => undo.click()), Backspace: runOf("Delete") }[key];
  }
  return {
    "/": () => byId("filter").select(),
    "?": showKeys,
    g: () => byId("layout").hidden || byId("layout").click(),
    ArrowDown: () => grid.focus(),
    Backspace: () => byId("up").hidden || byId("up").click(),
    Escape: () => (selection.length ? grid.selectAll(false) : byId("filter").value && clearFilter()),
  }[key] ?? runOf(key);
}

// The row with the focus gets a ring only once a key has been pressed; on a phone, it would look selected.
addEventListener("keydown", ({ key, target }) => {
  if (!target.matches("input") || ["Tab", "ArrowDown"].includes(key)) document.body.classList.add("keyboard");
}, { capture: true });

addEventListener("keydown", (event) => {
  if (byId("files").hidden || event.defaultPrevented || event.altKey || event.isComposing) return;
  if (document.querySelector("dialog[open]")) return;
  const action = event.target === byId("filter") ? actionInFilter(event) : actionInListing(event);
  if (!action) return;
  event.preventDefault();
  if (event.key === "/") byId("filter").focus();
  action();
});
