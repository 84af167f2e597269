/** Decoding of users' text files: by the byte order mark, the chosen encoding, or as UTF-8. Nothing is guessed. */

/** Encodings in which spreadsheets save plain CSV, each with languages that use it. */
export const ENCODINGS = {
  "windows-1252": ["en", "de", "fr", "es"],
  "windows-1250": ["pl", "cs", "hu"],
  "windows-1251": ["ru", "uk"],
  macintosh: ["en", "de", "fr", "es"],
  shift_jis: ["ja"],
  gbk: ["zh-Hans"],
  big5: ["zh-Hant"],
  "euc-kr": ["ko"],
};

/** The bytes are not valid in their encoding, so the user must choose another. */
export class UnknownEncoding extends Error {}

/** Returns the encoding that a byte order mark declares. `TextDecoder` only removes the mark. */
export function markedEncoding(bytes: Uint8Array): string | undefined {
  const mark = bytes.subarray(0, 2).join();
  return { "239,187": "utf-8", "255,254": "utf-16le", "254,255": "utf-16be" }[mark];
}

/** Returns null if the bytes are invalid, or the encoding is unknown. */
export function decodeText(bytes: Uint8Array, encoding: string): string | null {
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    return null;
  }
}
