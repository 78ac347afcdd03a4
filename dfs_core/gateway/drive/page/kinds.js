// The kinds of files, which select the icon and the preview. HTML and SVG count as text, so only their source is shown.

import { isFolder } from "./paths.js";

const EXTENSIONS = {
  picture: "avif bmp gif heic heif jpeg jpg png webp",
  video: "3gp avi m2ts m4v mkv mov mp4 mpg mts ogv webm wmv",
  audio: "aac flac m4a mp3 oga ogg opus wav",
  pdf: "pdf",
  text: "c cfg conf cpp css csv go h htm html ics ini java js json log md py rs rst sh sql srt svg tex toml ts tsv txt vcf xml yaml yml",
};
const KINDS = new Map(Object.entries(EXTENSIONS).flatMap(([kind, all]) => all.split(" ").map((one) => [one, kind])));

export const extensionOf = (path) => path.split(".").at(-1).toLowerCase();
export const kindOf = (path) => (isFolder(path) ? "folder" : (KINDS.get(extensionOf(path)) ?? "file"));
export const isPictureOrVideo = (path) => ["picture", "video"].includes(kindOf(path));

/** Tell whether a file is of a kind that cameras and exports put beside photos: data, or without a preview, as .xmp and RAW. */
export const isSidecar = (path) => kindOf(path) === "file" || ["json", "srt", "xml"].includes(extensionOf(path));
