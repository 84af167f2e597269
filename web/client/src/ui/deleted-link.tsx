/** The side bar's link to "Recently deleted", and the sentence that says how long mail stays there. */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { Mailbox } from "../jmap/types.ts";
import { readKeepDays } from "../mail/deleted-mail.ts";
import type { MailStore } from "../mail/store.ts";
import { hashOf, START } from "../route.ts";
import { language, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Icon } from "./icons.tsx";

/** The answer for the user's own account. */
const policy = signal<{ store: MailStore; days: number } | null>(null);

/** Empty if mail that is deleted from this account or folder cannot be restored. */
export function keptNote(store: MailStore, mailbox?: Mailbox): string {
  const days = policy.value?.store === store && mailbox?.role !== "drafts" ? policy.value.days : 0;
  const period = days.toLocaleString(language.value, { style: "unit", unit: "day", unitDisplay: "long" });
  return days > 0 ? t("keptFor", { period }) : "";
}

export function DeletedLink({ onPick }: { onPick: () => void }) {
  const app = useApp();
  const { store } = app;
  useEffect(() => {
    // The link is mounted again whenever the folder above it changes.
    if (policy.peek()?.store === store) return;
    readKeepDays(store.connection).then(
      (days) => (policy.value = { store, days }),
      () => {},
    );
  }, [store]);
  if (!keptNote(store)) return null;
  return (
    <li>
      <a
        href={hashOf({ ...START, view: "deleted" })}
        aria-current={app.route.value.view === "deleted" ? "page" : undefined}
        onClick={(event) => {
          event.preventDefault();
          app.go({ view: "deleted" });
          onPick();
        }}
      >
        <Icon name="clock" />
        <span class="folder-name">{t("recentlyDeleted")}</span>
      </a>
    </li>
  );
}
