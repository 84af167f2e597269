/** Blocking and unblocking senders, and the list of those who are blocked. */
import { useRef } from "preact/hooks";
import type { App } from "../app.ts";
import type { Email } from "../jmap/types.ts";
import { isAddress } from "../mail/addresses.ts";
import { blockedSenders, isBlockRule, withBlocked, withoutBlocked } from "../mail/blocked-senders.ts";
import { senderVerdict } from "../mail/header-fields.ts";
import { missingFolders } from "../mail/rule-folders.ts";
import type { Rule } from "../mail/rule-script.ts";
import { t } from "../texts/index.ts";
import type { MenuCommand } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { Group } from "./settings-group.tsx";

/** True if new mail from the email's sender goes to Junk. */
export function isSenderBlocked(app: App, { from }: Email): boolean {
  const scripts = app.filters.scripts.value;
  if (app.shown.isShared || !scripts?.isRunning) return false;
  return blockedSenders(scripts.rules).includes(from?.[0]?.email.toLowerCase() ?? "");
}

/** The menu's command for the email's sender. Users cannot block themselves. */
export function blockCommands(app: App, email: Email): MenuCommand[] {
  const address = email.from?.[0]?.email.toLowerCase() ?? "";
  if (isSenderBlocked(app, email)) return [[t("unblockSender"), () => run(app, unblock(app, address))]];
  if (!isAddress(address) || app.identities.value.some((own) => own.email.toLowerCase() === address)) return [];
  return [[t("blockSender"), () => run(app, block(app, address, senderVerdict(email) === "failed"))]];
}

export function BlockedSenders({ rules }: { rules: Rule[] }) {
  const app = useApp();
  const hint = useRef<HTMLParagraphElement>(null);
  const [missing] = rules.filter(isBlockRule).flatMap((rule) => missingFolders(rule, app.filters.paths.value));
  function remove(address: string) {
    // The button disappears, and would take the focus with it.
    hint.current?.focus({ preventScroll: true });
    run(app, unblock(app, address));
  }
  return (
    <Group title={t("blockedSenders")}>
      <p class="muted" ref={hint} tabIndex={-1}>
        {t("blockedSendersHint")}
      </p>
      {missing !== undefined && <p class="warning">{t("ruleFolderMissing", { path: missing })}</p>}
      <ul class="rules blocked-senders">
        {blockedSenders(rules).map((address) => (
          <li key={address}>
            <bdi class="rule-text">{address}</bdi>
            <button type="button" aria-label={`${t("unblock")}: ${address}`} onClick={() => remove(address)}>
              {t("unblock")}
            </button>
          </li>
        ))}
      </ul>
    </Group>
  );
}

async function block(app: App, address: string, isForged: boolean): Promise<void> {
  const confirm = (text: string) => app.confirm(t("blockSender"), text);
  if (isForged && !(await confirm(t("blockForged", { address })))) return;
  await app.filters.load();
  const { own, foreign, isRunning } = app.filters.scripts.peek() ?? {};
  const mustActivate = !isRunning && (own || foreign);
  const question = foreign ? t("blockAfterScript", { name: foreign.name }) : t("blockTurnsRulesOn");
  if (mustActivate && !(await confirm(question))) return;
  await saveBlocked(app, address);
  if (mustActivate) await app.filters.activate();
  app.notify(t("senderBlocked", { address }), () => run(app, saveUnblocked(app, address)));
}

async function unblock(app: App, address: string): Promise<void> {
  await saveUnblocked(app, address);
  app.notify(t("senderUnblocked", { address }), () => run(app, saveBlocked(app, address)));
}

async function saveBlocked(app: App, address: string): Promise<void> {
  const junk = await app.store.roleMailbox("junk");
  await app.filters.changeRules((rules) => withBlocked(rules, address, junk.id));
}

function saveUnblocked(app: App, address: string): Promise<void> {
  return app.filters.changeRules((rules) => withoutBlocked(rules, address));
}

function run(app: App, change: Promise<void>): void {
  change.catch((error) => app.reportFailure(error));
}
