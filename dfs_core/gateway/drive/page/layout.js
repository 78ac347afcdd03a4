// Whether a folder is shown as a list or as tiles, and the button that changes that.

import { byId, icon } from "./elements.js";
import { isFolder } from "./paths.js";
import { forgetAll, store, stored } from "./storage.js";

const CHOICE = "tiles "; // followed by a folder: whether the user wants tiles there
const toggle = byId("layout");

// A third is enough, because each photo may have a RAW file and a sidecar beside it.
const areManyPictures = (entries) => 3 * entries.filter((entry) => entry.hasThumbnail).length >= entries.length;

/** Remove the stored choices, because they name folders. */
export const forgetLayouts = () => forgetAll(CHOICE);

/** Return whether the entries of `view` are tiles, and let the button offer the other layout, which calls `onChange`. */
export function chooseLayout(view, onChange) {
  const entries = view.entries ?? [];
  // The first answer stays while the folder is open, so that an upload does not rearrange it under the finger.
  // If the folder had no files, the first ones that arrive decide.
  const files = entries.filter((entry) => !isFolder(entry.path));
  if (view.entries && !view.searched) {
    view.hadNoFiles ??= !files.length;
    if (files.length) view.opensAsTiles ??= areManyPictures(view.hadNoFiles ? files : entries);
  }
  view.choseTiles ??= stored(CHOICE + view.folder);
  const hasPictures = entries.some((entry) => entry.hasThumbnail);
  const asTiles = hasPictures && (view.choseTiles ?? (view.searched ? areManyPictures(entries) : view.opensAsTiles));
  const label = asTiles ? "Show as a list" : "Show as tiles";
  if (toggle.title !== label) toggle.replaceChildren(icon(asTiles ? "list" : "tiles"));
  toggle.title = label;
  toggle.setAttribute("aria-label", label);
  toggle.hidden = !hasPictures;
  toggle.onclick = () => {
    view.choseTiles = !asTiles;
    store(CHOICE + view.folder, view.choseTiles);
    onChange();
  };
  return asTiles;
}
