// The element that shows a file in a preview, or that says why there is none.

import { download } from "./downloads.js";
import { icon, make } from "./elements.js";
import { extensionOf, kindOf } from "./kinds.js";
import { Retries } from "./media_retries.js";
import { contentUrl, previewUrl, readRange, refusalOf } from "./server.js";
import { sizeText, titleOf } from "./wording.js";

const TEXT_BYTES = 256_000;
const ADVANCE_S = 1;
const [WEBP_FLAGS_AT, WEBP_EXIF, WEBP_ANIMATION] = [20, 0x08, 0x02];

/** A player goes on at `resumption`, which is {time, isPlaying} of the one that has failed. */
export function contentOf(file, retries = new Retries(), resumption = undefined) {
  const [kind, src] = [kindOf(file.path), contentUrl(file)];
  const onerror = ({ target }) => {
    // A player that has come further has had a new failure, and one that has not even begun has no position.
    const hasAdvanced = target.currentTime > (resumption?.time ?? 0) + ADVANCE_S;
    const reached = target.currentTime ? { time: target.currentTime, isPlaying: target.isWanted } : resumption;
    showFailure(target, file, hasAdvanced ? new Retries() : retries, reached);
  };
  if (file.size === 0) return substitute(file, "This file is empty.");
  if (kind === "picture") return pictureOf(file, onerror);
  if (kind === "video") return resumed(videoOf(file, onerror), resumption);
  if (kind === "audio") return resumed(playerOf("audio", file, { onerror }), resumption);
  if (kind === "pdf") {
    // In a frame, phones show no page of a PDF or only the first.
    if (navigator.pdfViewerEnabled && !matchMedia("(pointer: coarse)").matches) return make("iframe", { src, title: titleOf(file.path) });
    return substitute(file, "", make("a", { class: "button primary", href: src, target: "_blank", rel: "noopener" }, "Open the PDF"));
  }
  // Files such as README have no extension, so the content decides.
  if (kind === "text" || !/.\.[^/]+$/.test(titleOf(file.path))) return textOf(file);
  return substitute(file, "There is no preview for this kind of file.");
}

/** Put the reason in the place of an element that has failed, and try again if that may help. */
async function showFailure(element, file, retries, resumption) {
  if (!element.isConnected) return;
  const isPicture = kindOf(file.path) === "picture";
  const refusal = (await refusalOf(contentUrl(file))) ?? (isPicture ? await refusalOf(previewUrl(file)) : undefined);
  const pauseMs = retries.pauseAfter(refusal);
  const tryAgain = (shown) => shown.isConnected && shown.replaceWith(contentOf(file, retries, resumption));
  if (pauseMs === 0) return tryAgain(element);
  const ownFault = isPicture ? "This browser cannot show this file." : "This browser cannot play this file.";
  const note = substitute(file, refusal?.message ?? ownFault);
  element.replaceWith(note);
  if (pauseMs) setTimeout(() => tryAgain(note), pauseMs);
}

const playerOf = (tag, file, handlers) =>
  make(tag, { src: contentUrl(file), controls: true, playsinline: true, preload: "metadata", ...handlers });

function resumed(player, { time, isPlaying } = {}) {
  // A browser pauses a player that fails, so `paused` does not tell what the user wants.
  player.onplay = () => void (player.isWanted = true);
  player.onpause = () => void (player.isWanted &&= Boolean(player.error));
  if (time) player.currentTime = time;
  if (isPlaying) player.play().catch(() => undefined); // a phone may insist on a tap
  return player;
}

/** A browser that lacks the codec of the picture, often HEVC, reports no error and plays only the sound. */
function videoOf(file, onerror) {
  const onloadedmetadata = ({ target }) => {
    if (target.videoWidth) return;
    const note = substitute(file, "This browser cannot play this video, only its sound. Download it to watch it.");
    note.append(playerOf("audio", file));
    target.replaceWith(note);
    stopLoading(target);
  };
  return playerOf("video", file, { onerror, onloadedmetadata });
}

/** End the download of a picture or film that is no longer needed, which would otherwise delay the next one. */
export function stopLoading(media) {
  media.onerror = null;
  media.removeAttribute("src");
  media.load?.();
}

// A GIF or WebP would lose its motion. The list of versions does not tell `hasThumbnail`, so its files are simply tried.
export const isScaled = (file) => file.hasThumbnail !== false && !["gif", "webp"].includes(extensionOf(file.path));

function imageOf(file, attributes) {
  const image = make("img", { alt: titleOf(file.path), "aria-busy": "true", ...attributes });
  image.addEventListener("load", () => image.removeAttribute("aria-busy"));
  return image;
}

export const originalOf = (file, onerror) => imageOf(file, { src: contentUrl(file), onerror });

/** Return the picture at the size of a screen. If the drive cannot scale it, the browser may still show the original. */
function pictureOf(file, onerror) {
  const showOriginal = ({ target }) => target.isConnected && target.replaceWith(originalOf(file, onerror));
  if (file.hasThumbnail !== false && extensionOf(file.path) === "webp") return webpOf(file, onerror, showOriginal);
  if (!isScaled(file)) return originalOf(file, onerror);
  return imageOf(file, { src: previewUrl(file), "data-scaled": "", onerror: showOriginal });
}

/** Browsers ignore the rotation in the EXIF data of a WebP, so a still picture with such data is shown as the drive has turned it. */
function webpOf(file, onerror, showOriginal) {
  const image = imageOf(file, { onerror });
  readRange(file, 0, WEBP_FLAGS_AT + 1).catch(() => new Uint8Array()).then((bytes) => {
    if (!image.onerror) return; // `stopLoading` was called meanwhile
    const flags = String.fromCharCode(...bytes.subarray(12, 16)) === "VP8X" ? bytes[WEBP_FLAGS_AT] : 0;
    const mayBeTurned = flags & WEBP_EXIF && !(flags & WEBP_ANIMATION);
    Object.assign(image, mayBeTurned ? { onerror: showOriginal, src: previewUrl(file) } : { src: contentUrl(file) });
  });
  return image;
}

/** Returns the text in `bytes`, with invalid ones replaced. Unlike TextDecoder, FileReader follows a byte order mark. */
function decoded(bytes) {
  return new Promise((resolve, reject) => {
    const reader = Object.assign(new FileReader(), { onload: () => resolve(reader.result), onerror: () => reject(reader.error) });
    reader.readAsText(new Blob([bytes]), "utf-8");
  });
}

function textOf(file) {
  const sheet = make("pre", { dir: "auto" });
  readRange(file, 0, TEXT_BYTES).then(decoded).then((text) => {
    if (text.includes("\0")) throw new Error("There is no preview for this kind of file.");
    sheet.textContent = file.size > TEXT_BYTES ? text.replace(/\ufffd$/, "") : text; // the range may end inside a character
    if (file.size > TEXT_BYTES) sheet.append(make("small", {}, `These are the first ${sizeText(TEXT_BYTES)}. Download the file to read the rest.`));
  }).catch((error) => sheet.replaceWith(substitute(file, error.message)));
  return sheet;
}

function substitute(file, reason, action) {
  action ??= make("button", { class: "primary", onclick: () => download([file]) }, icon("download"), `Download (${sizeText(file.size)})`);
  return make("div", { class: "placeholder" }, icon(kindOf(file.path)), reason && make("p", {}, reason), action);
}
