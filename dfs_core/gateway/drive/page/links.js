// The dialogs in which a member shares a file or folder, and sees, resumes and ends their links, and the warning about links in other dialogs.

import { ask, buttonRow, clearNotice, notify, openDialog, report } from "./dialogs.js";
import { button, iconButton, make } from "./elements.js";
import { performOne } from "./outcome.js";
import { isFolder, linkTo, parentOf } from "./paths.js";
import * as server from "./server.js";
import { counted, printable, quoted, sizeText, timeText, titleOf, untilText } from "./wording.js";

const DAYS = [1, 7, 30];
const USUAL_DAYS = 7;
const PAUSE_RULE = "A link works again after Undo, a restore or renaming back, and if a file gets the old name within a minute.";
const PREVIEW_ROWS = 100;

const problemText = (error) => make("p", { class: "problem", role: "alert" }, error.message);

const describe = ([{ path }]) => `the link to ${quoted(path)}`;
const ownLinks = async () => (await server.links()).links;
const findLink = async (id) => (await ownLinks()).find((link) => link.id === id);

/** The action for an item {path, seconds}, which gets the `link`. */
const sharing = {
  verb: "created",
  describe,
  prepare: async ([item]) => (item.earlierIds = (await ownLinks()).map(({ id }) => id)),
  send: async ([{ path, seconds }]) => [{ isDone: true, link: await server.share(path, seconds) }],
  async look([{ path, earlierIds }]) {
    const link = (await ownLinks()).find((each) => each.path === path && !earlierIds.includes(each.id));
    return [{ isDone: Boolean(link), link }];
  },
};

const ending = {
  verb: "ended",
  describe,
  async send([{ id }]) {
    await server.unshare(id).catch((error) => {
      if (error.status !== 404) throw error; // otherwise it had ended already
    });
  },
  look: async ([{ id }]) => [{ isDone: !(await findLink(id)) }],
};

const resuming = {
  verb: "resumed",
  describe,
  send: async ([{ id }]) => void (await server.resumeLink(id)),
  look: async ([{ id }]) => [{ isDone: (await findLink(id))?.paused === false }],
};

function copy(link) {
  const done = () => notify("The link is copied.");
  const refused = () => report(new Error(`The browser did not allow copying. The link is ${link.url}`));
  Promise.resolve().then(() => navigator.clipboard.writeText(link.url)).then(done, refused);
}

/** Return which working links lead to the entries or into them, or "". A failure must not hold up the user's change. */
async function describedLinks(entries) {
  const { own, others } = await server.countLinks(entries).catch(() => ({}));
  const parts = [own && `${counted(own, "link")} of yours`, others && `${counted(others, "link")} of somebody else`];
  return parts.filter(Boolean).join(" and ");
}

/** Return a paragraph that appears if renaming, moving or deleting the entries would pause a link. */
export function linkWarning(entries) {
  const warning = make("p", { class: "link-warning", role: "alert", hidden: true });
  describedLinks(entries).then((links) => {
    if (!links) return;
    warning.textContent = `This pauses ${links}. ${PAUSE_RULE}`;
    warning.hidden = false;
  });
  return warning;
}

/** Tell the user if the new name of a file or folder has made a paused link work again. */
export async function reportResumedLinks(path) {
  const links = await describedLinks([{ path }]);
  if (links) notify(`${quoted(path)} is now shared by ${links}.`, { lasting: true });
}

export async function showShare({ path }) {
  const body = make("div", { class: "body" }, make("p", { class: "quiet" }, "Loading…"));
  const dialog = openDialog("question share", `Share ${quoted(path)}`, body);
  const close = (label) => button({ label, run: () => dialog.close() });

  function showLink(link) {
    const field = make("input", { value: link.url, readonly: true, "aria-label": "Link", onfocus: () => field.select() });
    const send = navigator.share && button({ label: "Send", run: () => navigator.share({ url: link.url }).catch(() => {}) });
    const copying = button({ label: "Copy link", style: "primary", run: () => copy(link) });
    const hint = `It works ${untilText(link.expires_ms)}. To end it sooner, choose your name, then Your links.`;
    body.replaceChildren(field, make("p", { class: "quiet" }, hint), buttonRow(close("Close"), send, copying));
    copying.focus();
  }

  function showChoice() {
    const effect = isFolder(path)
      ? "Anybody who has the link can look at this folder and download it, including files that are added later."
      : "Anybody who has the link can look at this file and download it, including later changes.";
    const choices = DAYS.map((days) =>
      make("label", {}, make("input", { type: "radio", name: "days", value: days, checked: days === USUAL_DAYS }), counted(days, "day")));
    const problem = make("p", { class: "problem", role: "alert", hidden: true });
    const show = (text) => {
      if (!dialog.open) notify(text, { problem: true, owner: dialog });
      problem.textContent = text;
      problem.hidden = false;
    };
    const create = button({ label: "Create link", style: "primary", run: async () => {
      const item = { path, seconds: body.querySelector(":checked").value * 86400 };
      create.disabled = true;
      try {
        await performOne(sharing, item, show);
        const created = `The link to ${quoted(path)} was created. To see or end it, choose your name, then Your links.`;
        if (dialog.open) showLink(item.link);
        else notify(created, { lasting: true, owner: dialog });
      } catch (error) {
        show(error.message);
        create.disabled = false;
      }
    } });
    const duration = make("fieldset", {}, make("legend", {}, "The link works for"), ...choices);
    body.replaceChildren(make("p", {}, effect), duration, problem, buttonRow(close("Cancel"), create));
    create.focus();
  }

  try {
    const { unavailable } = await server.links();
    if (unavailable) body.replaceChildren(make("p", {}, unavailable), buttonRow(close("Close")));
    else showChoice();
  } catch (error) {
    body.replaceChildren(problemText(error), buttonRow(close("Close")));
  }
}

/** Show what has the name of a paused link now, and return whether the user wants to share that. */
async function confirmResume({ path }) {
  const { entries } = await server.list(isFolder(path) ? path : parentOf(path), { hidden: true });
  const shown = isFolder(path) ? entries : entries.filter((entry) => entry.path === path);
  const rows = shown.slice(0, PREVIEW_ROWS).map((entry) => {
    const detail = isFolder(entry.path) ? "Folder" : `${sizeText(entry.size)} · ${timeText(entry.time)}`;
    const address = isFolder(entry.path) ? linkTo(entry.path) : server.contentUrl(entry);
    return make("li", { class: "lines" }, make("a", { href: address, target: "_blank" }, titleOf(entry.path)), make("small", {}, detail));
  });
  if (shown.length > PREVIEW_ROWS) rows.push(make("li", { class: "quiet" }, `and ${(shown.length - PREVIEW_ROWS).toLocaleString()} more`));
  if (!shown.length && isFolder(path)) rows.push(make("li", { class: "quiet" }, "This folder is empty."));
  const effect = isFolder(path)
    ? "This may not be the folder that you shared. Anybody who has the link will see these files, and all that are added later."
    : "This may not be the file that you shared. Anybody who has the link will see it, including later changes.";
  const content = [make("p", {}, effect), make("ul", { class: "choices link-preview" }, ...rows)];
  return ask(`Resume the link to ${quoted(path)}?`, content, [{ label: "Resume link", style: "primary", value: true }]);
}

export async function showLinks() {
  const list = make("ul", { class: "choices" }, make("li", { class: "quiet" }, "Loading…"));
  const close = button({ label: "Close", run: () => dialog.close() });
  const dialog = openDialog("links", "Your links", list, buttonRow(close));

  /** Make a change of `link`, and return whether it is done. */
  async function change(action, { id, path }) {
    const show = (text) => notify(text, { problem: true, owner: id });
    try {
      await performOne(action, { id, path }, show);
    } catch (error) {
      show(error.message);
      return false;
    }
    clearNotice(id);
    return true;
  }

  /** The row keeps its place and its size, so that no other link moves under the finger. */
  async function end(link, item) {
    const buttons = item.querySelectorAll("button");
    for (const one of buttons) one.disabled = true;
    close.focus();
    if (await change(ending, link)) {
      item.classList.add("ended");
      item.querySelector("[role=status]").textContent = "This link has ended.";
      if (!dialog.open) notify(`The link to ${quoted(link.path)} has ended.`);
    } else {
      for (const one of buttons) one.disabled = false;
    }
  }

  async function resume(link) {
    try {
      if (!(await confirmResume(link))) return;
      if (await change(resuming, link)) notify(`The link to ${quoted(link.path)} works again.`);
    } catch (error) {
      report(error);
    }
    await load();
    close.focus();
  }

  function row(link) {
    const place = parentOf(link.path) && `in ${printable(parentOf(link.path).slice(0, -1))}`;
    const endButton = button({ label: "End", run: () => end(link, item) });
    endButton.ariaLabel = `End the link to ${titleOf(link.path)}`;
    const resumeButton = button({ label: "Resume", run: () => resume(link) });
    resumeButton.ariaLabel = `Resume the link to ${titleOf(link.path)}`;
    const copying = link.url && iconButton({ label: `Copy the link to ${titleOf(link.path)}`, icon: "copy", run: () => copy(link) });
    const pause = link.resumable ? "Paused: something else has this name now" : "Paused until it is restored or renamed back";
    const item = make("li", {},
      make("div", { class: "lines" },
        make("span", {}, titleOf(link.path)), place && make("small", {}, place), make("small", { role: "status" }, untilText(link.expires_ms)),
        link.paused && make("small", { class: "paused" }, pause)),
      link.resumable ? resumeButton : copying,
      endButton);
    return item;
  }

  async function load() {
    try {
      const links = await ownLinks();
      const none = make("li", { class: "quiet" }, "You have no links. To make one, choose ⋯ beside a name, then Share.");
      list.replaceChildren(...(links.length ? links.map(row) : [none]));
    } catch (error) {
      if (!list.querySelector("button")) list.replaceChildren(make("li", {}, problemText(error))); // otherwise the rows stay
    }
  }

  await load();
}
