/** Windows code pages, by which TNEF and RTF name their charsets. */

export const WESTERN = 1252;

const LABELS: Record<number, string> = {
  866: "ibm866",
  932: "shift_jis",
  936: "gbk",
  949: "euc-kr",
  950: "big5",
  1200: "utf-16le",
  10000: "macintosh",
  20866: "koi8-r",
  21866: "koi8-u",
  38598: "iso-8859-8-i",
  50220: "iso-2022-jp",
  50221: "iso-2022-jp",
  50222: "iso-2022-jp",
  51932: "euc-jp",
  51949: "euc-kr",
  54936: "gb18030",
  65001: "utf-8",
};

/** Code page 28591 is ISO 8859-1, and so on. */
const ISO_8859 = 28590;

/** An unknown code page is read as Western. */
export function decoderOf(codePage: number): TextDecoder {
  const isIso = codePage > ISO_8859 && codePage <= ISO_8859 + 16;
  try {
    return new TextDecoder(LABELS[codePage] ?? (isIso ? `iso-8859-${codePage - ISO_8859}` : `windows-${codePage}`));
  } catch {
    return new TextDecoder("windows-1252");
  }
}
