/**
 * Mail on its way out. The server holds it back for some seconds (RFC 4865), in which it can be taken back: once the
 * server has answered, the mail goes whatever becomes of the browser.
 */
import { type Arguments, type Batch, type Invocation, MethodError } from "../jmap/connection.ts";
import { newId, type Outbox, TakenBack } from "../jmap/outbox.ts";
import type { EmailAddress, Id, Identity, SetResponse } from "../jmap/types.ts";
import { withoutDuplicates } from "./addresses.ts";

/** The ten seconds for which undo is offered, and time for its request while a node dies. */
const HOLD_SECONDS = 15;

export interface SubmissionPlan {
  identity: Identity;
  recipients: EmailAddress[];
  /** A saved draft, with the patches that make it sent mail and a draft again; or an Email object to create. */
  email: { draftId: Id; onSent: Arguments; onTakenBack: Arguments } | { create: object };
  /** Adds calls to the request, which may leave after the page is gone. */
  follow?: (batch: Batch) => void;
}

function setResponse(responses: Invocation[], name: string): Partial<SetResponse<{ id: Id }>> {
  return responses.find((candidate) => candidate[0] === name)?.[1] ?? {};
}

/** Blobs for whose lack an email was not created (RFC 8621 §4.6). */
export function missingBlobs(responses: Invocation[], creationId: string): Id[] {
  return setResponse(responses, "Email/set").notCreated?.[creationId]?.notFound ?? [];
}

/** Created object of a response, or the error that stood in its way. */
export function createdId(responses: Invocation[], name: string, creationId: string): Id {
  const { created, notCreated } = setResponse(responses, name);
  const id = created?.[creationId]?.id;
  if (id) return id;
  const error = notCreated?.[creationId];
  throw new MethodError(error?.type ?? "serverFail", error?.description ?? undefined);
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
  /** Its id, once the server has the mail. */
  readonly accepted: Promise<Id>;
  private readonly creationId = newId();

  constructor(
    private readonly outbox: Outbox,
    private readonly plan: SubmissionPlan,
  ) {
    const draftId = "draftId" in plan.email ? plan.email.draftId : null;
    const responses = outbox.send((batch) => this.addCalls(batch), 0, this.creationId, draftId);
    this.accepted = responses.then((all) => submissionId(all, this.creationId));
  }

  private addCalls(batch: Batch): void {
    const { creationId } = this;
    const { identity, recipients, email, follow } = this.plan;
    const envelope = {
      mailFrom: { email: identity.email, parameters: { HOLDFOR: `${HOLD_SECONDS}` } },
      rcptTo: withoutDuplicates(recipients).map((recipient) => ({ email: recipient.email })),
    };
    if ("create" in email) batch.call("Email/set", { create: { [`${creationId}e`]: email.create } });
    const emailId = "create" in email ? `#${creationId}e` : email.draftId;
    batch.call("EmailSubmission/set", {
      create: { [creationId]: { emailId, identityId: identity.id, envelope } },
      onSuccessUpdateEmail: "create" in email ? null : { [`#${creationId}`]: email.onSent },
    });
    follow?.(batch);
  }

  /** Resolves to false if it is too late. */
  async takeBack(): Promise<boolean> {
    this.outbox.takeBack(this.creationId);
    const id = await this.accepted.catch((error) => {
      if (error instanceof PerhapsSent) return error.id;
      if (error instanceof TakenBack || error instanceof MethodError) return null;
      // After any other failure the mail may still go.
      throw error;
    });
    if (!id) return true;
    const { email } = this.plan;
    const then =
      "create" in email ? { onSuccessDestroyEmail: [id] } : { onSuccessUpdateEmail: { [id]: email.onTakenBack } };
    const args = { update: { [id]: { undoStatus: "canceled" } }, ...then };
    const responses = await this.outbox.send((batch) => batch.call("EmailSubmission/set", args));
    const refusal = setResponse(responses, "EmailSubmission/set").notUpdated?.[id];
    if (refusal && refusal.type !== "cannotUnsend")
      throw new MethodError(refusal.type, refusal.description ?? undefined);
    return !refusal;
  }
}
