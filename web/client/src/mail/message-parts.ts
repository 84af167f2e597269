/**
 * Assigns the leaf parts of a message to the text or to the list of files.
 *
 * Invariant: every leaf is shown or listed, except text that has a shown alternative. Reading and forwarding both use
 * this one assignment.
 */
import type { BodyPart, Email } from "../jmap/types.ts";
import { unflow } from "./flowed-text.ts";

/** Each shown part costs a frame or a download. Later ones are listed. */
const SHOWN_PARTS_MAX = 50;

export type Segment =
  { kind: "html" | "text"; part: BodyPart; text: string } | { kind: "image"; part: BodyPart; data: string };

export interface MessageLayout {
  /** Shown in this order. */
  segments: Segment[];
  /** All parts that are neither text nor shown by `cid:`. An image segment is among them, so that it can be saved. */
  files: BodyPart[];
}

/** `data:` URLs of the parts that the browser can display, by {@link partKey}. */
export type PartImages = ReadonlyMap<string, string>;

export function partKey(part: BodyPart): string {
  return part.partId ?? part.blobId ?? "";
}

function textOf(email: Email, part: BodyPart): string | undefined {
  const isText = ["text/plain", "text/html", "text/markdown"].includes(part.type);
  return isText ? email.bodyValues[part.partId ?? ""]?.value : undefined;
}

/** The HTML alternative of the body, unless it has no HTML to show. Either may mix text and media (RFC 8621 §4.1.4). */
export function bodyParts(email: Email): BodyPart[] {
  const hasHtml = email.htmlBody.some((part) => part.type === "text/html" && textOf(email, part)?.trim());
  return hasHtml || email.textBody.length === 0 ? email.htmlBody : email.textBody;
}

function leavesOf(part: BodyPart): BodyPart[] {
  return part.subParts?.length ? part.subParts.flatMap(leavesOf) : [part];
}

/** All leaves except the other alternative's text. The RFC's suggested algorithm omits some from all three lists. */
export function contentParts(email: Email): BodyPart[] {
  const forms = [...email.htmlBody, ...email.textBody];
  const texts = new Set(forms.filter((part) => textOf(email, part) !== undefined).map(partKey));
  const others = [...email.attachments, ...forms, ...(email.bodyStructure ? leavesOf(email.bodyStructure) : [])];
  const parts = [...bodyParts(email), ...others.filter((part) => !texts.has(partKey(part)))];
  return [...new Map(parts.map((part) => [partKey(part), part])).values()];
}

/** Parts by Content-ID. For duplicate ids, the first part wins. */
export function partsByCid(email: Email): Map<string, BodyPart> {
  const parts = contentParts(email).filter((part) => textOf(email, part) === undefined);
  return new Map(parts.toReversed().flatMap((part) => (part.cid ? [[part.cid, part]] : [])));
}

/** `shownCids` are the Content-IDs of the images that the HTML shows itself. */
export function layOut(email: Email, images: PartImages, shownCids: Iterable<string>): MessageLayout {
  const byCid = partsByCid(email);
  const embedded = new Set([...shownCids].flatMap((cid) => byCid.get(cid) ?? []).map(partKey));
  const segments = bodyParts(email)
    .slice(0, SHOWN_PARTS_MAX)
    .flatMap((part): Segment[] => {
      const [text, data] = [textOf(email, part), images.get(partKey(part))];
      if (text !== undefined && part.type === "text/html") return [{ kind: "html", part, text }];
      if (text !== undefined) return [{ kind: "text", part, text: unflow(text, part["header:Content-Type"]) }];
      return data && !embedded.has(partKey(part)) ? [{ kind: "image", part, data }] : [];
    });
  const texts = new Set(segments.filter(({ kind }) => kind !== "image").map(({ part }) => partKey(part)));
  const isFile = (part: BodyPart) => part.blobId && !texts.has(partKey(part)) && !embedded.has(partKey(part));
  return { segments, files: contentParts(email).filter(isFile) };
}

/** HTML of all shown parts. */
export function htmlTexts(email: Email): string[] {
  return layOut(email, new Map(), []).segments.flatMap((segment) => (segment.kind === "html" ? segment.text : []));
}

/** Text of all shown plain-text parts. */
export function plainTexts(email: Email): string[] {
  return layOut(email, new Map(), []).segments.flatMap((segment) => (segment.kind === "text" ? segment.text : []));
}
