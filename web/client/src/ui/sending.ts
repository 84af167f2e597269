/** What the user is told while mail goes out, and when it is taken back. */
import type { App } from "../app.ts";
import { failureReason } from "../failure-reason.ts";
import { TakenBack } from "../jmap/outbox.ts";
import { PerhapsSent } from "../mail/submission.ts";
import { t } from "../texts/index.ts";

export interface Sending {
  /** Resolves when the server has the mail. */
  accepted: Promise<unknown>;
  /** Resolves to false if it is too late. */
  takeBack: () => Promise<boolean>;
  /** What is said once the server has it. */
  doneText: string;
  /** Called if nobody gets the mail: it was refused, or taken back. */
  onUnsent: () => void;
}

export function followSending(app: App, { accepted, takeBack, doneText, onUnsent }: Sending): void {
  let isTakenBack = false;
  const undo = () => {
    isTakenBack = true;
    app.notify(t("takingBack"));
    // The mail goes if the page does so before the server has heard this.
    app.unsaved.add(accepted);
    takeBack()
      .finally(() => app.unsaved.delete(accepted))
      .then(
        (isBack) => {
          app.notify(t(isBack ? "undone" : "tooLate"));
          if (isBack) onUnsent();
        },
        (error) => app.reportFailure(error),
      );
  };
  app.notify(t("sending"), undo);
  const sending = app.notice.peek();
  accepted.then(
    () => {
      // A later step of the user keeps its own undo.
      if (!isTakenBack && [sending, null].includes(app.notice.peek())) app.notify(doneText, undo);
    },
    (error) => {
      if (isTakenBack || error instanceof TakenBack) return;
      if (error instanceof PerhapsSent) return app.notify(t("perhapsSent"), undo);
      onUnsent();
      app.notify(t("notSent", { reason: failureReason(error) }));
    },
  );
}
