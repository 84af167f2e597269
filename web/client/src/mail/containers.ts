/**
 * Replaces `winmail.dat` and opaquely signed S/MIME by their text and files.
 *
 * Invariant: a container leaves the list of files only if all of its content is shown or listed. Unpacked parts exist
 * only in the browser, so reading them needs no right to write, and no space on the server.
 */
import type { Connection } from "../jmap/connection.ts";
import type { BodyPart, Email } from "../jmap/types.ts";
import type { Unpacked, UnpackedFile, UnpackRequest } from "../parsers/messages.ts";
import { ParserWorker } from "../parsers/parser-worker.ts";
import type { Attachment } from "./drafts.ts";
import { downloadPart } from "./encoded-messages.ts";
import { bodyParts, contentParts, partKey, plainTexts } from "./message-parts.ts";
import { sanitizeHtml } from "./sanitized-html.ts";
import { BODY_ARGUMENTS } from "./store.ts";

/** Includes nested ones. Further containers are listed as files. */
const CONTAINERS_MAX = 4;

/** Longer texts are not compared, so both are shown. */
const COMPARED_LENGTH_MAX = 1_000_000;

const STATE_NOTES = { partial: "containerPartial", damaged: "containerDamaged", encrypted: "encryptedSmime" } as const;

/** Key of a text that tells the reader about a container. */
export type ContainerNote =
  (typeof STATE_NOTES)[keyof typeof STATE_NOTES] | "containerFailed" | "signatureUnchecked" | "encryptedPgp";

function formatOf({ type, name, content }: BodyPart): UnpackRequest["format"] | undefined {
  if (/^application\/(vnd\.)?ms-tnef$/.test(type) || name?.toLowerCase() === "winmail.dat") return "tnef";
  // Outlook keeps a clear-signed message as one file in winmail.dat.
  if (content && type === "multipart/signed") return "mime";
  // RFC 8551 §3.10. Under another name, it is a signed document that its reader wants as it is.
  const isSmime = name ? /^smime\.p7m$/i.test(name) : /^application\/(x-)?pkcs7-mime$/.test(type);
  return isSmime ? "smime" : undefined;
}

export function hasContainer(email: Email): boolean {
  return contentParts(email).some(formatOf);
}

/** Recognises PGP/MIME (RFC 3156 §4) and inline PGP. */
export function isPgpEncrypted(email: Email): boolean {
  return (
    contentParts(email).some(({ type }) => type === "application/pgp-encrypted") ||
    plainTexts(email).some((text) => /^-----BEGIN PGP MESSAGE-----\s*$/m.test(text))
  );
}

async function read(connection: Connection, part: BodyPart, format: UnpackRequest["format"]): Promise<Unpacked> {
  const content = await downloadPart(connection, part, "container");
  const worker = new ParserWorker("unpack");
  return worker.ask<Unpacked>({ format, content } satisfies UnpackRequest).finally(() => worker.stop());
}

function partOf({ name, type, cid, content }: UnpackedFile): BodyPart {
  const id = `unpacked-${crypto.randomUUID()}`;
  const isValid = /^(multipart\/signed|(?!multipart\/)[\w.+-]+\/[\w.+-]+)$/i.test(type);
  return {
    partId: id,
    blobId: id,
    size: content.size,
    name: name?.replace(/[\p{Cc}\p{Bidi_Control}]/gu, "") || null,
    type: isValid ? type.toLowerCase() : "application/octet-stream",
    charset: null,
    disposition: null,
    cid: cid?.replace(/[^!-;=?-~]/g, "") || null,
    content,
  };
}

function visibleText(html: string): string {
  const { body } = sanitizeHtml(html);
  for (const style of body.querySelectorAll("style")) style.remove();
  return body.textContent ?? "";
}

/** True if `plain` is empty or repeats `body`, apart from the list markers and links that Outlook adds to text. */
function isRepetition(plain: string, body: NonNullable<Unpacked["body"]>): boolean {
  if (plain.trim() === "" || plain.trim() === body.text.trim()) return true;
  if (plain.length + body.text.length > COMPARED_LENGTH_MAX) return false;
  const letters = (text: string) => text.replace(/<(https?|mailto|tel):[^<>]*>|\[cid:[^[\]]*\]|[^\p{L}\p{N}]/gu, "");
  const all = letters(body.type === "text/html" ? visibleText(body.text) : body.text);
  let [position, matched] = [0, 0];
  for (const line of plain.split("\n")) {
    const words = letters(line.replace(/^\s*(\w{1,3}[.)]|o)\s/, ""));
    const found = all.indexOf(words, position);
    if (found < 0) return false;
    position = found + words.length;
    matched += words.length;
  }
  // A short remark can occur in a long text by chance.
  return matched > all.length / 2;
}

/** Adds a container's content to the email. Outlook repeats the text outside of it, which is then shown only once. */
function merged(email: Email, { body, files }: Unpacked, removed: BodyPart | null, lengthMax: number): Email {
  const isKept = (part: BodyPart) => !removed || partKey(part) !== partKey(removed);
  const shown = bodyParts(email).filter(isKept);
  const others = contentParts(email).filter((part) => isKept(part) && !shown.includes(part));
  const bodyValues = { ...email.bodyValues };
  if (body) {
    // Later texts are footers.
    const first = shown.find(({ type }) => type === "text/plain");
    const outer = first && bodyValues[partKey(first)];
    const part = partOf({ name: null, type: body.type, cid: null, content: new Blob([body.text]) });
    bodyValues[partKey(part)] = { value: body.text.slice(0, lengthMax), isTruncated: body.text.length > lengthMax };
    if (outer && !outer.isTruncated && isRepetition(outer.value, body)) shown[shown.indexOf(first)] = part;
    else shown.push(part);
  }
  const attachments = [...others, ...files.map(partOf)];
  return { ...email, bodyStructure: undefined, textBody: shown, htmlBody: shown, attachments, bodyValues };
}

/** The email with its containers opened. Without `isWhole`, long texts are truncated for display. */
export async function unpackContainers(
  connection: Connection,
  packed: Email,
  isWhole = false,
): Promise<{ email: Email; notes: ContainerNote[] }> {
  const lengthMax = isWhole ? Number.POSITIVE_INFINITY : BODY_ARGUMENTS.maxBodyValueBytes;
  const notes = new Set<ContainerNote>();
  const tried = new Set<string>();
  let email = packed;
  while (tried.size < CONTAINERS_MAX) {
    const part = contentParts(email).find((part) => formatOf(part) && !tried.has(partKey(part)));
    const format = part && formatOf(part);
    if (!part || !format) break;
    tried.add(partKey(part));
    const unpacked = await read(connection, part, format).catch(() => null);
    if (!unpacked) {
      notes.add("containerFailed");
      continue;
    }
    if (unpacked.state !== "whole") notes.add(STATE_NOTES[unpacked.state]);
    if (format !== "tnef" && (unpacked.body || unpacked.files.length > 0)) notes.add("signatureUnchecked");
    email = merged(email, unpacked, unpacked.state === "whole" ? part : null, lengthMax);
  }
  return { email, notes: [...notes] };
}

/** Parses an attached message in the browser; null if it is no message. */
export async function parseLocally(connection: Connection, part: BodyPart): Promise<Email | null> {
  const unpacked = await read(connection, part, "mime");
  if (!unpacked.header) return null;
  const empty = { id: partKey(part), textBody: [], htmlBody: [], attachments: [], bodyValues: {} };
  return merged({ ...empty, ...unpacked.header } as unknown as Email, unpacked, null, BODY_ARGUMENTS.maxBodyValueBytes);
}

/** Uploads the unpacked files, so that a draft can refer to them. */
export async function uploadUnpacked(connection: Connection, attachments: Attachment[]): Promise<Attachment[]> {
  const uploaded: Attachment[] = [];
  // One at a time, because the server limits concurrent uploads.
  for (const { content, ...attachment } of attachments) {
    const upload = content && (await connection.upload(content, () => {}, new AbortController().signal));
    const type = attachment.type.replace(/^multipart\/.*/, "application/octet-stream");
    uploaded.push(upload ? { ...attachment, type, blobId: upload.blobId } : attachment);
  }
  return uploaded;
}
