// Collect what the user has chosen or dropped. A source is {path, file}; a folder has no file, and its path is relative.

/** Chromium turns a backslash in the name into a slash of the relative path. */
const chosenPath = ({ name, webkitRelativePath }) => (webkitRelativePath.slice(0, -name.length) + name).normalize();

export const chosenSources = (files) => [...files].map((file) => ({ path: chosenPath(file), file }));

/** Return the files and the empty folders of a drop. Call it during the event, after which the browser hides them. */
export async function droppedSources(transfer) {
  const items = [...transfer.items].filter((item) => item.kind === "file");
  const dropped = items.map((item) => [item.webkitGetAsEntry(), item.getAsFile()]);
  const sources = [];
  for (const [entry, file] of dropped) {
    if (entry?.isDirectory) await collect(entry, "", sources);
    else if (file) sources.push(...chosenSources([file]));
  }
  return sources;
}

async function collect(entry, parent, sources) {
  const path = parent + entry.name.normalize();
  const unreadable = (reject) => () => reject(new Error(`Nothing was uploaded, because the browser cannot read “${path}”.`));
  if (entry.isFile) {
    sources.push({ path, file: await new Promise((resolve, reject) => entry.file(resolve, unreadable(reject))) });
    return;
  }
  const reader = entry.createReader();
  const before = sources.length;
  // Each call returns at most 100 entries.
  for (let some; (some = await new Promise((resolve, reject) => reader.readEntries(resolve, unreadable(reject)))).length; ) {
    for (const child of some) await collect(child, `${path}/`, sources);
  }
  if (sources.length === before) sources.push({ path: `${path}/` });
}
