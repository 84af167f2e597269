/** Reads a MIME message that exists only in the browser, so that `Email/parse` cannot. */
import PostalMime, { type Address, type Email } from "postal-mime";
import type { EmailAddress } from "../jmap/types.ts";
import type { Bytes } from "./byte-reader.ts";
import { FILES_MAX, type Unpacked } from "./messages.ts";

function flattened(addresses: Address[] | undefined): EmailAddress[] | null {
  const mailboxes = addresses?.flatMap((address) => address.group ?? address);
  return mailboxes?.map(({ name, address }) => ({ name: name || null, email: address ?? "" })) ?? null;
}

function headerOf({ from, to, cc, replyTo, subject, date }: Email): Unpacked["header"] {
  return {
    from: flattened(from && [from]),
    to: flattened(to),
    cc: flattened(cc),
    replyTo: flattened(replyTo),
    subject: subject ?? null,
    sentAt: date && Date.parse(date) ? date : null,
  };
}

export async function readMime(bytes: Bytes): Promise<Unpacked> {
  // Some signers omit the header, and the empty line after it.
  const hasHeader = /^(From .*\r?\n)?[!-9;-~]+:/.test(new TextDecoder().decode(bytes.subarray(0, 1_000)));
  const message = hasHeader ? bytes : new Blob(["\r\n", bytes]);
  const email = await PostalMime.parse(message, { forceRfc822Attachments: true });
  const { html, text, attachments } = email;
  const body: Unpacked["body"] = html?.trim()
    ? { type: "text/html", text: html }
    : text?.trim()
      ? { type: "text/plain", text }
      : null;
  const files = attachments.slice(0, FILES_MAX).map(({ filename, mimeType, contentId, content }) => ({
    name: filename,
    type: mimeType,
    cid: contentId ?? null,
    content: new Blob([content as BlobPart]),
  }));
  const isPartial = attachments.length > FILES_MAX || (!body && files.length === 0);
  return { state: isPartial ? "partial" : "whole", body, files, ...(hasHeader && { header: headerOf(email) }) };
}
