// Sort and filter entries. The headings of the columns choose the order, and the browser remembers it.

import { isFolder, splitExtension } from "./paths.js";
import { store, stored } from "./storage.js";

const STORED = "dfs-order";
const byText = new Intl.Collator(undefined, { numeric: true }).compare;
const headings = [...document.querySelectorAll("[data-sort]")];
const orders = { files: { column: "name", sign: 1 }, deleted: { column: "time", sign: -1 } };
Object.assign(orders.files, stored(STORED));

// The extension counts last, so that "image.jpg" comes before "image (2).jpg".
const stemOf = (entry) => (entry.stem ??= isFolder(entry.path) ? entry.label : splitExtension(entry.label)[0]);
const byName = (a, b) => byText(stemOf(a), stemOf(b)) || byText(a.label, b.label);

const folded = (text) => text.normalize("NFD").replace(/\p{M}/gu, "").toUpperCase(); // which makes ß equal to ss

/** Return the entries that have all words of `text` in their label, whatever the case and the accents. */
export function filtered(entries, text) {
  const words = folded(text).split(/\s+/).filter(Boolean);
  if (!words.length) return entries;
  return entries.filter((entry) => words.every((word) => (entry.folded ??= folded(entry.label)).includes(word)));
}

export const sortedByName = (entries) => [...entries].sort(byName);

/** Return the entries in the chosen order, and mark its heading. Existing folders come first. */
export function sorted(entries, deleted) {
  const { column, sign } = orders[deleted ? "deleted" : "files"];
  for (const heading of headings) {
    const direction = heading.dataset.sort !== column ? "none" : sign > 0 ? "ascending" : "descending";
    heading.parentElement.setAttribute("aria-sort", direction);
    if (heading.dataset.sort === "time") heading.textContent = deleted ? "Deleted" : "Modified";
  }
  const rank = (entry) => (deleted || entry.path.endsWith("/") ? 0 : 1);
  const compare = column === "name" ? byName : (a, b) => (a[column] ?? 0) - (b[column] ?? 0);
  return [...entries].sort((a, b) => rank(a) - rank(b) || sign * compare(a, b) || byName(a, b));
}

export function watchHeadings(showsDeleted, onChange) {
  for (const heading of headings) {
    heading.onclick = () => {
      const order = orders[showsDeleted() ? "deleted" : "files"];
      const column = heading.dataset.sort;
      order.sign = order.column === column ? -order.sign : column === "name" ? 1 : -1;
      order.column = column;
      onChange();
      store(STORED, orders.files);
    };
  }
}
