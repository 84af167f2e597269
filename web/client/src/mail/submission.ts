/**
 * Mail submission. The server holds a message for a few seconds (RFC 4865) to allow undo send. Once the server has
 * accepted it, the message is sent even if the browser closes.
 */
import { type Arguments, type Batch, type Invocation, MethodError } from "../jmap/connection.ts";
import { Canceled, newId, type Outbox } from "../jmap/outbox.ts";
import type { EmailAddress, Id, Identity, SetError, SetResponse } from "../jmap/types.ts";
import { withoutDuplicates } from "./addresses.ts";

/** The ten-second undo window, plus time for the undo request to survive a node failure. */
export const HOLD_SECONDS = 15;

export interface SubmissionPlan {
  identity: Identity;
  recipients: EmailAddress[];
  /** A saved draft, with the patches that mark it as sent and revert it to a draft; or an Email object to create. */
  email: { draftId: Id; onSent: Arguments; onCanceled: Arguments } | { create: object };
  /** When the server is to send the mail; by default, after the undo window. */
  sendAt?: Date | null;
}

function setResponse(responses: Invocation[], name: string): Partial<SetResponse<{ id: Id }>> {
  return responses.find((candidate) => candidate[0] === name)?.[1] ?? {};
}

/** Missing blobs that prevented an email from being created (RFC 8621 §4.6). */
export function missingBlobs(responses: Invocation[], creationId: string): Id[] {
  return setResponse(responses, "Email/set").notCreated?.[creationId]?.notFound ?? [];
}

/** The server has refused to create an object. */
export class CreationRefused extends MethodError {
  constructor(readonly refusal: SetError & { invalidRecipients?: string[] }) {
    super(refusal.type, refusal.description ?? undefined, refusal);
  }
}

/** Id of the object that a response created; throws if the creation failed. */
export function createdId(responses: Invocation[], name: string, creationId: string): Id {
  const { created, notCreated } = setResponse(responses, name);
  const id = created?.[creationId]?.id;
  if (id) return id;
  throw new CreationRefused(notCreated?.[creationId] ?? { type: "serverFail" });
}

/** Error for mail that the server has refused after it had queued it for some or all recipients. */
export class PerhapsSent extends Error {
  constructor(
    readonly id: Id,
    reason: string,
  ) {
    super(reason);
  }
}

function submissionId(responses: Invocation[], creationId: string): Id {
  const error = setResponse(responses, "EmailSubmission/set").notCreated?.[creationId];
  if (error?.existingId) throw new PerhapsSent(error.existingId, error.description ?? error.type);
  return createdId(responses, "EmailSubmission/set", creationId);
}

export class Submission {
  /** Resolves to the submission's id once the server has accepted the mail. */
  readonly accepted: Promise<Id>;

  constructor(
    private readonly outbox: Outbox,
    private readonly plan: SubmissionPlan,
    /** Submissions with the same plan and id send the mail once. */
    private readonly creationId = newId(),
  ) {
    const draftId = "draftId" in plan.email ? plan.email.draftId : null;
    const responses = outbox.send((batch) => this.addCalls(batch), 0, this.creationId, draftId);
    this.accepted = responses.then((all) => submissionId(all, this.creationId));
  }

  private addCalls(batch: Batch): void {
    const { creationId } = this;
    const { identity, recipients, email, sendAt } = this.plan;
    const parameters = sendAt ? { HOLDUNTIL: `${sendAt.toISOString().slice(0, 19)}Z` } : { HOLDFOR: `${HOLD_SECONDS}` };
    const envelope = {
      mailFrom: { email: identity.email, parameters },
      rcptTo: withoutDuplicates(recipients).map((recipient) => ({ email: recipient.email })),
    };
    if ("create" in email) batch.call("Email/set", { create: { [`${creationId}e`]: email.create } });
    const emailId = "create" in email ? `#${creationId}e` : email.draftId;
    batch.call("EmailSubmission/set", {
      create: { [creationId]: { emailId, identityId: identity.id, envelope } },
      onSuccessUpdateEmail: "create" in email ? null : { [`#${creationId}`]: email.onSent },
    });
  }

  /** Cancels the submission. Resolves to false if it is too late. */
  async cancel(): Promise<boolean> {
    this.outbox.cancel(this.creationId);
    const id = await this.accepted.catch((error) => {
      if (error instanceof PerhapsSent) return error.id;
      if (error instanceof Canceled || error instanceof MethodError) return null;
      // After any other error, the mail may still be sent.
      throw error;
    });
    if (!id) return true;
    const { email } = this.plan;
    const then =
      "create" in email ? { onSuccessDestroyEmail: [id] } : { onSuccessUpdateEmail: { [id]: email.onCanceled } };
    return cancelSubmission(this.outbox, id, then);
  }
}

/** Resolves to false if it is too late. `onSuccess` says what becomes of the email (RFC 8621 §7.5). */
export async function cancelSubmission(outbox: Outbox, id: Id, onSuccess: Arguments): Promise<boolean> {
  const args = { update: { [id]: { undoStatus: "canceled" } }, ...onSuccess };
  const responses = await outbox.send((batch) => batch.call("EmailSubmission/set", args));
  const refusal = setResponse(responses, "EmailSubmission/set").notUpdated?.[id];
  if (refusal && refusal.type !== "cannotUnsend") throw MethodError.of(refusal);
  return !refusal;
}
