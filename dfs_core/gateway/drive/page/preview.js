// Show a file over the listing, with a way to the next and the previous one.

import { openDialog } from "./dialogs.js";
import { button, icon, iconButton, make } from "./elements.js";
import { extensionOf, kindOf } from "./kinds.js";
import { contentUrl, download, previewUrl, readRange } from "./server.js";
import { sizeText, titleOf } from "./wording.js";

const TEXT_BYTES = 256_000;
const PREFETCH_BYTES = 12_000_000;
const ZOOM_FOR_ORIGINAL = 1.5;
const SWIPE_PIXELS = 60;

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
  let ahead; // the picture that the next step in the same direction will show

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
    stopMedia(stage);
    stage.replaceChildren(content);
    stage.scrollTop = 0;
    ahead = undefined;
    content.decode?.().then(() => content.isConnected && prefetch(files[index + direction]), () => {});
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

  function showOriginalIfZoomed() {
    const picture = stage.querySelector("img");
    if (picture && visualViewport.scale > ZOOM_FOR_ORIGINAL) sharpen(picture, files[index]);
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
  visualViewport.addEventListener("resize", showOriginalIfZoomed);
  dialog.closed.then(() => {
    visualViewport.removeEventListener("resize", showOriginalIfZoomed);
    stopMedia(stage);
  });
  show(1);
  stage.focus();
  return dialog;
}

/** End the download of a picture or film that is no longer needed, which would otherwise delay the next one. */
function stopLoading(media) {
  media.onerror = null;
  media.removeAttribute("src");
  media.load?.();
}

const stopMedia = (stage) => stage.querySelectorAll("img, video, audio").forEach(stopLoading);

function watchSwipes(stage, step) {
  let start;
  stage.addEventListener("touchstart", ({ touches, target }) => {
    const isFree = touches.length === 1 && visualViewport.scale < 1.05 && !target.matches("video, audio");
    start = isFree ? touches[0] : undefined;
  }, { passive: true });
  stage.addEventListener("touchend", ({ changedTouches: [end] }) => {
    if (!start) return;
    const [across, down] = [end.clientX - start.clientX, end.clientY - start.clientY];
    if (Math.abs(across) > Math.max(SWIPE_PIXELS, 2 * Math.abs(down))) step(-Math.sign(across));
  });
}

function contentOf(file) {
  const [kind, src] = [kindOf(file.path), contentUrl(file)];
  // An element does not tell why it failed, so a request finds out whether the file or its format is the reason.
  const onerror = ({ target }) => readRange(file, 0, 1)
    .then(() => "This browser cannot show this file.", (error) => error.message)
    .then((reason) => target.replaceWith(substitute(file, reason)));
  if (file.size === 0) return substitute(file, "This file is empty.");
  if (kind === "picture") return pictureOf(file, onerror);
  if (kind === "video" || kind === "audio") return make(kind, { src, controls: true, playsinline: true, preload: "metadata", onerror });
  if (kind === "pdf") {
    // In a frame, phones show no page of a PDF or only the first.
    if (navigator.pdfViewerEnabled && !matchMedia("(pointer: coarse)").matches) return make("iframe", { src, title: titleOf(file.path) });
    return substitute(file, "", make("a", { class: "button primary", href: src, target: "_blank", rel: "noopener" }, "Open the PDF"));
  }
  // Files such as README have no extension, so the content decides.
  if (kind === "text" || !/.\.[^/]+$/.test(titleOf(file.path))) return textOf(file);
  return substitute(file, "There is no preview for this kind of file.");
}

// A GIF would lose its motion. Only the listing of a folder tells `hasThumbnail`, so other files are simply tried.
const isScaled = (file) => file.hasThumbnail !== false && extensionOf(file.path) !== "gif";

function imageOf(file, attributes) {
  const image = make("img", { alt: titleOf(file.path), "aria-busy": "true", ...attributes });
  image.addEventListener("load", () => image.removeAttribute("aria-busy"));
  return image;
}

const originalOf = (file, onerror) => imageOf(file, { src: contentUrl(file), onerror });

/** Return the picture at the size of a screen. If the drive cannot scale it, the browser may still show the original. */
function pictureOf(file, onerror) {
  if (!isScaled(file)) return originalOf(file, onerror);
  const showOriginal = ({ target }) => target.isConnected && target.replaceWith(originalOf(file, onerror));
  return imageOf(file, { src: previewUrl(file), "data-scaled": "", onerror: showOriginal });
}

/** Replace a scaled picture with its original, once that has arrived, and only if the browser can show it. */
function sharpen(picture, file) {
  if (!picture.hasAttribute("data-scaled")) return;
  picture.removeAttribute("data-scaled");
  const original = originalOf(file);
  original.onload = () => picture.replaceWith(original);
}

function textOf(file) {
  const sheet = make("pre", { dir: "auto" });
  readRange(file, 0, TEXT_BYTES).then((bytes) => {
    const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.subarray(0, 2).join()] ?? "utf-8";
    let text;
    try {
      text = new TextDecoder(encoding, { fatal: true }).decode(bytes, { stream: true });
    } catch {
      text = new TextDecoder("windows-1252").decode(bytes);
    }
    if (text.includes("\0")) throw new Error("There is no preview for this kind of file.");
    sheet.textContent = text;
    if (file.size > TEXT_BYTES) sheet.append(make("small", {}, `These are the first ${sizeText(TEXT_BYTES)}. Download the file to read the rest.`));
  }).catch((error) => sheet.replaceWith(substitute(file, error.message)));
  return sheet;
}

function substitute(file, reason, action) {
  action ??= make("button", { class: "primary", onclick: () => download(file) }, icon("download"), `Download (${sizeText(file.size)})`);
  return make("div", { class: "placeholder" }, icon(kindOf(file.path)), reason && make("p", {}, reason), action);
}
