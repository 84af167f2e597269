/** Searches a browser profile for marked text. */
import { randomBytes } from "node:crypto";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { constants, inflateRawSync } from "node:zlib";

const PIECE = 12;
const GZIP = Buffer.from([0x1f, 0x8b, 8]);
const GZIP_HEADER_BYTES = 10;

/** Random letters. Snappy, which LevelDB and IndexedDB use, replaces only repeats, and so leaves them readable. */
export function newMarker(): string {
  return Array.from(randomBytes(4 * PIECE), (byte) => String.fromCharCode(97 + (byte % 26))).join("");
}

/** Any piece counts, because a block's end or a repeat can split a marker. Base64 has three alignments. */
function formsOf(marker: string): Buffer[] {
  return [0, 1, 2, PIECE, 2 * PIECE, 3 * PIECE].flatMap((start) => {
    const piece = marker.slice(start, start + PIECE);
    return [piece, btoa(piece)].flatMap((text) => [Buffer.from(text), Buffer.from(text, "utf16le")]);
  });
}

/** The file, and the gzip streams in it, as the HTTP cache stores them. */
function* contentsOf(file: Buffer): Generator<Buffer> {
  yield file;
  for (let at = file.indexOf(GZIP); at >= 0; at = file.indexOf(GZIP, at + 1)) {
    try {
      yield inflateRawSync(file.subarray(at + GZIP_HEADER_BYTES), { finishFlush: constants.Z_SYNC_FLUSH });
    } catch {
      // The bytes only looked like a header.
    }
  }
}

/** Returns a file for each marker that is found, by the marker's name. */
export async function findMarkers(profile: string, markers: Record<string, string>): Promise<Record<string, string>> {
  const found: Record<string, string> = {};
  const wanted = Object.entries(markers).map(([name, marker]) => ({ name, forms: formsOf(marker) }));
  for (const path of await readdir(profile, { recursive: true })) {
    const file = await readFile(join(profile, path)).catch(() => Buffer.alloc(0));
    for (const content of contentsOf(file))
      for (const { name, forms } of wanted) if (forms.some((form) => content.includes(form))) found[name] = path;
  }
  return found;
}
