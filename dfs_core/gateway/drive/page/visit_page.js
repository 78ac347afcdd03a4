// Start the page for the visitor of a link, and replace it with one message when the link ends.

import { button, byId, icon, make } from "./elements.js";
import * as listing from "./listing.js";
import { isFolder, linkTo } from "./paths.js";
import * as server from "./server.js";
import { visit } from "./visit.js";

const CHECK_MS = 15_000;

function showMessage(title, text, command) {
  listing.reset();
  byId("files").hidden = true;
  byId("closed").replaceChildren(icon("link"), make("h1", {}, title), make("p", {}, text), ...(command ? [button(command)] : []));
  byId("closed").hidden = false;
}

export async function startVisit() {
  document.body.classList.add("visit");
  server.events.addEventListener("ended", ({ detail }) => showMessage("This link no longer works", detail));
  // The address of the same link with another secret differs only in its fragment, so the browser does not load it.
  addEventListener("hashchange", () => location.hash.split("/")[0] === `#${visit.secret}` || location.reload());
  let shared;
  try {
    await server.openLink(visit.secret);
    [shared] = (await server.list("")).entries;
  } catch (error) {
    if (error.status !== 410) showMessage("This link cannot be opened", error.message, { label: "Try again", run: () => location.reload() });
    return;
  }
  if (isFolder(shared.path)) visit.top = shared.path;
  if (!location.hash.includes("/")) history.replaceState(null, "", linkTo(shared.path));
  document.body.classList.toggle("one-file", !visit.top);
  byId("files").hidden = false;
  listing.reset([]);
  // A download that fails does not tell the page why. This request fires "ended" once the link has ended.
  const check = () => byId("files").hidden || document.hidden || server.list("").catch(() => {});
  setInterval(check, CHECK_MS);
}
