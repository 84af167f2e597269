/**
 * Copying and moving between accounts. The server cannot do both halves at once (RFC 8620 §5.4), so an original is
 * removed only after the server has confirmed its copy. An interruption leaves mail in both accounts, never in neither.
 */
import type { App } from "../app.ts";
import { type Connection, MethodError } from "../jmap/connection.ts";
import { newId } from "../jmap/outbox.ts";
import type { Id, SetError, SetResponse } from "../jmap/types.ts";
import type { BulkTargets } from "../selection.ts";
import { t } from "../texts/index.ts";
import { type BatchStep, changeBatch, type Plan, readStates } from "./bulk-change.ts";
import { removalFrom } from "./changes.ts";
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

/** Returns the ids of the confirmed copies by the ids of their originals, and the server's refusals. */
async function copyEmails({ from, to, mailboxId }: Transfer, ids: Id[]): Promise<[Map<Id, Id>, SetError[]]> {
  const originals = ids.map((id) => [newId(), id] as const);
  const create = Object.fromEntries(originals.map(([key, id]) => [key, { id, mailboxIds: { [mailboxId]: true } }]));
  const args = { fromAccountId: from.connection.accountId, accountId: to.connection.accountId, create };
  const [response] = await to.outbox.send((batch) => batch.call("Email/copy", args));
  const { created, notCreated }: Response = response?.[1] ?? {};
  const copies = new Map<Id, Id>();
  for (const [key, id] of originals) {
    const copyId = created?.[key]?.id;
    if (copyId) copies.set(id, copyId);
  }
  return [copies, Object.values(notCreated ?? {})];
}

export function startTransfer(app: App, transfer: Transfer, targets: BulkTargets, hasUndo = true): void {
  const { from, sourceId, to, mailboxId, isMove, text } = transfer;
  const copyIds: Id[] = [];
  let failure: "notCopied" | "notCopiedFull" | null = null;
  const plan: Plan = (email) =>
    (sourceId && sourceId in email.mailboxIds && removalFrom(sourceId, [email]).leaving.get(email.id)) || "destroy";
  const run: BatchStep["run"] = async (store, ids, chosen, outcome) => {
    const wanted = (await readStates(store, ids)).filter(chosen).map(({ id }) => id);
    if (wanted.length === 0) return;
    const [copies, refusals] = await copyEmails(transfer, wanted);
    copyIds.push(...copies.values());
    outcome.refused += wanted.length - copies.size;
    if (refusals.some(({ type }) => type === "overQuota")) failure = "notCopiedFull";
    else if (copies.size < wanted.length) failure ??= "notCopied";
    if (isMove && copies.size > 0) await changeBatch(store, [...copies.keys()], chosen, outcome);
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
