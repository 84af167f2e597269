/** Notices shown while mail is sent, and on undo send. */
import type { App } from "../app.ts";
import { failureReason } from "../failure-reason.ts";
import { Canceled } from "../jmap/outbox.ts";
import { PerhapsSent } from "../mail/submission.ts";
import { t } from "../texts/index.ts";

export interface Sending {
  /** Resolves when the server has accepted the mail. */
  accepted: Promise<unknown>;
  /** Cancels sending. Resolves to false if it is too late. */
  cancel: () => Promise<boolean>;
  /** Notice shown once the server has accepted the mail. */
  doneText: string;
  /** Called if the mail is not sent to anyone, because it was refused or canceled. */
  onUnsent: () => void;
}

export function followSending(app: App, { accepted, cancel, doneText, onUnsent }: Sending): void {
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
      if (isCanceled || error instanceof Canceled) return;
      if (error instanceof PerhapsSent) return app.notify(t("perhapsSent"), undo);
      onUnsent();
      app.notify(t("notSent", { reason: failureReason(error) }));
    },
  );
}
