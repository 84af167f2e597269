/** Converts a message's content for the editor: for a reply, a forward, or a reopened draft. */
import { type Connection, MethodError } from "../jmap/connection.ts";
import type { BodyPart, Email, GetResponse } from "../jmap/types.ts";
import { normalizeHtml } from "../outgoing/normalize.ts";
import { picturesOf } from "../outgoing/pictures.ts";
import { type Attachment, attachmentOf, escapeHtml, fileOf, isLogo, newCid, textToHtml } from "./drafts.ts";
import { imagesByCid, loadImages } from "./embedded-images.ts";
import { decodedPart } from "./encoded-messages.ts";
import { fileName } from "./file-names.ts";
import { layOut, partsByCid } from "./message-parts.ts";

export interface QuotedContent {
  html: string;
  /** The pictures in `html`, each with its Content-ID, and the files. */
  attachments: Attachment[];
  hasOmissions?: boolean;
}

/** Long bodies are truncated for display, but must be sent in full. */
export async function withWholeText(connection: Connection, email: Email): Promise<Email> {
  if (!Object.values(email.bodyValues).some((value) => value.isTruncated)) return email;
  const args = { ids: [email.id], properties: ["bodyValues"], fetchTextBodyValues: true, fetchHTMLBodyValues: true };
  const { list } = await connection.call<GetResponse<Email>>("Email/get", args);
  if (!list[0]) throw new MethodError("originalGone");
  return { ...email, bodyValues: list[0].bodyValues };
}

/** `email` must be {@link withWholeText}. Without `hasFiles`, as for a reply, only the text and its inline images are included. */
export async function quotedContent(connection: Connection, email: Email, hasFiles: boolean): Promise<QuotedContent> {
  const images = await loadImages(connection, email);
  const embedded = imagesByCid(email, images);
  const byCid = partsByCid(email);
  const bodies = new Map<BodyPart, HTMLElement>();
  let hasOmissions = false;
  for (const segment of layOut(email, images, []).segments) {
    if (segment.kind !== "html") continue;
    const body = normalizeHtml(segment.text, { embedded, onOmission: () => (hasOmissions = true) });
    for (const image of body.querySelectorAll("img")) {
      const part = byCid.get(image.dataset.cid ?? "");
      if (part && !isLogo(part.cid)) image.alt ||= fileName(part);
    }
    bodies.set(segment.part, body);
  }
  const shown = [...bodies.values()].flatMap(picturesOf);
  const cids = new Set(shown.map(({ cid }) => cid));
  const pictures = [...byCid].flatMap(([cid, part]) => (cids.has(cid) ? attachmentOf(part, cid) : []));
  // These were `data:` URLs, and have no part yet.
  for (const picture of shown.filter(({ cid }) => !byCid.has(cid))) {
    const content = fileOf(picture);
    pictures.push({
      blobId: "",
      cid: picture.cid,
      name: content.name,
      type: content.type,
      size: content.size,
      content,
    });
  }
  const { segments, files } = layOut(email, images, cids);
  const html = segments.map((segment) => {
    if (segment.kind === "text") return textToHtml(segment.text.replace(/\r?\n$/, ""));
    if (segment.kind !== "image") return `<div>${bodies.get(segment.part)?.innerHTML}</div>`;
    if (!hasFiles) return "";
    const picture = attachmentOf(segment.part, newCid());
    pictures.push(picture);
    return `<div><img src="${segment.data}" data-cid="${picture.cid}" alt="${escapeHtml(picture.name)}"></div>`;
  });
  const others = hasFiles
    ? files.filter((file) => !pictures.some(({ blobId }) => blobId && blobId === file.blobId))
    : [];
  const decoded = await Promise.all(others.map((file) => decodedPart(connection, file)));
  // Drop a file's Content-ID: with one, recipients' clients would treat it as inline and not list it.
  const attachments = [...pictures, ...decoded.map((file) => attachmentOf(file, null))];
  const only = segments.length === 1 && segments[0] && bodies.get(segments[0].part);
  return { html: only ? only.innerHTML : html.join(""), attachments, hasOmissions };
}
