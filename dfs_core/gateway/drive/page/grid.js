// The rows of the listing, with selection and keyboard. Only the rows near the screen exist, so their number costs nothing.

import { byId, icon, make } from "./elements.js";
import { kindOf } from "./kinds.js";
import { isFolder, splitExtension } from "./paths.js";
import { counted, exactTimeText, printable, sizeText, timeText } from "./wording.js";

const SPARE_ROWS = 12;
const CONTROLS = "input, a, button";
const [scroller, body, all] = ["scroller", "rows", "all"].map(byId);

// Deleted files can have several rows for one folder, which then have an `id`.
const idOf = (entry) => entry?.id ?? entry?.path;

/** An entry is {path, label, link, size, time}, and if it is deleted also {isDeleted}, with {files} for a folder. */
export class Grid {
  #entries = [];
  #selected = new Set();
  #rows = new Map();
  #cursor = 0; // the only row that Tab reaches; it exists even if it is out of sight, so that it keeps the focus
  #anchor = 0; // where a selection with Shift begins
  #handlers;

  /** `handlers` has onOpen(entry), onMenu(entry, anchor), onRestore(entry) and onSelect(). */
  constructor(handlers) {
    this.#handlers = handlers;
    scroller.onscroll = () => this.#draw();
    new ResizeObserver(() => this.#draw()).observe(scroller);
    body.onclick = (event) => this.#click(event);
    body.oncontextmenu = (event) => this.#contextMenu(event);
    body.onkeydown = (event) => this.#key(event);
    all.onchange = () => this.selectAll(all.checked);
  }

  get entries() { return this.#entries; }
  get current() { return this.#entries[this.#cursor]; }
  get selection() { return this.#selected.size ? this.#entries.filter((entry) => this.#selected.has(idOf(entry))) : []; }
  get hasFocus() { return body.contains(document.activeElement); }
  get position() { return { top: scroller.scrollTop, id: idOf(this.current) }; }

  /** Show other entries. Those that are no longer shown are deselected, so that no command acts on them unseen. */
  show(entries, position = this.position) {
    const hadFocus = this.hasFocus;
    const found = entries.findIndex((entry) => idOf(entry) === position.id);
    this.#entries = entries;
    this.#selected = new Set(this.selection.map(idOf));
    this.#cursor = found >= 0 ? found : position.id ? Math.max(0, Math.min(this.#cursor, entries.length - 1)) : 0;
    this.#anchor = this.#cursor;
    byId("grid").setAttribute("aria-rowcount", entries.length + 1);
    body.style.setProperty("--count", entries.length);
    scroller.scrollTop = position.top;
    this.#selectionChanged();
    if (hadFocus && !this.hasFocus) this.focus();
  }

  focus(column = 1) {
    this.#rows.get(this.#cursor)?.querySelectorAll(CONTROLS)[column].focus({ preventScroll: true });
  }

  /** Put the cursor on an entry, and scroll to it. */
  reveal(target) {
    const index = this.#entries.findIndex((entry) => idOf(entry) === idOf(target));
    if (index >= 0) this.#moveTo(index);
  }

  selectAll(selected) {
    this.#selected = new Set(selected ? this.#entries.map(idOf) : []);
    this.#selectionChanged();
  }

  toggle(entry) {
    if (!this.#selected.delete(idOf(entry))) this.#selected.add(idOf(entry));
    this.#anchor = this.#cursor;
    this.#selectionChanged();
  }

  #selectRange() {
    const [first, last] = [this.#anchor, this.#cursor].sort((a, b) => a - b);
    for (const entry of this.#entries.slice(first, last + 1)) this.#selected.add(idOf(entry));
    this.#selectionChanged();
  }

  #selectionChanged() {
    all.disabled = !this.#entries.length;
    all.checked = this.#selected.size > 0 && this.#selected.size === this.#entries.length;
    all.indeterminate = this.#selected.size > 0 && !all.checked;
    this.#draw();
    this.#handlers.onSelect();
  }

  get #rowHeight() { return body.getBoundingClientRect().height / this.#entries.length || 48; }

  #moveTo(index) {
    const height = this.#rowHeight;
    this.#cursor = Math.max(0, Math.min(index, this.#entries.length - 1));
    const top = this.#cursor * height;
    scroller.scrollTop = Math.min(top, Math.max(scroller.scrollTop, top + height - scroller.clientHeight));
    this.#draw();
  }

  #draw() {
    const height = this.#rowHeight;
    const first = Math.max(0, Math.floor(scroller.scrollTop / height) - SPARE_ROWS);
    const length = Math.ceil(scroller.clientHeight / height) + 2 * SPARE_ROWS;
    const wanted = new Set([this.#cursor, ...Array.from({ length }, (_, at) => first + at)]);
    for (const [index, row] of this.#rows) {
      // An unchanged row stays, so that a refresh between press and release does not swallow the click.
      if (wanted.has(index) && looksSame(row.entry, this.#entries[index])) continue;
      row.remove();
      this.#rows.delete(index);
    }
    let following = null;
    for (const index of [...wanted].filter((at) => at < this.#entries.length).sort((a, b) => b - a)) {
      const entry = this.#entries[index];
      if (!this.#rows.has(index)) this.#rows.set(index, body.insertBefore(makeRow(entry, index), following));
      const row = (following = this.#rows.get(index));
      row.entry = entry;
      row.querySelector("input").checked = this.#selected.has(idOf(entry));
      row.setAttribute("aria-selected", this.#selected.has(idOf(entry)));
      for (const control of row.querySelectorAll("a, button")) control.tabIndex = index === this.#cursor ? 0 : -1;
    }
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
    const page = Math.max(1, Math.floor(scroller.clientHeight / this.#rowHeight) - 1);
    const down = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, End: Infinity, Home: -Infinity }[event.key];
    const across = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    const column = [...this.#rowOf(event).querySelectorAll(CONTROLS)].indexOf(event.target);
    if (down) {
      this.#moveTo(this.#cursor + down);
      this.focus(column);
      if (event.shiftKey) this.#selectRange();
      else this.#anchor = this.#cursor;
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

const looksSame = (a, b) => b !== undefined && ["path", "label", "link", "size", "time"].every((name) => a[name] === b[name]);

function makeRow(entry, index) {
  const label = printable(entry.label);
  const [stem, extension] = isFolder(entry.path) ? [label, ""] : splitExtension(label);
  const cell = (style, ...content) => make("div", { role: "gridcell", class: style }, ...content);
  const box = make("input", { type: "checkbox", tabindex: -1, "aria-label": `Select ${label}` });
  const spoken = isFolder(entry.path) ? `${label}, folder` : label;
  const row = make("div", { role: "row", "aria-rowindex": index + 2 },
    cell("mark", make("label", { class: "pick" }, icon(kindOf(entry.path)), box)),
    // A long name is cut before its extension.
    cell("name", make("a", { href: entry.link, title: label, "aria-label": spoken, draggable: "false" },
      make("span", {}, stem), extension && make("span", {}, extension))),
    cell("size", entry.files ? `${entry.isCut ? "≥ " : ""}${counted(entry.files.length, "file")}` : entry.size !== undefined && sizeText(entry.size)),
    cell("time", entry.time && make("span", { title: exactTimeText(entry.time) }, timeText(entry.time))),
    cell("more", entry.isDeleted
      ? make("button", { class: "plain", "aria-label": `Restore ${label}` }, make("span", {}, "Restore"))
      : make("button", { class: "plain", "aria-label": `Actions for ${label}`, "aria-haspopup": "dialog" }, icon("more"))));
  row.style.setProperty("--index", index);
  return row;
}
