/** Reads the text and the files of a `winmail.dat`. */
import { ByteReader, type Bytes, binaryString } from "./byte-reader.ts";
import { decompressRtf } from "./compressed-rtf.ts";
import { FILES_MAX, type Unpacked, type UnpackedFile } from "./messages.ts";
import { readRtf } from "./rtf.ts";
import { isTnef, PROPERTY, type Properties, TnefStream, TYPE } from "./tnef-stream.ts";

/** Classes of plain mail. Appointments, contacts, tasks and receipts have their details in other properties. */
const MAIL_CLASS = /^(IPM(\.Note\b.*|\.Microsoft Mail\.Note|\.Post)?)?$/i;

/** An embedded object starts with the id of its interface. */
const INTERFACE_ID_BYTES = 16;

/** Windows counts time in steps of 100 ns from the year 1601. */
const WINDOWS_EPOCH_MS = Date.UTC(1601, 0, 1);

function numberOf(properties: Properties, id: number): number | undefined {
  const bytes = properties.get(id)?.bytes;
  if (bytes?.length !== 4 && bytes?.length !== 8) return undefined;
  const reader = new ByteReader(bytes);
  return reader.u32() + (reader.left > 0 ? reader.u32() * 2 ** 32 : 0);
}

/** Wraps an embedded Outlook message in a MIME message, which loses nothing of it. */
function embeddedMessage(bytes: Bytes): Omit<UnpackedFile, "cid"> {
  const stream = new TnefStream(bytes);
  const field = (id: number) => stream.text(stream.message, id).replace(/\p{Cc}/gu, " ");
  // Inside Exchange, the sender's address is a directory name.
  const addresses = [field(PROPERTY.senderSmtpAddress), field(PROPERTY.senderAddress)];
  const address = addresses.find((text) => /^[^\s<>@]+@[^\s<>@]+$/.test(text));
  const name = `"${field(PROPERTY.senderName).replace(/["\\]/g, "\\$&")}"`;
  const time = numberOf(stream.message, PROPERTY.submitTime);
  const header = [
    address && `From: ${name} <${address}>`,
    time && `Date: ${new Date(WINDOWS_EPOCH_MS + time / 10_000).toUTCString()}`,
    `Subject: ${field(PROPERTY.subject)}`,
    "MIME-Version: 1.0",
    "Content-Type: application/ms-tnef; name=winmail.dat",
    "Content-Transfer-Encoding: base64",
  ];
  const body = btoa(binaryString(bytes)).replace(/.{1,76}/g, "$&\r\n");
  const content = new Blob([header.filter(Boolean).join("\r\n"), "\r\n\r\n", body]);
  return { name: field(PROPERTY.subject) || null, type: "message/rfc822", content };
}

/** Null for an attachment without content, such as a link to a file. */
function fileOf(stream: TnefStream, properties: Properties): UnpackedFile | null {
  const data = properties.get(PROPERTY.data);
  if (!data) return null;
  const text = (id: number) => stream.text(properties, id).trim();
  const bytes = data.bytes.subarray(data.type === TYPE.object ? INTERFACE_ID_BYTES : 0);
  if (data.type === TYPE.object && isTnef(bytes)) return { ...embeddedMessage(bytes), cid: null };
  const path = text(PROPERTY.longFileName) || text(PROPERTY.shortFileName) || text(PROPERTY.displayName);
  return {
    name: path.split(/[\\/]/).at(-1) || null,
    type: text(PROPERTY.mediaType),
    cid: text(PROPERTY.contentId) || null,
    content: new Blob([bytes]),
  };
}

/** The best form of the text. Rich text is also a file, which has its formatting and pictures. */
function bodyOf(stream: TnefStream): Pick<Unpacked, "body" | "files"> {
  const { message } = stream;
  const html = stream.text(message, PROPERTY.html, numberOf(message, PROPERTY.htmlCodePage));
  if (html.trim()) return { body: { type: "text/html", text: html }, files: [] };
  const compressed = message.get(PROPERTY.compressedRtf)?.bytes;
  const rtf = compressed && stream.attempt(() => decompressRtf(compressed));
  const content = rtf && stream.attempt(() => readRtf(rtf));
  if (content?.source === "html") return { body: { type: "text/html", text: content.text }, files: [] };
  const text = content?.text.trimEnd() || stream.text(message, PROPERTY.body).trimEnd();
  const isRich = rtf && content?.source === "rtf" && (text !== "" || binaryString(rtf).includes("\\pict"));
  return {
    body: text ? { type: "text/plain", text } : null,
    files: isRich ? [{ name: "message.rtf", type: "application/rtf", cid: null, content: new Blob([rtf]) }] : [],
  };
}

export function readTnef(bytes: Bytes): Unpacked {
  const stream = new TnefStream(bytes);
  const { attachments } = stream;
  const files = attachments.slice(0, FILES_MAX).flatMap((properties) => fileOf(stream, properties) ?? []);
  const isMail = MAIL_CLASS.test(stream.text(stream.message, PROPERTY.messageClass));
  const isWhole = isMail && files.length === attachments.length;
  const { body, files: bodyFiles } = bodyOf(stream);
  return { state: stream.isDamaged ? "damaged" : isWhole ? "whole" : "partial", body, files: [...files, ...bodyFiles] };
}
