// Cut the first frame out of an MP4 or QuickTime file, as a video of its own. A browser that is given the whole file
// loads megabytes before it draws anything. The format is a tree of boxes, each with a length and a type (ISO 14496-12).

const BOXES_MAX = 64; // in one box, so that a malformed file costs few requests
const BOX_BYTES_MAX = 2 ** 20;
const FRAME_BYTES_MAX = 16 * 2 ** 20;
const FRAME_TICKS = 90_000;

/**
 * Return a Blob, or undefined if the file has another format, or no index of its frames.
 * `read(start, count)` returns bytes of the file, or fewer at its end.
 */
export async function firstFrameOfMp4(read, size) {
  const numberAt = async (at) => (await read(at, 4)).reduce((sum, byte) => 256 * sum + byte, 0);
  const longAt = async (at) => (await numberAt(at)) * 2 ** 32 + (await numberAt(at + 4));
  const textAt = async (at) => String.fromCharCode(...(await read(at, 4)));

  async function* boxesIn({ body, end }) {
    for (let start = body, count = 0; start + 8 <= end && count < BOXES_MAX; count++) {
      const [short, type] = [await numberAt(start), await textAt(start + 4)];
      const length = short === 1 ? await longAt(start + 8) : short || end - start;
      if (length < 8 || start + length > end) return;
      yield { type, start, body: start + (short === 1 ? 16 : 8), end: start + length };
      start += length;
    }
  }

  /** Return the first box in `parent` that has one of `types`. */
  async function find(parent, ...types) {
    if (!parent) return undefined;
    for await (const child of boxesIn(parent)) if (types.includes(child.type)) return child;
  }

  async function copy(parent, type) {
    const found = await find(parent, type);
    return found && found.end - found.start <= BOX_BYTES_MAX ? read(found.start, found.end - found.start) : "";
  }

  const file = { body: 0, end: size };
  const movie = await find(file, "moov");
  if (!movie) return undefined;
  for await (const track of boxesIn(movie)) {
    const media = track.type === "trak" && (await find(track, "mdia"));
    const handler = await find(media, "hdlr");
    if (!handler || (await textAt(handler.body + 8)) !== "vide") continue;
    const information = await find(media, "minf");
    const tables = await find(information, "stbl");
    const [sizes, offsets] = [await find(tables, "stsz"), await find(tables, "stco", "co64")];
    if (!sizes || !offsets || !(await numberAt(sizes.body + 8))) return undefined;
    const length = (await numberAt(sizes.body + 4)) || (await numberAt(sizes.body + 12)); // of all frames, or of the first
    const offset = await (offsets.type === "co64" ? longAt : numberAt)(offsets.body + 8);
    if (length > FRAME_BYTES_MAX) return undefined;

    // The copied boxes describe the codec and the rotation. The new tables list one frame.
    const brand = new Blob([await copy(file, "ftyp")]);
    const newTables = box("stbl",
      await copy(tables, "stsd"),
      box("stts", numbers(0, 1, 1, FRAME_TICKS)),
      box("stsc", numbers(0, 1, 1, 1, 1)),
      box("stsz", numbers(0, length, 1)),
      box("stco", numbers(0, 1, brand.size + 8)));
    const newInformation = box("minf", await copy(information, "vmhd"), await copy(information, "dinf"), newTables);
    const newMedia = box("mdia", await copy(media, "mdhd"), await copy(media, "hdlr"), newInformation);
    const newMovie = box("moov", await copy(movie, "mvhd"), box("trak", await copy(track, "tkhd"), newMedia));
    return new Blob([brand, box("mdat", await read(offset, length)), newMovie], { type: "video/mp4" });
  }
}

function numbers(...values) {
  const view = new DataView(new ArrayBuffer(4 * values.length));
  values.forEach((value, at) => view.setUint32(4 * at, value));
  return view;
}

function box(type, ...parts) {
  const body = new Blob(parts);
  return new Blob([numbers(8 + body.size), type, body]);
}
