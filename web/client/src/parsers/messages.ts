/** Requests to the parser workers, and their responses. */
import type { Email } from "../jmap/types.ts";

export interface UnpackRequest {
  format: "tnef" | "smime" | "mime";
  content: Blob;
}

export interface UnpackedFile {
  name: string | null;
  type: string;
  cid: string | null;
  content: Blob;
}

export interface Unpacked {
  /** `partial`: the container is intact, but holds more than this. */
  state: "whole" | "partial" | "damaged" | "encrypted";
  body: { type: "text/html" | "text/plain"; text: string } | null;
  files: UnpackedFile[];
  /** Present for a MIME message that has a header. */
  header?: Pick<Email, "from" | "to" | "cc" | "replyTo" | "subject" | "sentAt">;
}

/** Further files stay in their container. */
export const FILES_MAX = 500;

export function nothingUnpacked(state: Unpacked["state"]): Unpacked {
  return { state, body: null, files: [] };
}

/** Null if the document needs a password. */
export type PdfSummary = { pageCount: number; aspectRatio: number } | null;

export interface PdfPageRequest {
  /** Counted from 1. */
  page: number;
  widthPx: number;
}

export interface PdfPage {
  picture: ImageBitmap;
  text: string;
  /** True once the document has needed a font or character map that the webmail lacks. */
  isIncomplete: boolean;
}
