// Which commands a place and a selection offer. Buttons, menus and keys all use these lists, so they always agree.
// A command is {label, icon, run}, perhaps with a `key` and a `style`. A `view` is {folder, deleted, origin, mayWrite, mayDelete}.

import * as changes from "./changes.js";
import { showMenu } from "./dialogs.js";
import { download } from "./downloads.js";
import { byId } from "./elements.js";
import { showShare } from "./links.js";
import { isOneFile, linkTo } from "./paths.js";
import { restore } from "./restores.js";
import { showVersions } from "./versions.js";
import { visit } from "./visit.js";

export function commandsFor(entries, view) {
  const single = entries.length === 1 && entries[0];
  const { mayWrite, mayDelete } = entries[0]?.rights ?? view; // the results of a search lie in other folders
  const mayChange = !view.deleted && mayDelete;
  return [
    view.deleted && { label: "Restore", icon: "restore", key: "r", run: () => restore(entries, view.origin) },
    (!view.deleted || isOneFile(entries)) && { label: "Download", icon: "download", key: "d", run: () => download(entries, view.folder) },
    single && !view.deleted && !visit && { label: "Share", icon: "link", key: "s", run: () => showShare(single) },
    single && mayChange && mayWrite && { label: "Rename", icon: "rename", key: "F2", run: () => changes.rename(single) },
    mayChange && { label: "Move", icon: "move", key: "m", run: () => changes.move(entries) },
    isOneFile(entries) && (view.deleted || mayDelete) && {
      label: "Versions", icon: "versions", key: "v", run: () => showVersions(single, view.deleted || mayWrite),
    },
    mayChange && { label: "Delete", icon: "trash", key: "Delete", style: "danger", run: () => changes.remove(entries) },
  ].filter(Boolean);
}

const chooseFiles = { label: "Files", icon: "file", run: () => byId("choose-files").click() };
const chooseFolder = { label: "A folder", icon: "folder", run: () => byId("choose-folder").click() };

/** On a phone, where whole folders are rare, Upload leads straight to the photos and files. */
const upload = (anchor) =>
  (matchMedia("(pointer: coarse)").matches ? chooseFiles.run() : showMenu("Upload", [chooseFiles, chooseFolder], anchor ?? byId("tools")));

export function placeCommands(view, goTo) {
  const go = (deleted) => () => goTo(linkTo(view.origin, deleted));
  if (view.deleted) return [{ label: "Back to the files", icon: "folder", key: "t", run: go(false) }];
  const hasArchive = view.folder && view.entries?.length && !view.searched;
  return [
    !visit && { label: "Deleted files", icon: "restore", key: "t", style: "plain", run: go(true) },
    hasArchive && { label: "Download", icon: "download", run: () => download([{ path: view.folder }], view.folder) },
    view.mayWrite && { label: "New folder", icon: "new-folder", key: "n", run: () => changes.createFolder(view.folder) },
    view.mayWrite && { label: "Upload", icon: "upload", key: "u", style: "primary", run: upload },
  ].filter(Boolean);
}
