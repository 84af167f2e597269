/** Dialog that shares one of the user's folders. Each change takes effect at once. */
import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { failureReason } from "../failure-reason.ts";
import { sleep } from "../jmap/http.ts";
import type { Id, Mailbox } from "../jmap/types.ts";
import { findGrantees, LEVELS, type Level, levelOf, type Principal, readPrincipals, setGrant } from "../mail/grants.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { IconButton } from "./icons.tsx";
import { Initials } from "./initials.tsx";
import { useLoaded } from "./loaded.ts";

/** Pause in typing after which the server is asked. */
const TYPING_MS = 150;

function nameOf(principal: Principal | undefined): string {
  if (!principal) return t("unknownUser");
  return principal.id === "anyone" ? t("everyoneAt", { domain: principal.name }) : principal.name;
}

function Person({ principal }: { principal: Principal | undefined }) {
  const [name, email] = [nameOf(principal), principal?.email];
  return (
    <>
      <Initials address={{ name: name === email ? null : name, email: email ?? "" }} />
      <span class="person">
        <bdi>{name}</bdi>
        {email && email !== name && <small class="muted">{email}</small>}
      </span>
    </>
  );
}

interface LevelSelectProps {
  label: string;
  level: Level | undefined;
  disabled?: boolean;
  onChange: (level: Level) => void;
}

function LevelSelect({ label, level, disabled = false, onChange }: LevelSelectProps) {
  return (
    <select
      aria-label={label}
      value={level ?? ""}
      disabled={disabled}
      onChange={(event) => onChange(event.currentTarget.value as Level)}
    >
      {!level && <option value="">{t("access.custom")}</option>}
      {LEVELS.map((known) => (
        <option key={known} value={known}>
          {t(`access.${known}`)}
        </option>
      ))}
    </select>
  );
}

/** Nothing is shared by Enter alone: the best match for a half-typed name may be the wrong person. */
function NewGrant({ onGrant }: { onGrant: (to: Principal, level: Level) => Promise<boolean> }) {
  const { connection } = useApp();
  const typed = useSignal("");
  const level = useSignal<Level>("read");
  const input = useRef<HTMLInputElement>(null);
  const text = typed.value.trim();
  const found = useLoaded(text, async () => {
    await sleep(TYPING_MS);
    return text && text === typed.peek().trim() ? findGrantees(connection, text) : [];
  });
  async function grant(principal: Principal) {
    input.current?.focus();
    if ((await onGrant(principal, level.value)) && typed.peek().trim() === text) typed.value = "";
  }
  return (
    <>
      <div class="grant-new">
        <label>
          {t("shareWith")}
          <input
            ref={input}
            value={typed.value}
            placeholder={t("nameOrAddress")}
            dir="auto"
            autocomplete="off"
            maxLength={200}
            autofocus
            onInput={(event) => (typed.value = event.currentTarget.value)}
          />
        </label>
        <LevelSelect label={t("access")} level={level.value} onChange={(chosen) => (level.value = chosen)} />
      </div>
      <p class="hint">{t(`accessHint.${level.value}`)}</p>
      <div aria-live="polite">
        {text && !found?.length && found !== undefined && <p>{t(found ? "nobodyFound" : "loadFailed")}</p>}
        <ul class="grants">
          {found?.map((principal) => (
            <li key={principal.id}>
              <Person principal={principal} />
              <button
                type="button"
                class="primary"
                aria-label={`${t("shareNow")}: ${nameOf(principal)}`}
                onClick={() => void grant(principal)}
              >
                {t("shareNow")}
              </button>
            </li>
          ))}
        </ul>
      </div>
    </>
  );
}

export function ShareDialog({ mailbox, onClose }: { mailbox: Mailbox; onClose: () => void }) {
  const app = useApp();
  const failure = useSignal("");
  const heading = useRef<HTMLHeadingElement>(null);
  const principals = useRef(new Map<Id, Principal>()).current;
  const grants = Object.entries(app.store.grants.value.get(mailbox.id) ?? {});
  const ids = grants.map(([id]) => id);
  // Another client may have changed them.
  const isCurrent = useLoaded(mailbox.id, () => app.store.refreshGrants().then(() => true));
  const isLoaded = useLoaded(ids.join(), async () => {
    for (const principal of await readPrincipals(app.connection, ids)) principals.set(principal.id, principal);
    return true;
  });

  async function change(id: Id, level: Level | null): Promise<boolean> {
    failure.value = "";
    try {
      await setGrant(app.store, mailbox, id, level);
      return true;
    } catch (error) {
      failure.value = t("refused", { reason: failureReason(error) });
      return false;
    }
  }

  const row = ([id, rights]: (typeof grants)[number]) => {
    const principal = principals.get(id);
    const name = nameOf(principal);
    const remove = () => {
      // The button is about to disappear.
      heading.current?.focus();
      void change(id, null);
    };
    return (
      <li key={id}>
        <Person principal={principal} />
        <LevelSelect
          label={`${t("access")}: ${name}`}
          level={levelOf(rights)}
          disabled={principal?.type !== "individual"}
          onChange={(level) => void change(id, level)}
        />
        <IconButton icon="close" label={t("removeItem", { name })} onClick={remove} />
      </li>
    );
  };
  return (
    <Dialog title={t("shareTitle", { folder: mailboxName(mailbox) })} onClose={onClose}>
      <div class="fields sharing">
        <NewGrant onGrant={({ id }, level) => change(id, level)} />
        <p class="form-message" role="alert">
          {failure.value}
        </p>
        <h3 ref={heading} tabIndex={-1}>
          {t("whoHasAccess")}
        </h3>
        {isCurrent && ids.length === 0 && <p class="muted">{t("notShared")}</p>}
        {(isCurrent === null || isLoaded === null) && <p class="warning">{t("loadFailed")}</p>}
        <ul class="grants" aria-label={t("whoHasAccess")} aria-live="polite">
          {grants.filter(([id]) => isLoaded !== undefined || principals.has(id)).map(row)}
        </ul>
        <p class="hint">{t("shareHint")}</p>
      </div>
    </Dialog>
  );
}
