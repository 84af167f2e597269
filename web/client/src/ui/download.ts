/** Attachments are always saved to disk, whatever their type, and never opened in this page's origin. */
import type { App } from "../app.ts";
import type { BodyPart, Id } from "../jmap/types.ts";
import { downloadPart } from "../mail/encoded-messages.ts";

const downloadUrls = new Set<string>();

/** True for the URL of a file that is being saved. Pasted HTML must not attach it. */
export function isDownloadUrl(url: string): boolean {
  return downloadUrls.has(`blob:${new URL(url).pathname}`);
}

/** The server accepts the cookie only with a custom header, which a plain link to it cannot send. */
export async function saveFile(content: Promise<Blob>, name: string): Promise<void> {
  const blob = await content;
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([blob], { type: "application/octet-stream" }));
  downloadUrls.add(link.href);
  link.download = name;
  link.click();
  setTimeout(() => {
    URL.revokeObjectURL(link.href);
    downloadUrls.delete(link.href);
  }, 60_000);
}

/** Saves a blob, and tells the user if that fails. */
export function startSaving(app: App, blobId: Id | null, name: string): void {
  const content = app.shown.connection.download(blobId ?? "", name, "application/octet-stream");
  saveFile(content, name).catch((error) => app.reportFailure(error));
}

export function startSavingPart(app: App, part: BodyPart, name: string): void {
  saveFile(downloadPart(app.shown.connection, part, name), name).catch((error) => app.reportFailure(error));
}
