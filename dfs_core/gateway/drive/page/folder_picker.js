// The dialogs that ask for a folder: for a new one, and for the one to which entries are moved.

import { askName, buttonRow, moveWithArrows, openDialog } from "./dialogs.js";
import { button, iconButton, make } from "./elements.js";
import { linkWarning } from "./links.js";
import { sortedByName } from "./order.js";
import { performOne } from "./outcome.js";
import { isFolder, parentOf } from "./paths.js";
import * as server from "./server.js";
import { described, printable } from "./wording.js";

const creating = {
  verb: "created",
  send: async ([{ path }]) => void (await server.createFolder(path, true)),
  look: async ([{ path }]) => (await server.look([path])).map((found) => ({ isDone: Boolean(found) })),
};

/** Create a folder in `parent` with a name that the user types. Return its path, or undefined. */
export async function askNewFolder(parent) {
  const submit = (typed, show) => performOne(creating, { path: `${parent}${typed}/` }, show);
  const name = await askName({ title: "New folder", label: "Create", submit });
  return name && `${parent}${name}/`;
}

/** Return the chosen folder, or undefined. */
export function pickFolder(entries, start) {
  const moved = new Set(entries.map((entry) => entry.path));
  const list = make("ul", { class: "choices" });
  const place = make("strong", { role: "status" });
  const up = iconButton({ label: "Back to the enclosing folder", icon: "left", run: () => enter(parentOf(folder)) });
  const create = iconButton({ label: "New folder", icon: "new-folder", run: createFolder });
  const confirm = button({ label: "Move here", style: "primary", run: () => dialog.finish(folder) });
  const cancel = button({ label: "Cancel", run: () => dialog.close() });
  const dialog = openDialog("picker", `Move ${described(entries)}`,
    make("div", { class: "place" }, up, place, create), list, linkWarning(entries), buttonRow(cancel, confirm));
  let folder;

  async function createFolder() {
    const created = await askNewFolder(folder);
    if (created && dialog.open) enter(created);
  }

  async function enter(path) {
    folder = path;
    place.textContent = printable(path.slice(0, -1).replaceAll("/", " / ")) || "All files";
    up.disabled = !path;
    confirm.disabled = create.disabled = true;
    list.replaceChildren();
    try {
      const listing = await server.list(path);
      if (folder !== path) return;
      const folders = sortedByName(listing.entries.filter((entry) => isFolder(entry.path) && !moved.has(entry.path)));
      for (const entry of folders) {
        list.append(make("li", {}, button({ label: printable(entry.label), icon: "folder", style: "plain", run: () => enter(entry.path) })));
      }
      if (!folders.length) list.append(make("li", { class: "quiet" }, "There are no folders in here."));
      create.disabled = !listing.mayWrite;
      confirm.disabled = !listing.mayWrite || entries.every((entry) => parentOf(entry.path) === path);
    } catch (error) {
      if (folder === path) list.replaceChildren(make("li", { class: "problem", role: "alert" }, error.message));
    }
    (list.querySelector("button") ?? [confirm, up, cancel].find((one) => !one.disabled)).focus();
  }

  moveWithArrows(dialog);
  enter(start);
  return dialog.closed;
}
