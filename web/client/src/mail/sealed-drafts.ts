/** The encrypted form of drafts and their files in IndexedDB. Plain records of version 0.3.0 are still read. */
import type { Bytes } from "../session/cipher.ts";
import type { Vault } from "../session/vault.ts";
import type { StoredDraft } from "./composition.ts";

type DraftRecord = Bytes | StoredDraft;
type FileRecord = { about: Bytes; content: Bytes } | File;

export async function sealDraft({ cipher, accountId }: Vault, stored: StoredDraft): Promise<DraftRecord> {
  return cipher ? cipher.seal(JSON.stringify({ accountId, stored })) : stored;
}

export async function openDraft({ cipher, accountId }: Vault, record: DraftRecord): Promise<StoredDraft> {
  if (!cipher || "draft" in record) return record as StoredDraft;
  const withDates = (key: string, value: string) => (key === "sendAt" && value ? new Date(value) : value);
  const opened = JSON.parse(await cipher.openText(record), withDates);
  const stored: StoredDraft = opened.stored;
  if (opened.accountId === accountId) return stored;
  // The account was removed and restored, so the stored ids may now belong to other mail.
  const draft = { ...stored.draft, origin: null, threadId: null, pendingQuote: null };
  return { ...stored, draft, emailId: null, earlierIds: [], unanswered: null, sending: null, isStale: true };
}

export async function sealFile({ cipher }: Vault, file: File): Promise<FileRecord> {
  if (!cipher) return file;
  const about = await cipher.seal(JSON.stringify([file.name, file.type]));
  return { about, content: await cipher.seal(await file.arrayBuffer()) };
}

export async function openFile({ cipher }: Vault, record: FileRecord): Promise<File> {
  if (!cipher || record instanceof File) return record as File;
  const [name, type] = JSON.parse(await cipher.openText(record.about));
  return new File([await cipher.open(record.content)], name, { type });
}
