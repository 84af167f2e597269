/** Notices shown while mail is sent, and on undo send. */
import type { App } from "../app.ts";
import { failureReason } from "../failure-reason.ts";
import { MethodError } from "../jmap/connection.ts";
import { SignedOut } from "../jmap/http.ts";
import { Canceled } from "../jmap/outbox.ts";
import { DraftSuperseded, FileTooLarge } from "../mail/composition.ts";
import { CreationRefused, PerhapsSent } from "../mail/submission.ts";
import { formatSize, t } from "../texts/index.ts";

export interface Sending {
  /** Resolves when the server has accepted the mail. */
  accepted: Promise<unknown>;
  /** Cancels sending. Resolves to false if it is too late. */
  cancel: () => Promise<boolean>;
  /** Notice shown once the server has accepted the mail. */
  doneText: string;
  /** Called if the mail is not sent to anyone, because it was refused or canceled. */
  onUnsent: () => void;
  /** Handles a refusal in place of `onUnsent` and the notice. */
  onRefused?: (text: string) => void;
}

/** Codes at the start of an SMTP reply; the group is the subject and detail of the enhanced one (RFC 3463 §2). */
const SMTP_CODES = /^\d{3}[ -](?:\d\.(\d+\.\d+) )?/;

/** Why a message was not sent, in plain words. The server's own words are added where only they explain it. */
export function sendFailure(error: unknown): string {
  if (error instanceof DraftSuperseded) return t("draftSuperseded");
  if (error instanceof FileTooLarge) {
    return t("attachmentsOverLimit", { name: error.message, size: formatSize(error.bytesMax) });
  }
  if (!(error instanceof MethodError) || error.details.reason === "recipientFull") return failureReason(error);
  const [codes, status] = SMTP_CODES.exec(error.message) ?? [];
  const words = codes ? error.message.slice(codes.length).trim() : "";
  const explained = (text: string) => (words ? `${text} ${t("serverSays", { reason: words })}` : text);
  const refused = error instanceof CreationRefused ? error.refusal.invalidRecipients : undefined;
  const addresses = refused?.join(", ");
  if (addresses && status === "2.2") return t("recipientFull", { addresses });
  if (addresses && status === "1.1") return t("recipientUnknown", { addresses });
  if (refused) return explained(t("recipientRefused", { addresses: refused.join(", ") }));
  if (error.type === "tooLarge" || status === "3.4") return t("messageTooLarge");
  if (error.type === "tooManyRecipients" || status === "5.3") return t("tooManyRecipients");
  if (error.type === "overQuota") return t("storageFull");
  if (error.type === "rateLimit") return explained(t("sendDeferred"));
  // An identity ends with the right to send from its address.
  const hasLostIdentity = error instanceof CreationRefused && error.refusal.properties?.includes("identityId");
  if (error.type === "forbiddenMailFrom" || hasLostIdentity) return explained(t("senderRefused"));
  return codes ? explained(t("messageRefused")) : failureReason(error);
}

export function followSending(app: App, { accepted, cancel, doneText, onUnsent, onRefused }: Sending): void {
  let isCanceled = false;
  const undo = () => {
    isCanceled = true;
    app.notify(t("takingBack"));
    // If the page closes before the cancellation reaches the server, the mail is sent.
    app.unsaved.add(accepted);
    cancel()
      .finally(() => app.unsaved.delete(accepted))
      .then(
        (wasCanceled) => {
          app.notify(t(wasCanceled ? "undone" : "tooLate"));
          if (wasCanceled) onUnsent();
        },
        (error) => app.reportFailure(error),
      );
  };
  app.notify(t("sending"), undo);
  const sending = app.notice.peek();
  accepted.then(
    () => {
      // Do not replace the undo notice of a later action.
      if (!isCanceled && [sending, null].includes(app.notice.peek())) app.notify(doneText, undo);
    },
    (error) => {
      if (isCanceled || error instanceof Canceled || error instanceof SignedOut) return;
      if (error instanceof PerhapsSent) return app.notify(t("perhapsSent"), undo);
      const text = t("notSent", { reason: sendFailure(error) });
      app.dismiss(sending);
      if (onRefused) return onRefused(text);
      onUnsent();
      app.notify(text);
    },
  );
}
