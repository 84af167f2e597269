/** Reads a file of contacts. Its content decides the format, because names and media types are unreliable. */
import { binaryString } from "../parsers/byte-reader.ts";
import { decodeText, isUtf8, looksMisdecoded, withoutUtf16 } from "../text-encoding.ts";
import { titleOf } from "./card.ts";
import { readCsv } from "./csv-reader.ts";
import { addNote, type FileContent } from "./file-entries.ts";
import { readVCards } from "./vcard-reader.ts";

/** Throws `UnknownFormat`. */
export function readContactFile(content: Uint8Array): FileContent {
  const bytes = withoutUtf16(content);
  const binary = binaryString(bytes);
  const start = binary.search(/^[ \t]*BEGIN:[ \t]*VCARD[ \t]*$/im);
  // After an odd number of quotes, the line is part of a table's cell.
  const isVCard = start >= 0 && binary.slice(0, start).split('"').length % 2 === 1;
  const read = isVCard ? { entries: readVCards(binary), otherColumns: [] } : readCsv(decodeText(bytes));
  for (const { card, unread } of read.entries) if (unread.length > 0) addNote(card, unread.join("\n"));
  for (const entry of isUtf8(bytes) ? [] : read.entries) {
    if (looksMisdecoded(titleOf(entry.card))) entry.fault ??= "encoding";
  }
  return read;
}
