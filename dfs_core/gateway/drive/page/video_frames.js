// Draw the first frame of a video for its tile. A browser has few decoders, so only a small copy of the frame is kept.

import { make } from "./elements.js";
import { extensionOf } from "./kinds.js";
import { firstFrameOfMp4 } from "./mp4_excerpt.js";
import { contentUrl, readRange } from "./server.js";

const SHORTER_SIDE = 320;
const KEPT_MAX = 100;
const READ_BYTES_MIN = 32 * 1024;
const BEGINNINGS_BYTES = [256, 512, 768, 1024, 2048].map((kib) => kib * 1024);
const PATIENCE_MS = 60_000;
const COPY_PAUSES_MS = [10, 30, 100, 300, 1000, 3000];
const kept = new Map(); // by URL, the oldest first, so that scrolling back loads nothing

/** Return a canvas, or undefined if the browser cannot decode the video. Throws the error of a failed request. */
export async function frameOf(file, signal) {
  const url = contentUrl(file);
  const frame = kept.has(url) ? kept.get(url) : await loadFrame(file, signal);
  kept.delete(url);
  kept.set(url, frame);
  if (kept.size > KEPT_MAX) kept.delete(kept.keys().next().value);
  return frame;
}

async function loadFrame(file, signal) {
  const read = readerOf(file, signal);
  const excerpt = await firstFrameOfMp4(read, file.size);
  if (excerpt) return draw(excerpt);
  // WebM and other formats for streaming play from their beginning alone.
  const type = extensionOf(file.path) === "webm" ? "video/webm" : "video/mp4";
  let beginning = new Blob();
  for (const end of BEGINNINGS_BYTES) {
    beginning = new Blob([beginning, await read(beginning.size, end - beginning.size)], { type });
    const frame = await draw(beginning);
    if (frame || end >= file.size) return frame;
  }
}

/** Return a function that reads ranges of `file`. It reads ahead, so that neighbouring ones share a request. */
function readerOf(file, signal) {
  const ranges = [];
  return async (start, count) => {
    const end = Math.min(start + count, file.size);
    if (start >= end) return new Uint8Array();
    let range = ranges.find((each) => each.start <= start && end <= each.start + each.bytes.length);
    if (!range) {
      range = { start, bytes: await readRange(file, start, Math.max(count, READ_BYTES_MIN), signal) };
      ranges.push(range);
    }
    return range.bytes.subarray(start - range.start, end - range.start);
  };
}

async function draw(blob) {
  const video = make("video", { src: URL.createObjectURL(blob), playsinline: true });
  video.muted = true;
  let patience;
  try {
    return await new Promise((resolve, reject) => {
      // Only a seek makes every browser decode a frame. Without a width, it could play only the sound.
      video.onloadedmetadata = () => (video.videoWidth ? (video.currentTime = 0.001) : resolve(undefined));
      video.onseeked = () => resolve(copyOf(video));
      video.onerror = () => resolve(undefined);
      // Browsers load no video while the page is in the background.
      patience = setTimeout(() => reject(Object.assign(new Error("The video did not load."), { isTemporary: true })), PATIENCE_MS);
    });
  } finally {
    clearTimeout(patience);
    URL.revokeObjectURL(video.src);
    video.removeAttribute("src");
    video.load();
  }
}

async function copyOf(video) {
  const scale = Math.min(1, SHORTER_SIDE / Math.min(video.videoWidth, video.videoHeight));
  const [width, height] = [video.videoWidth, video.videoHeight].map((side) => Math.round(side * scale));
  const canvas = make("canvas", { width, height });
  const context = canvas.getContext("2d");
  context.imageSmoothingQuality = "high";
  context.drawImage(video, 0, 0, width, height);
  // A busy browser ends the seek before it has the frame, and draws nothing. The attempts are limited, because a frame
  // can also be transparent.
  for (const pauseMs of COPY_PAUSES_MS) {
    if (context.getImageData(0, 0, width, height).data.some(Boolean)) break;
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    context.drawImage(video, 0, 0, width, height);
  }
  return canvas;
}
