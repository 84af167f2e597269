/** Decoding of text files in the encodings that editors and spreadsheets use. */

/** Converts UTF-16 to UTF-8, and removes a byte order mark. Other encodings stay as they are. */
export function withoutUtf16(bytes: Uint8Array): Uint8Array {
  const [first, second, third] = bytes;
  if (first === 0xef && second === 0xbb && third === 0xbf) return bytes.subarray(3);
  const isLittle = (first === 0xff && second === 0xfe) || (first !== 0 && second === 0);
  const isBig = (first === 0xfe && second === 0xff) || (first === 0 && second !== 0);
  if (!isLittle && !isBig) return bytes;
  return new TextEncoder().encode(new TextDecoder(isLittle ? "utf-16le" : "utf-16be").decode(bytes));
}

/** Valid UTF-8 wins over a declared charset, which an editor that converts the file does not update. */
export function decodeText(bytes: Uint8Array, charset = "windows-1252"): string {
  for (const label of /2022/.test(charset) ? [charset] : ["utf-8", charset]) {
    try {
      return new TextDecoder(label, { fatal: label === "utf-8" }).decode(bytes);
    } catch {
      // The bytes are not UTF-8, or the charset is unknown.
    }
  }
  return new TextDecoder("windows-1252").decode(bytes);
}

export function isUtf8(bytes: Uint8Array): boolean {
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(bytes);
    return true;
  } catch {
    return false;
  }
}

/** True if text that was read as Windows-1252 has runs of accented letters, or signs within a word. */
export function looksMisdecoded(text: string): boolean {
  return /[¡-ÿ]{4}|[\x80-\x9fƒˆ˜]|[a-zÀ-ÿ][‚„†‡‰”¡-©¯-³¶¸¹¼-¿][a-zÀ-ÿ]|‚.‚/i.test(text);
}
