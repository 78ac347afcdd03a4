// Show a file over the listing, with a way to the next and the previous one.

import { openDialog } from "./dialogs.js";
import { button, iconButton, make } from "./elements.js";
import { extensionOf, kindOf } from "./kinds.js";
import { contentOf, isScaled, originalOf, stopLoading } from "./preview_content.js";
import { visit } from "./visit.js";
import { titleOf } from "./wording.js";
import { isZoomed, resetZoom, watchZoom } from "./zoom.js";

const PREFETCH_BYTES = 12_000_000;
const ZOOM_FOR_ORIGINAL = 1.5;
const ORIGINAL_AFTER_MS = 2000;
const SWIPE_PIXELS = 60;
const PLAYER_CONTROLS_PIXELS = 80;

/**
 * Show `files[index]`; a file is {path, size} and perhaps {version}. Return the dialog.
 * `detail(file)` gives the line below the name, `commands(file)` the buttons, and `onShow(file)` follows each step.
 */
export function openPreview(files, index, { detail, commands, onShow }) {
  const stage = make("div", { class: "stage", tabindex: 0, role: "group", "aria-label": "Content" });
  const subtitle = make("small", { role: "status" });
  const tools = make("div", { class: "tools" });
  const previous = iconButton({ label: "Previous", icon: "left", run: () => step(-1) });
  const next = iconButton({ label: "Next", icon: "right", run: () => step(1) });
  const place = make("span");
  const close = iconButton({ label: "Close", icon: "close", run: () => dialog.close() });
  close.classList.add("close");
  const dialog = openDialog("preview", "", subtitle, close, stage, make("div", { class: "steps" }, previous, place, next), tools);
  if (visit && !visit.top) dialog.append(make("p", { class: "expiry" }, visit.expiry)); // a link to a file opens here
  let ahead; // the picture that the next step in the same direction will show
  let original; // of the picture on screen, once it is wanted
  let lingering;

  function show(direction) {
    const file = files[index];
    const content = ahead?.file === file ? ahead.content : contentOf(file);
    if (ahead && ahead.content !== content) stopLoading(ahead.content);
    dialog.querySelector("h2").textContent = titleOf(file.path);
    subtitle.textContent = detail(file);
    place.textContent = `${(index + 1).toLocaleString()} of ${files.length.toLocaleString()}`;
    previous.setAttribute("aria-disabled", index === 0);
    next.setAttribute("aria-disabled", index === files.length - 1);
    if (tools.contains(document.activeElement)) stage.focus();
    tools.replaceChildren(...commands(file).map((command) => button({ ...command, style: "plain" })));
    stopMedia();
    resetZoom(stage);
    stage.replaceChildren(content);
    // A browser saves and copies the picture that it shows, and a page learns of that too late.
    if (!navigator.connection?.saveData) lingering = setInterval(sharpenIfLoaded, ORIGINAL_AFTER_MS);
    stage.scrollTop = 0;
    ahead = undefined;
    const fetchNext = () => content.isConnected && prefetch(files[index + direction]);
    if (content.naturalWidth) fetchNext();
    else content.addEventListener("load", fetchNext, { once: true });
    onShow?.(file);
  }

  function prefetch(file) {
    if (!file || kindOf(file.path) !== "picture" || (!isScaled(file) && file.size > PREFETCH_BYTES)) return;
    const fetched = (ahead = { file, content: contentOf(file) });
    fetched.content.addEventListener("error", () => (fetched.file = undefined));
  }

  function step(by) {
    if (!files[index + by]) return;
    index += by;
    show(by);
  }

  /** Replace a scaled picture with its original, once that has arrived, and only if the browser can show it. */
  async function sharpen() {
    const [picture, file] = [stage.querySelector("img[data-scaled]"), files[index]];
    if (!picture) return;
    picture.removeAttribute("data-scaled");
    if (!(await mayDecode(file)) || !picture.isConnected) return;
    original = originalOf(file);
    original.onload = ({ target }) => picture.replaceWith(target);
  }

  const sharpenIfLoaded = () => stage.querySelector("[aria-busy]") || sharpen();
  const sharpenIfZoomed = () => visualViewport.scale > ZOOM_FOR_ORIGINAL && sharpen();

  function stopMedia() {
    clearInterval(lingering);
    if (original) stopLoading(original);
    original = undefined;
    stage.querySelectorAll("img, video, audio").forEach(stopLoading);
  }

  dialog.onkeydown = (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (by && !event.altKey && !event.metaKey && !event.target.matches("video, audio")) step(by);
    const command = commands(files[index]).find(({ key }) => key?.toLowerCase() === event.key.toLowerCase());
    if (!command || event.repeat || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    command.run();
  };
  watchSwipes(stage, step);
  watchZoom(stage, sharpen);
  stage.oncontextmenu = () => void sharpen();
  visualViewport.addEventListener("resize", sharpenIfZoomed);
  dialog.closed.then(() => {
    visualViewport.removeEventListener("resize", sharpenIfZoomed);
    stopMedia();
  });
  show(1);
  stage.focus();
  return dialog;
}

/** Tell whether a picture is worth loading. Most browsers have no HEIC decoder, and those that list their decoders say so. */
const mayDecode = async (file) =>
  !["heic", "heif"].includes(extensionOf(file.path)) || ((await globalThis.ImageDecoder?.isTypeSupported("image/heic")) ?? true);

/** A finger on a player's controls moves its slider. A video has them at the bottom. */
const isOnControls = ({ target, clientY }) =>
  target.matches("video, audio") && clientY > target.getBoundingClientRect().bottom - PLAYER_CONTROLS_PIXELS;

function watchSwipes(stage, step) {
  let start;
  stage.addEventListener("touchstart", ({ touches }) => {
    const isFree = touches.length === 1 && visualViewport.scale < 1.05 && !isZoomed(stage) && !isOnControls(touches[0]);
    start = isFree ? touches[0] : undefined;
  }, { passive: true });
  stage.addEventListener("touchend", ({ changedTouches: [end] }) => {
    if (!start) return;
    const [across, down] = [end.clientX - start.clientX, end.clientY - start.clientY];
    if (Math.abs(across) > Math.max(SWIPE_PIXELS, 2 * Math.abs(down))) step(-Math.sign(across));
  });
}
