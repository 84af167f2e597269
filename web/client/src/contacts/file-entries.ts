/** Vocabulary that the readers of vCard and CSV share. */
import { isAddress, parseAddresses } from "../mail/addresses.ts";
import { addTo, type Card, type Entry, valuesOf } from "./card.ts";

/** Reason why an entry of a file is skipped. */
export type Fault = "empty" | "cutOff" | "noStart" | "headings" | "quote" | "cells" | "size";

/** A card of a vCard file, or a row of a table. */
export interface FileEntry {
  /** The line on which it starts, from 1. */
  line: number;
  card: Card;
  fault?: Fault;
  /** Values that could not be read, and are kept in the card's note. */
  unread: string[];
}

export interface FileContent {
  entries: FileEntry[];
  /** Headings of the columns whose cells are kept in the notes. */
  otherColumns: string[];
}

/** The file is neither vCard nor a table with known headings. */
export class UnknownFormat extends Error {}

/** A file that was converted twice has two carriage returns. */
export const LINE_END = /\r{0,2}\n|\r/g;

export function addNote(card: Card, text: string): void {
  const [first] = valuesOf(card.notes);
  if (first) first.note += `\n${text}`;
  else addTo(card, "notes", { note: text });
}

/** Sets aside a value that does not fit its property, for the note and the report. */
export function keepUnread(entry: FileEntry, heading: string, value: string): void {
  entry.unread.push(`${heading}: ${value}`);
}

/** Adds the addresses of a value such as "Anna <anna@example.org>; anna@example.net". */
export function addEmails(entry: FileEntry, heading: string, value: string, rest: Entry): void {
  const found = parseAddresses(value);
  if (!found.every(({ email }) => isAddress(email))) keepUnread(entry, heading, value);
  for (const { name, email } of found.filter(({ email }) => isAddress(email))) {
    addTo(entry.card, "emails", { ...rest, address: email });
    if (name) entry.card.name ??= { full: name };
  }
}

/** JSContact wants a URI, but people write "www.example.org". */
export function asUri(text: string): string {
  return (/^[a-z][a-z\d+-]*:/i.test(text) ? text : `https://${text}`).replace(/\s/g, "%20");
}
