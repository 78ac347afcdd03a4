// Start the page: sign in, and connect the listing with the address, the uploads and the account's menu.

import { onChange } from "./batch.js";
import { clearNotice, notify, report, showMenu } from "./dialogs.js";
import { byId, icon, make } from "./elements.js";
import { showKeys } from "./keyboard.js";
import { forgetLayouts } from "./layout.js";
import { showLinks } from "./links.js";
import * as listing from "./listing.js";
import * as requests from "./requests.js";
import { retryNow } from "./retries.js";
import { watchSecondTaps } from "./second_taps.js";
import * as server from "./server.js";
import { clearSpace, showSpace } from "./space.js";
import { adoptNotes, beginNote, forgetNotes, keepNotes } from "./upload_notes.js";
import { startUploadPanel } from "./upload_panel.js";
import { forgetParts } from "./upload_parts.js";
import { chosenSources, droppedSources } from "./upload_sources.js";
import { uploadStates } from "./upload_states.js";
import { dismissUploads, endUploads, startUploads, stopUploads } from "./uploads.js";
import { visit } from "./visit.js";
import { startVisit } from "./visit_page.js";
import { printable, quoted } from "./wording.js";

const REFRESH_MS = 1000;
const SESSION_ENDED = new Error("The session ended during the upload.");
const form = document.querySelector("#login form");
let user; // the name of the last login, whose uploads may still be in the queue

function showLogin(problem = "") {
  listing.reset();
  clearSpace();
  byId("files").hidden = true;
  byId("login").hidden = false;
  form.querySelector(".problem").textContent = problem;
  (form.user.value ? form.secret : form.user).focus();
}

function showFiles({ name, folders }) {
  if (user !== undefined && name !== user) {
    clearNotice(); // it names the files of another access key
    endUploads(SESSION_ENDED);
  }
  if (name !== user) beginNote(name, SESSION_ENDED);
  user = name;
  requests.actAs(name);
  form.reset();
  form.secret.type = "password";
  byId("user").textContent = printable(name);
  byId("account").setAttribute("aria-label", `Signed in as ${printable(name)}`);
  showSpace();
  byId("login").hidden = true;
  byId("files").hidden = false;
  listing.reset(folders);
  retryNow();
  adoptNotes();
}

/** While the form is shown, follow another tab that has signed in. All tabs share the cookie. */
async function followOtherTab() {
  const session = await server.currentSession().catch(() => undefined);
  if (!session || byId("login").hidden) return;
  const isOther = session.name !== user;
  if (isOther) history.replaceState(null, "", "/");
  showFiles(session);
  if (isOther) notify(`You are now signed in as ${printable(user)}, as in another tab.`, { lasting: true });
}

async function start() {
  const [, token] = /^#login=([!-~]*)$/.exec(location.hash) ?? [];
  if (token !== undefined) history.replaceState(null, "", "/"); // keeps the token out of bookmarks and the history
  let refusal;
  if (token) await server.signInWithToken(token).catch((error) => (refusal = error));
  try {
    showFiles(await server.currentSession());
    if (refusal) notify(`That QR code did not work, so you are still signed in as ${printable(user)}.`);
  } catch (error) {
    showLogin(refusal?.message ?? (error.status === 401 ? "" : error.message));
  }
}

async function signIn(event) {
  event.preventDefault();
  form.querySelector(".problem").textContent = "";
  try {
    await server.signInWithSecret(form.user.value.trim(), form.secret.value.trim());
  } catch (error) {
    return showLogin(error.message);
  }
  try {
    showFiles(await server.currentSession());
  } catch (error) {
    showLogin(error.status === 401 ? "The browser did not keep the session. Allow cookies for this page." : error.message);
  }
}

async function signOut() {
  if (!(await stopUploads())) return;
  try {
    await server.signOut();
  } catch (error) {
    // Only the answer removes the cookie, so there is no doubt.
    return notify(`You are still signed in. ${error.message}`, { problem: true, commands: [{ label: "Try again", run: signOut }] });
  }
  user = undefined;
  requests.actAs(undefined);
  clearNotice();
  dismissUploads();
  forgetNotes();
  forgetParts();
  forgetLayouts();
  history.replaceState(null, "", "/");
  showLogin();
}

function watchDrops() {
  const overlay = byId("drop");
  const hasFiles = (event) => event.dataTransfer.types.includes("Files");
  const isAllowed = () => listing.view.mayWrite && !document.querySelector("dialog[open]");
  // Without preventDefault, the browser would leave the page and show the file.
  document.ondragenter = document.ondragover = (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    event.dataTransfer.dropEffect = isAllowed() ? "copy" : "none";
    if (!overlay.hidden || document.querySelector("dialog[open]")) return;
    const text = isAllowed() ? `Drop to upload to ${quoted(listing.view.folder)}` : "You cannot upload here. Open another folder first.";
    overlay.replaceChildren(icon(isAllowed() ? "upload" : "warning"), make("strong", {}, text));
    overlay.hidden = false;
  };
  overlay.ondragleave = overlay.onpointermove = () => void (overlay.hidden = true);
  addEventListener("drop", (event) => {
    if (!hasFiles(event)) return;
    event.preventDefault();
    overlay.hidden = true;
    const { folder } = listing.view;
    if (isAllowed()) droppedSources(event.dataTransfer).then((sources) => startUploads(folder, sources), report);
  });
}

/** Show uploaded files as they arrive, but load a large folder less often. */
function watchUploads() {
  let [isDue, isRunning] = [false, false];
  uploadStates.addEventListener("ended", async () => {
    isDue = true;
    if (isRunning) return;
    isRunning = true;
    while (isDue) {
      isDue = false;
      await listing.refresh();
      const factor = uploadStates.isBusy ? 1 + (listing.view.entries?.length ?? 0) / 2000 : 0.2;
      await new Promise((resolve) => setTimeout(resolve, REFRESH_MS * factor));
    }
    isRunning = false;
    showSpace();
  });
}

for (const element of document.querySelectorAll("[data-icon]")) element.prepend(icon(element.dataset.icon));
form.onsubmit = signIn;
form.reveal.onchange = () => (form.secret.type = form.reveal.checked ? "text" : "password");
byId("account").onclick = () => showMenu(`Signed in as ${printable(user)}`, [
  matchMedia("(any-hover: hover), (pointer: none)").matches && { label: "Keyboard", icon: "keyboard", run: showKeys },
  { label: "Your links", icon: "link", run: showLinks },
  { label: "Sign out", icon: "leave", run: signOut },
].filter(Boolean), byId("account"));
for (const input of ["choose-files", "choose-folder"].map(byId)) {
  let folder; // the session may end while the chooser is open
  input.onclick = () => void ({ folder } = listing.view);
  input.onchange = () => {
    if (input.files.length) startUploads(listing.view.folder ?? folder, chosenSources(input.files));
    input.value = "";
  };
}
requests.events.addEventListener("signedout", () => {
  if (byId("files").hidden) return;
  form.user.value = user;
  showLogin("Your session has ended. Please sign in again.");
  followOtherTab();
});
addEventListener("hashchange", () => (location.hash.startsWith("#login=") ? start() : byId("files").hidden || listing.followAddress()));
onChange(() => void showSpace());
addEventListener("online", () => listing.refresh());
document.addEventListener("visibilitychange", () => document.hidden || (byId("login").hidden ? listing.refresh() : followOtherTab()));
watchSecondTaps();
if (visit) {
  startVisit();
} else {
  watchDrops();
  watchUploads();
  startUploadPanel();
  keepNotes();
  start();
}
