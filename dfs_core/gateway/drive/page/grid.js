// The rows of the listing, with selection and keyboard. Only the rows near the screen exist, so their number costs nothing.
// A list has one row on each line. As tiles, several rows share a line.

import { byId, icon, make } from "./elements.js";
import { kindOf } from "./kinds.js";
import { isFolder, parentOf, splitExtension } from "./paths.js";
import { loadThumbnails, retryThumbnails } from "./thumbnails.js";
import { byText, counted, exactTimeText, printable, sizeText, timeText } from "./wording.js";

const SPARE_ROWS = 12; // before and after those on the screen
const TILE_PIXELS = 170;
const TILES_ACROSS_MIN = 3;
const CONTROLS = "input, a, button";
const [scroller, body, all] = ["scroller", "rows", "all"].map(byId);

/** An entry is {path, label, link, size, time, hasThumbnail}, and if it is deleted also {isDeleted}, with {files} for a folder. */
export class Grid {
  #entries = [];
  #selected = new Set();
  #rows = new Map();
  #cursor = 0; // the only row that Tab reaches; it exists even if it is out of sight, so that it keeps the focus
  #anchor = 0; // where a selection with Shift begins
  #beforeRange = []; // the paths that were selected before that began
  #handlers;
  #asTiles = false;
  #across = 1; // the rows on a line
  #width = 0;
  #landmark = 0; // a row on the screen, which stays there when the layout changes

  /** `handlers` has onOpen(entry), onMenu(entry, anchor), onRestore(entry) and onSelect(). */
  constructor(handlers) {
    this.#handlers = handlers;
    scroller.onscroll = () => this.#draw();
    new ResizeObserver(() => this.#resize()).observe(scroller);
    body.onclick = (event) => this.#click(event);
    body.oncontextmenu = (event) => this.#contextMenu(event);
    body.onkeydown = (event) => this.#key(event);
    all.onchange = () => this.selectAll(all.checked);
  }

  get entries() { return this.#entries; }
  get current() { return this.#entries[this.#cursor]; }
  get selection() { return this.#selected.size ? this.#entries.filter((entry) => this.#selected.has(entry.path)) : []; }
  get hasFocus() { return body.contains(document.activeElement); }
  get position() { return { top: scroller.scrollTop, id: this.current?.path }; }

  /** Show other entries. Those that are no longer shown are deselected, so that no command acts on them unseen. */
  show(entries, position = this.position, asTiles = false) {
    const hadFocus = this.hasFocus;
    const isRearranged = asTiles !== this.#asTiles && this.#entries.length > 0 && position.id;
    if (asTiles !== this.#asTiles) {
      body.replaceChildren();
      this.#rows.clear();
    }
    this.#asTiles = asTiles;
    const found = entries.findIndex((entry) => entry.path === position.id);
    this.#entries = entries;
    this.#selected = new Set(this.selection.map(({ path }) => path));
    this.#cursor = found >= 0 ? found : position.id ? Math.max(0, Math.min(this.#cursor, entries.length - 1)) : 0;
    this.#dropAnchor();
    byId("grid").setAttribute("aria-rowcount", entries.length + 1);
    this.#arrange();
    scroller.scrollTop = isRearranged ? this.#topOf(this.#landmark) : position.top;
    retryThumbnails(this.#rows.values());
    this.#selectionChanged();
    if (hadFocus && !this.hasFocus) this.focus();
  }

  focus(column = 1) {
    this.#rows.get(this.#cursor)?.querySelectorAll(CONTROLS)[column].focus({ preventScroll: true });
  }

  /** Put the cursor on an entry, and scroll to it. */
  reveal(target) {
    const index = this.#entries.findIndex((entry) => entry.path === target?.path);
    if (index >= 0) this.#moveTo(index);
  }

  selectAll(selected) {
    this.#selected = new Set(selected ? this.#entries.map(({ path }) => path) : []);
    this.#beforeRange = [...this.#selected];
    this.#selectionChanged();
  }

  toggle(entry) {
    if (!this.#selected.delete(entry.path)) this.#selected.add(entry.path);
    this.#dropAnchor();
    this.#selectionChanged();
  }

  #dropAnchor() {
    this.#anchor = this.#cursor;
    this.#beforeRange = [...this.#selected];
  }

  #selectRange() {
    this.#selected = new Set(this.#beforeRange);
    const [first, last] = [this.#anchor, this.#cursor].sort((a, b) => a - b);
    for (const entry of this.#entries.slice(first, last + 1)) this.#selected.add(entry.path);
    this.#selectionChanged();
  }

  #selectionChanged() {
    all.disabled = !this.#entries.length;
    all.checked = this.#selected.size > 0 && this.#selected.size === this.#entries.length;
    all.indeterminate = this.#selected.size > 0 && !all.checked;
    byId("grid").classList.toggle("selecting", this.#selected.size > 0);
    this.#draw();
    this.#handlers.onSelect();
  }

  get #lines() { return Math.ceil(this.#entries.length / this.#across); }
  get #lineHeight() { return body.getBoundingClientRect().height / this.#lines || 48; }
  #lineOf(index) { return Math.floor(index / this.#across); }
  #topOf(index) { return this.#lineOf(index) * this.#lineHeight; }

  #arrange() {
    this.#across = this.#asTiles ? Math.max(TILES_ACROSS_MIN, Math.round(scroller.offsetWidth / TILE_PIXELS)) : 1;
    byId("grid").classList.toggle("tiles", this.#asTiles);
    body.style.setProperty("--across", this.#across);
    body.style.setProperty("--lines", this.#lines);
  }

  #resize() {
    if (this.#asTiles && scroller.offsetWidth !== this.#width) {
      this.#arrange();
      scroller.scrollTop = this.#topOf(this.#landmark);
    }
    this.#width = scroller.offsetWidth;
    this.#draw();
  }

  #moveTo(index) {
    this.#cursor = Math.max(0, Math.min(index, this.#entries.length - 1));
    const top = this.#topOf(this.#cursor);
    scroller.scrollTop = Math.min(top, Math.max(scroller.scrollTop, top + this.#lineHeight - scroller.clientHeight));
    this.#draw();
  }

  #draw() {
    const topLine = scroller.scrollTop / this.#lineHeight;
    const first = Math.floor(topLine) * this.#across;
    const end = Math.ceil(topLine + scroller.clientHeight / this.#lineHeight) * this.#across;
    const byUrgency = [...range(first, end + SPARE_ROWS), ...range(first - SPARE_ROWS, first).reverse(), this.#cursor];
    const wanted = new Set(byUrgency.filter((index) => this.#entries[index]));
    const showsCursor = first <= this.#cursor && this.#cursor < end;
    if (scroller.offsetWidth === this.#width) this.#landmark = showsCursor ? this.#cursor : Math.round(topLine) * this.#across;
    for (const [index, row] of this.#rows) {
      // An unchanged row stays, so that a refresh between press and release does not swallow the click.
      if (wanted.has(index) && looksSame(row.entry, this.#entries[index])) continue;
      row.remove();
      this.#rows.delete(index);
    }
    let following = null;
    for (const index of [...wanted].sort((a, b) => b - a)) {
      const entry = this.#entries[index];
      if (!this.#rows.has(index)) this.#rows.set(index, body.insertBefore((this.#asTiles ? makeTile : makeRow)(entry, index), following));
      const row = (following = this.#rows.get(index));
      row.entry = entry;
      row.style.setProperty("--x", index % this.#across);
      row.style.setProperty("--y", this.#lineOf(index));
      row.querySelector("input").checked = this.#selected.has(entry.path);
      row.setAttribute("aria-selected", this.#selected.has(entry.path));
      for (const control of row.querySelectorAll("a, button")) control.tabIndex = index === this.#cursor ? 0 : -1;
    }
    loadThumbnails(this.#asTiles ? [...wanted].map((index) => this.#rows.get(index)) : []);
  }

  /** Return the row of an event, after putting the cursor on it. */
  #rowOf(event) {
    const row = event.target.closest("[role=row]");
    if (row) this.#cursor = row.getAttribute("aria-rowindex") - 2;
    return row;
  }

  #click(event) {
    const row = this.#rowOf(event);
    if (!row || (event.target.closest("label") && !event.target.matches("input"))) return; // the label clicks its input
    this.#draw();
    if (event.target.closest("button") && row.entry.isDeleted) return event.detail < 2 && this.#handlers.onRestore(row.entry);
    if (event.target.closest("button")) return this.#handlers.onMenu(row.entry, row.querySelector("button"));
    const onBox = event.target.matches("input");
    const byPointer = event.detail > 0;
    if (!onBox) this.focus();
    if (onBox || event.shiftKey || event.ctrlKey || event.metaKey || (byPointer && this.#selected.size)) {
      if (!onBox) event.preventDefault();
      return event.shiftKey ? this.#selectRange() : this.toggle(row.entry);
    }
    event.preventDefault();
    // The second click of a double click would open whatever the first one has put in its place.
    if (event.detail < 2) this.#handlers.onOpen(row.entry);
  }

  #contextMenu(event) {
    const row = this.#rowOf(event);
    if (!row) return;
    event.preventDefault();
    this.focus();
    if (event.pointerType === "touch") this.toggle(row.entry);
    else this.#handlers.onMenu(row.entry, row.querySelector("button"));
  }

  #key(event) {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    const page = Math.max(1, Math.floor(scroller.clientHeight / this.#lineHeight) - 1);
    const down = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity }[event.key];
    const across = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    const column = [...this.#rowOf(event).querySelectorAll(CONTROLS)].indexOf(event.target);
    if (down || (across && this.#asTiles)) {
      this.#moveTo(this.#cursor + (across ?? down * this.#across));
      this.focus(column);
      if (event.shiftKey) this.#selectRange();
      else this.#dropAnchor();
    } else if (across) {
      this.focus(Math.max(0, Math.min(column + across, 2)));
    } else if (event.key === " " && event.target.matches("a")) {
      this.toggle(this.current);
    } else {
      return;
    }
    event.preventDefault();
  }
}

const range = (start, end) => Array.from({ length: end - start }, (_, at) => start + at);
const looksSame = (a, b) => b !== undefined && ["path", "label", "link", "size", "files", "time", "etag", "version"].every((name) => a[name] === b[name]);

function makeRow(entry, index) {
  const label = printable(entry.label);
  const above = parentOf(label);
  const name = label.slice(above.length);
  const [stem, extension] = isFolder(entry.path) ? [name, ""] : splitExtension(name);
  const cell = (style, ...content) => make("div", { role: "gridcell", class: style }, ...content);
  const box = make("input", { type: "checkbox", tabindex: -1, "aria-label": `Select ${label}` });
  const spoken = isFolder(entry.path) ? `${label}, folder` : label;
  // A deleted folder counts the files of all its deletions, but has the time and the author of the latest.
  const author = entry.author && entry.files > 1 ? ` (last${byText(entry)})` : byText(entry);
  return make("div", { role: "row", "aria-rowindex": index + 2 },
    cell("mark", make("label", { class: "pick" }, icon(kindOf(entry.path)), box)),
    // A long path is cut in its folders first, and then before its extension.
    cell("name", make("a", { href: entry.link, title: label, "aria-label": spoken, draggable: "false" },
      above && make("span", { class: "above" }, above), make("span", { class: "stem" }, stem), extension && make("span", {}, extension))),
    cell("size", entry.files !== undefined ? counted(entry.files, "file") : entry.size !== undefined && sizeText(entry.size)),
    cell("time", entry.time && make("span", { title: exactTimeText(entry.time) + author }, timeText(entry.time), make("span", {}, author))),
    cell("more", entry.isDeleted
      ? make("button", { class: "plain", "aria-label": `Restore ${label}` }, make("span", {}, "Restore"))
      : make("button", { class: "plain", "aria-label": `Actions for ${label}`, "aria-haspopup": "dialog" }, icon("more"))));
}

function makeTile(entry, index) {
  const tile = makeRow(entry, index);
  tile.querySelector(".name").prepend(icon(kindOf(entry.path)));
  if (entry.hasThumbnail) tile.dataset.picture = "waiting";
  return tile;
}
