// Whether a folder is shown as a list or as tiles, and the button that changes that.

import { byId, icon } from "./elements.js";
import { kindOf } from "./kinds.js";

const toggle = byId("layout");
const chosen = new Map(); // by folder: whether the user wants tiles

// Videos do not count, because a phone stores one beside every live photo.
function areMostlyPictures(entries) {
  const counted = entries.filter(({ path }) => kindOf(path) !== "video");
  return counted.filter((entry) => entry.hasThumbnail).length > counted.length / 2;
}

/** Return whether the entries of `view` are tiles, and let the button offer the other layout, which calls `onChange`. */
export function chooseLayout(view, onChange) {
  const entries = view.entries ?? [];
  // The first answer stays while the folder is open, so that an upload does not rearrange it under the finger.
  if (entries.length && !view.searched) view.opensAsTiles ??= areMostlyPictures(entries);
  const hasPictures = entries.some((entry) => entry.hasThumbnail);
  const asTiles = hasPictures && (chosen.get(view.folder) ?? view.opensAsTiles);
  const label = asTiles ? "Show as a list" : "Show as tiles";
  if (toggle.title !== label) toggle.replaceChildren(icon(asTiles ? "list" : "tiles"));
  toggle.title = label;
  toggle.setAttribute("aria-label", label);
  toggle.hidden = !hasPictures;
  toggle.onclick = () => {
    chosen.set(view.folder, !asTiles);
    onChange();
  };
  return asTiles;
}
