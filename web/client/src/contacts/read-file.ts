/** Reads a file of contacts. Its content decides the format, because names and media types are unreliable. */
import { binaryString } from "../parsers/byte-reader.ts";
import { decodeText, markedEncoding, UnknownEncoding } from "../text-encoding.ts";
import { readCsv } from "./csv-reader.ts";
import { addNote, type FileContent } from "./file-entries.ts";
import { readVCards } from "./vcard-reader.ts";

/** Throws `UnknownFormat` or `UnknownEncoding`. A byte order mark takes precedence over `encoding`. */
export function readContactFile(bytes: Uint8Array, encoding = "utf-8"): FileContent {
  const marked = markedEncoding(bytes);
  const text = decodeText(bytes, marked ?? encoding);
  // A vCard is decoded after it is unfolded, and each of its values may name a charset.
  const binary = binaryString(marked && text !== null ? new TextEncoder().encode(text) : bytes);
  const start = binary.search(/^(\xef\xbb\xbf)?[ \t]*BEGIN:[ \t]*VCARD[ \t]*$/im);
  // After an odd number of quotes, the line is part of a table's cell.
  const isVCard = start >= 0 && binary.slice(0, start).split('"').length % 2 === 1;
  if (!isVCard && text === null) throw new UnknownEncoding();
  const read = isVCard ? { entries: readVCards(binary, encoding), otherColumns: [] } : readCsv(text ?? "");
  for (const { card, unread } of read.entries) if (unread.length > 0) addNote(card, unread.join("\n"));
  return read;
}
