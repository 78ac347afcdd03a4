// Start the page for the visitor of a link, and replace it with one message when the link stops working.

import { button, byId, icon, make } from "./elements.js";
import * as listing from "./listing.js";
import { isFolder, linkTo } from "./paths.js";
import { events } from "./requests.js";
import * as server from "./server.js";
import { visit } from "./visit.js";
import { untilText } from "./wording.js";

const CHECK_MS = 15_000;

function showFailure(text) {
  const retry = button({ label: "Try again", run: () => location.reload() }); // the link may only be paused
  listing.reset();
  byId("files").hidden = true;
  byId("closed").replaceChildren(icon("link"), make("h1", {}, "This link cannot be opened"), make("p", {}, text), retry);
  byId("closed").hidden = false;
}

export async function startVisit() {
  document.body.classList.add("visit");
  events.addEventListener("ended", ({ detail }) => showFailure(detail));
  // The address of the same link with another secret differs only in its fragment, so the browser does not load it.
  addEventListener("hashchange", () => location.hash.split("/")[0] === `#${visit.secret}` || location.reload());
  let shared;
  try {
    await server.openLink(visit.secret);
    const { entries, linkExpiry } = await server.list("");
    [shared] = entries;
    visit.expiry = `This link works ${untilText(linkExpiry)}`;
  } catch (error) {
    showFailure(error.message);
    return;
  }
  if (isFolder(shared.path)) visit.top = shared.path;
  if (!location.hash.includes("/")) history.replaceState(null, "", linkTo(shared.path));
  document.body.classList.toggle("one-file", !visit.top);
  byId("space").textContent = visit.expiry;
  byId("files").hidden = false;
  listing.reset([]);
  // A download that fails does not tell the page why. This request fires "ended" once the link has ended.
  const check = () => byId("files").hidden || document.hidden || server.list("").catch(() => {});
  setInterval(check, CHECK_MS);
}
