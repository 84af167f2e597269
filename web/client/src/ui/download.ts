/** Attachments are always saved to disk, whatever their type, and never opened in this page's origin. */
import type { App } from "../app.ts";
import type { Id } from "../jmap/types.ts";

async function saveFile(app: App, blobId: Id, name: string): Promise<void> {
  // The server accepts the cookie only with a custom header, which a plain link cannot send.
  const blob = await app.connection.download(blobId, name, "application/octet-stream");
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([blob], { type: "application/octet-stream" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/** Saves a blob, and tells the user if that fails. */
export function startSaving(app: App, blobId: Id | null, name: string): void {
  saveFile(app, blobId ?? "", name).catch((error) => app.reportFailure(error));
}
