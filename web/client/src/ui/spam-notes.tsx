/** The reason for the spam filter's verdict on a message, and its warning of an impostor. */
import { useMemo } from "preact/hooks";
import type { Email } from "../jmap/types.ts";
import { spamVerdict } from "../mail/spam-verdict.ts";
import { t } from "../texts/index.ts";
import { isSenderBlocked } from "./blocked-senders.tsx";
import { useApp } from "./context.ts";
import { Icon } from "./icons.tsx";

/** Outside Junk, the reason is one of the message's details. */
export function SpamNotes({ email, hasDetails }: { email: Email; hasDetails: boolean }) {
  const app = useApp();
  const verdict = useMemo(() => spamVerdict(email.headers), [email.id]);
  const { mailboxIds } = app.shown.email(email.id) ?? email;
  const isInJunk = (app.shown.mailboxByRole("junk")?.id ?? "") in mailboxIds;
  function explanation() {
    if (isInJunk && isSenderBlocked(app, email)) return t("junkBlocked");
    if (!verdict || !(isInJunk || hasDetails)) return null;
    if (isInJunk && !verdict.isSpam) return t("junkMoved");
    return t(verdict.isSpam ? "spamBecause" : "hamBecause", { reason: t(`because.${verdict.reason}`) });
  }
  const text = explanation();
  return (
    <>
      {text && <p class="message-note spam-reason">{text}</p>}
      {verdict?.warning && (
        <p class="warning sender-warning">
          <Icon name="warning" />
          {t(verdict.warning, { address: email.from?.[0]?.email || t("noSender") })}
        </p>
      )}
    </>
  );
}
