/**
 * Copying and moving between accounts. The server removes an original once it has stored the copy (RFC 8620 §5.4). Both
 * halves are one request, which the outbox repeats until it is answered, so an interrupted move is completed.
 */
import type { App } from "../app.ts";
import { type Arguments, type Connection, MethodError } from "../jmap/connection.ts";
import { newId } from "../jmap/outbox.ts";
import type { Id, SetResponse } from "../jmap/types.ts";
import type { BulkTargets } from "../selection.ts";
import { t } from "../texts/index.ts";
import { type BatchStep, type Plan, readStates } from "./bulk-change.ts";
import { patchOf, removalFrom } from "./changes.ts";
import type { Attachment } from "./drafts.ts";
import { inParts, type MailStore } from "./store.ts";

/** Emails per request. The server writes each one anew, and must answer before the request times out. */
const COPY_EMAILS = 20;

export interface Transfer {
  from: MailStore;
  /** The folder that a move takes the mail out of; null for all of its folders. */
  sourceId: Id | null;
  to: MailStore;
  mailboxId: Id;
  isMove: boolean;
  /** The notice after the last batch. */
  text: string;
}

type Response = Partial<SetResponse<{ id: Id }>>;

/** `onSuccess` says what becomes of the originals. Returns the copies' ids, their refusals, and how many originals stay. */
async function copyEmails({ from, to, mailboxId }: Transfer, ids: Id[], onSuccess: Arguments) {
  const create = Object.fromEntries(ids.map((id) => [newId(), { id, mailboxIds: { [mailboxId]: true } }]));
  const args = { fromAccountId: from.connection.accountId, accountId: to.connection.accountId, create, ...onSuccess };
  const [response, removal] = await to.outbox.send((batch) => batch.call("Email/copy", args));
  const { created, notCreated }: Response = response?.[1] ?? {};
  const { notUpdated, notDestroyed }: Response = removal?.[1] ?? {};
  const copies = Object.values(created ?? {}).map(({ id }) => id);
  const notRemoved = Object.values({ ...notUpdated, ...notDestroyed }).filter(({ type }) => type !== "notFound");
  const staying = removal?.[0] === "error" ? copies.length : notRemoved.length;
  return { copies, refusals: Object.values(notCreated ?? {}), staying };
}

export function startTransfer(app: App, transfer: Transfer, targets: BulkTargets, hasUndo = true): void {
  const { from, sourceId, to, mailboxId, isMove, text } = transfer;
  const copyIds: Id[] = [];
  let failure: "notCopied" | "notCopiedFull" | null = null;
  const plan: Plan = (email) =>
    (sourceId && sourceId in email.mailboxIds && removalFrom(sourceId, [email]).leaving.get(email.id)) || "destroy";
  const run: BatchStep["run"] = async (store, ids, chosen, outcome) => {
    const emails = (await readStates(store, ids)).filter(chosen);
    // An email that is in other folders too only leaves this one.
    const leaving = isMove && sourceId ? emails.filter((email) => plan(email) !== "destroy") : [];
    const groups = [
      [emails.filter((email) => !leaving.includes(email)), { onSuccessDestroyOriginal: isMove }],
      [leaving, { onSuccessUpdateOriginal: patchOf({ mailboxIds: { [sourceId ?? ""]: false } }) }],
    ] as const;
    for (const [group, onSuccess] of groups) {
      const wanted = group.map(({ id }) => id);
      if (wanted.length === 0) continue;
      const { copies, refusals, staying } = await copyEmails(transfer, wanted, onSuccess);
      copyIds.push(...copies);
      outcome.refused += wanted.length - copies.length + staying;
      if (refusals.some(({ type }) => type === "overQuota")) failure = "notCopiedFull";
      else if (copies.length < wanted.length) failure ??= "notCopied";
    }
  };
  const mayReturn =
    sourceId !== null && from.mayIn("mayAddItems", sourceId) && to.mayIn("mayRemoveItems", mailboxId) && isMove;
  const undo = () => {
    const back = { from: to, sourceId: mailboxId, to: from, mailboxId: sourceId ?? "", isMove, text: t("undone") };
    startTransfer(app, back, { ids: Promise.resolve(copyIds), includes: () => true }, false);
  };
  app.jobs.start({
    ...targets,
    store: from,
    plan,
    step: { size: COPY_EMAILS, run },
    text,
    refusedText: (count) => t(failure ?? "bulkRefused", { count }),
    undoLoaded: hasUndo && mayReturn ? undo : null,
  });
}

/** Copies files into the user's own account (RFC 8620 §6.3), so that a draft does not depend on a share. */
export async function ownCopies(own: Connection, fromAccountId: Id, files: Attachment[]): Promise<Attachment[]> {
  const copied: Record<Id, Id> = {};
  const stored = new Set(files.flatMap(({ blobId, content }) => (content ? [] : blobId)));
  for (const blobIds of inParts([...stored], own.limits.maxObjectsInSet)) {
    const call = own.separateBatch().call<{ copied: Record<Id, Id> | null }>("Blob/copy", { fromAccountId, blobIds });
    Object.assign(copied, (await call.result).copied);
  }
  return files.map((file) => {
    const blobId = file.content ? file.blobId : copied[file.blobId];
    if (!blobId) throw new MethodError("fileNotCopied", file.name);
    return { ...file, blobId };
  });
}
