/** Decompresses the RTF body of an Outlook message (MS-OXRTFCP). */
import { ByteReader, type Bytes } from "./byte-reader.ts";

const COMPRESSED = 0x75465a4c;
const UNCOMPRESSED = 0x414c454d;

/** Initial content of the window, as the format defines it. */
const PRESET = new TextEncoder().encode(
  "{\\rtf1\\ansi\\mac\\deff0\\deftab720{\\fonttbl;}{\\f0\\fnil \\froman \\fswiss \\fmodern \\fscript \\fdecor " +
    "MS Sans SerifSymbolArialTimes New RomanCourier{\\colortbl\\red0\\green0\\blue0\r\n" +
    "\\par \\pard\\plain\\f0\\fs20\\b\\i\\u\\tab\\tx",
);

const WINDOW_BYTES = 4096;

/** RTF holds pictures in hexadecimal, so it can be much larger than its text. */
const RTF_BYTES_MAX = 32_000_000;

/** Throws if the data is damaged or too large. */
export function decompressRtf(bytes: Bytes): Bytes {
  const reader = new ByteReader(bytes);
  const [, size, format] = [reader.u32(), reader.u32(), reader.u32(), reader.u32()];
  if (format === UNCOMPRESSED) return reader.take(Math.min(size, reader.left));
  if (format !== COMPRESSED || size > RTF_BYTES_MAX) throw new RangeError("unreadable RTF");
  // The output follows the preset, so that both together serve as the window.
  const output = new Uint8Array(PRESET.length + size);
  output.set(PRESET);
  let end = PRESET.length;
  // The bit above the eight flags marks when they are used up.
  for (let flags = 1; end < output.length; flags >>= 1) {
    if (flags === 1) flags = reader.u8() | 0x100;
    if ((flags & 1) === 0) {
      output[end++] = reader.u8();
      continue;
    }
    const reference = (reader.u8() << 8) | reader.u8();
    const distance = (end - (reference >> 4)) & (WINDOW_BYTES - 1);
    if (distance === 0) break;
    const stop = Math.min(end + (reference & 0xf) + 2, output.length);
    for (; end < stop; end++) output[end] = output[end - distance] ?? 0;
  }
  return output.subarray(PRESET.length, end);
}
