// Dialogs, menus and the notice at the bottom. The browser's <dialog> keeps the focus inside, and closes on Escape.

import { button, byId, icon, iconButton, make } from "./elements.js";

const NOTICE_MS = 10_000;
const SHORT_NOTICE_LENGTH = 45; // on a phone, a longer one has its commands below it
const notice = byId("notice");
const noticeHome = notice.parentElement;
let serial = 0;

/** Move the notice into the topmost dialog, because everything outside it is covered and inert. */
function placeNotice() {
  const home = [...document.querySelectorAll("dialog[open]:not(.menu)")].at(-1) ?? noticeHome;
  if (notice.parentElement !== home) home.append(notice);
}

/** Remove the notice of `owner`, or without one all notices. */
export function clearNotice(owner) {
  for (const line of [...notice.children]) if (owner === undefined || line.owner === owner) line.remove();
}

/**
 * Show a sentence, perhaps with `commands` such as Undo. A problem, or a notice that is `lasting`, stays.
 * It replaces the other notices, except problems of another `owner` that have appeared since the user's last input.
 */
export function notify(text, { commands = [], problem = false, lasting = problem, owner = text } = {}) {
  placeNotice();
  for (const other of [...notice.children]) if (!other.isUnread || other.owner === owner) other.remove();
  const buttonOf = ({ label, run }) => button({ label, style: "plain", run: () => {
    line.remove();
    run();
  } });
  const line = make("div", { class: problem && "failed", role: problem && "alert" },
    problem && icon("warning"),
    make("p", {}, text),
    commands.length && make("div", { class: "offers" }, ...commands.map(buttonOf)),
    iconButton({ label: "Dismiss", icon: "close", run: () => line.remove() }));
  line.classList.toggle("long", text.length > SHORT_NOTICE_LENGTH);
  notice.append(Object.assign(line, { owner, isUnread: problem }));
  const expire = () => (line.matches(":hover, :focus-within") ? setTimeout(expire, NOTICE_MS) : line.remove());
  if (!lasting) setTimeout(expire, NOTICE_MS);
}

function markRead() {
  if (notice.offsetHeight) for (const line of notice.children) line.isUnread = false; // the form for signing in hides them
}

addEventListener("pointerdown", markRead, { capture: true });
addEventListener("keydown", markRead, { capture: true });

export const report = (error) => notify(error.message, { problem: true });

/** Show a modal dialog. Its promise `closed` gives the value that was passed to `finish`, or else undefined. */
export function openDialog(style, title, ...content) {
  const id = `dialog-${++serial}`;
  const dialog = make("dialog", { class: style, "aria-labelledby": id }, make("h2", { id }, title), ...content);
  let result;
  dialog.finish = (value) => {
    result = value;
    dialog.close();
  };
  dialog.closed = new Promise((resolve) => {
    dialog.onclose = () => {
      dialog.remove();
      if (dialog.contains(notice)) placeNotice();
      resolve(result);
    };
  });
  // A press on the backdrop has the dialog as its target. A drag that began in a text field does not close it.
  const isOutside = ({ target, clientX: x, clientY: y }) => {
    const box = dialog.getBoundingClientRect();
    return target === dialog && (x < box.left || x > box.right || y < box.top || y > box.bottom);
  };
  let pressedOutside = false;
  dialog.onpointerdown = (event) => void (pressedOutside = isOutside(event));
  dialog.onclick = (event) => void (pressedOutside && isOutside(event) && dialog.close());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** The answer to a question that the page has closed, and not the user. It is falsy, like that of Cancel. */
export const DISPLACED = null;

export function closeDialogs() {
  for (const dialog of [...document.querySelectorAll("dialog[open]")].reverse()) dialog.finish(DISPLACED);
}

export const buttonRow = (...buttons) => make("div", { class: "buttons" }, ...buttons);

/** Ask a question, and return the `value` of the chosen answer. Cancel has the focus, so a stray Enter does no harm. */
export function ask(title, content, answers, cancelLabel = "Cancel") {
  const cancel = button({ label: cancelLabel, run: () => dialog.close() });
  const others = answers.map((answer) => button({ ...answer, run: () => dialog.finish(answer.value) }));
  const dialog = openDialog("question", title, ...content, buttonRow(cancel, ...others));
  cancel.focus();
  return dialog.closed;
}

/**
 * Ask for a name, and pass it to `submit` with a function that shows a sentence. If that fails, the dialog stays open with
 * the name and the reason. Return the name once `submit` has succeeded, even if the user has closed the dialog meanwhile.
 */
export async function askName({ title, label, name = "", selected = name.length, warning, submit }) {
  const input = make("input", { value: name, required: true, autocomplete: "off", autocapitalize: "none", spellcheck: "false" });
  const problem = make("p", { class: "problem", role: "alert" });
  const confirm = make("button", { class: "primary" }, label);
  const show = (text) => (dialog.open ? (problem.textContent = text) : notify(text, { problem: true, owner: dialog }));
  let submission;
  const trySubmit = async () => {
    const typed = input.value.trim().normalize();
    confirm.disabled = true;
    try {
      if (typed.includes("/")) throw new Error("A name cannot contain a slash.");
      if (/^\.{0,2}$/.test(typed)) throw new Error("Please enter a name.");
      await submit(typed, show);
      clearNotice(dialog);
      dialog.close();
      return typed;
    } catch (error) {
      show(error.message);
      confirm.disabled = false;
      input.focus();
    }
  };
  const onsubmit = (event) => {
    event.preventDefault();
    submission = trySubmit();
  };
  const cancel = button({ label: "Cancel", run: () => dialog.close() });
  const form = make("form", { onsubmit }, make("label", {}, "Name", input), warning, problem, buttonRow(cancel, confirm));
  const dialog = openDialog("question", title, form);
  input.setSelectionRange(0, selected);
  await dialog.closed;
  return submission;
}

/** Let the up and down arrows move the focus between the buttons in `container`. */
export function moveWithArrows(container) {
  container.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const buttons = [...container.querySelectorAll("button:enabled")];
    buttons.at((buttons.indexOf(document.activeElement) + step) % buttons.length)?.focus();
  });
}

/** Show commands below `anchor`, or on a phone at the bottom of the screen, and run the chosen one. */
export function showMenu(title, commands, anchor) {
  // The command runs during the click, because only then may a page open the file chooser.
  const choose = (command) => () => {
    dialog.close();
    command.run(anchor);
  };
  const buttons = commands.map((command) =>
    button({ ...command, style: command.style === "danger" ? "plain danger" : "plain", run: choose(command) }));
  const dialog = openDialog("menu", title, ...buttons);
  moveWithArrows(dialog);
  const { right, top, bottom } = anchor.getBoundingClientRect();
  const fitsBelow = bottom + dialog.offsetHeight < innerHeight;
  dialog.style.setProperty("--left", `${Math.max(8, right - dialog.offsetWidth)}px`);
  dialog.style.setProperty("--top", `${fitsBelow ? bottom : Math.max(8, top - dialog.offsetHeight)}px`);
}
