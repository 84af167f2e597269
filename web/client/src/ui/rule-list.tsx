/** The rules in the order in which they run, and any other script that runs with them or instead of them. */
import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import type { Mailbox } from "../jmap/types.ts";
import { isBlockRule } from "../mail/blocked-senders.ts";
import type { Scripts } from "../mail/filters.ts";
import { labelName } from "../mail/labels.ts";
import { forwardTargets } from "../mail/rule-checks.ts";
import { missingFolders } from "../mail/rule-folders.ts";
import { type Action, type Condition, lacksSpamGuard, type Rule } from "../mail/rule-script.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { folderLabel } from "./folder-select.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { newRule } from "./rule-editor.tsx";
import { Group } from "./settings-group.tsx";

/** Blocked senders have their own list. */
const isListed = (rule: Rule) => !isBlockRule(rule);

function conditionText({ field, header, operator, value }: Condition): string {
  const subject = field === "header" ? header : t(`field.${field}`);
  return `${subject} ${t(`operator.${operator}`)} ${field === "size" ? value : t("quoted", { text: value })}`;
}

function actionText(action: Action, mailboxes: Mailbox[]): string {
  const verb = t(`action.${action.type}`);
  if (action.type === "forward") return `${verb} ${action.address}`;
  if (action.type === "label") return `${verb} ${labelName(action.keyword)}`;
  if (!("path" in action)) return verb;
  const mailbox = mailboxes.find(({ id }) => id === action.mailboxId);
  return `${verb} ${mailbox ? folderLabel(mailbox, mailboxes) : action.path}`;
}

function summary({ match, conditions, actions, neverJunk }: Rule, mailboxes: Mailbox[]): string {
  const tests = conditions.map(conditionText).join(` ${t(match === "all" ? "and" : "or")} `) || t("everyMessage");
  const effects = actions.map((action) => actionText(action, mailboxes));
  if (neverJunk) effects.push(t("ruleNeverJunk"));
  return `${tests}: ${effects.join(", ") || t("ruleStop")}`;
}

function RuleItem({ rule, rules, onRemoved }: { rule: Rule; rules: Rule[]; onRemoved: () => void }) {
  const app = useApp();
  const { filters } = app;
  const item = useRef<HTMLLIElement>(null);
  /** State of the checkbox while its change is being saved. */
  const pending = useSignal<boolean | null>(null);
  const index = rules.indexOf(rule);
  const { name } = rule;
  const blocked = filters.blockedTargetsOf(rule);
  const max = filters.redirectsMax;
  const report = (error: unknown) => app.reportFailure(error);

  async function enable(isEnabled: boolean) {
    pending.value = isEnabled;
    await filters.enableRules([rule.id], isEnabled).catch(report);
    if (pending.value === isEnabled) pending.value = null;
  }

  async function move(step: 1 | -1, button: HTMLButtonElement) {
    await filters.moveRule(rule.id, step, rules[index + step]?.id ?? "");
    const moved = filters.scripts.value?.rules.filter(isListed) ?? [];
    app.notify(
      t("ruleMoved", { name, position: moved.findIndex(({ id }) => id === rule.id) + 1, count: moved.length }),
    );
    // The button loses the focus if its element is moved or disabled.
    requestAnimationFrame(() => {
      if (document.activeElement !== button && document.activeElement !== document.body) return;
      (button.disabled ? item.current?.querySelector<HTMLElement>(".reorder:enabled") : button)?.focus();
    });
  }

  async function remove() {
    const position = filters.scripts.peek()?.rules.findIndex(({ id }) => id === rule.id) ?? index;
    await filters.removeRule(rule.id);
    onRemoved();
    app.notify(t("ruleDeleted", { name }), () => void filters.restoreRule(rule, position).catch(report));
  }

  const mover = (step: 1 | -1) => (
    <IconButton
      icon={step < 0 ? "up" : "down"}
      class="reorder"
      label={t(step < 0 ? "ruleUp" : "ruleDown", { name })}
      disabled={!rules[index + step]}
      onClick={(event) => void move(step, event.currentTarget as HTMLButtonElement).catch(report)}
    />
  );
  return (
    <li ref={item}>
      <input
        type="checkbox"
        aria-label={t("ruleEnable", { name })}
        checked={pending.value ?? rule.isEnabled}
        onChange={(event) => void enable(event.currentTarget.checked)}
      />
      <div class="rule-text">
        <strong dir="auto" class={rule.isEnabled ? "" : "muted"}>
          {name}
        </strong>
        <p class="hint">{summary(rule, app.store.mailboxes.value)}</p>
        {missingFolders(rule, filters.paths.value).map((path) => (
          <p key={path} class="warning">
            {t("ruleFolderMissing", { path })}
          </p>
        ))}
        {lacksSpamGuard(rule) && <p class="warning">{t("ruleFilesSpam")}</p>}
        {blocked.length > 0 && <p class="warning">{t("ruleTargetBlocked", { addresses: blocked.join(", ") })}</p>}
        {max > 0 && filters.rulesOverLimit.includes(rule) && (
          <p class="warning">
            {t(forwardTargets(rule).length > max ? "ruleTooManyTargets" : "rulesTooManyTargets", { max })}
          </p>
        )}
      </div>
      <div class="rule-commands">
        {mover(-1)}
        {mover(1)}
        <IconButton
          icon="drafts"
          label={t("ruleEdit", { name })}
          onClick={() => (app.editedRule.value = { rule, isNew: false })}
        />
        <IconButton icon="trash" label={t("ruleDelete", { name })} onClick={() => void remove().catch(report)} />
      </div>
    </li>
  );
}

/** Says which script runs, if it is not simply the webmail's, and offers the safe next step. */
function ScriptStatus({
  scripts: { own, foreign, include, isRunning },
  onChanged,
}: {
  scripts: Scripts;
  onChanged: () => void;
}) {
  const app = useApp();
  const { filters } = app;
  const command = (label: string, run: () => Promise<void>) => (
    <p class="buttons">
      <button type="button" onClick={() => void run().then(onChanged, (error) => app.reportFailure(error))}>
        {label}
      </button>
    </p>
  );
  if (foreign) {
    const { name, text } = foreign;
    return (
      <div class="script-status">
        <p class={isRunning ? "" : "warning"}>
          {t(!isRunning ? "scriptInstead" : own?.isActive ? "scriptIncluded" : "scriptIncludesRules", { name })}
        </p>
        <details>
          <summary>{t("scriptShow")}</summary>
          <textarea readOnly rows={10} dir="ltr" wrap="off" aria-label={name} value={text} />
        </details>
        {!isRunning && <p class="hint">{t("runBothHint")}</p>}
        {!isRunning && command(t("runBoth"), () => filters.activate())}
        {own?.isActive &&
          command(t("scriptStop"), async () => {
            if (await app.confirm(t("scriptStop"), t("scriptStopConfirm", { name }))) await filters.removeInclude(name);
          })}
      </div>
    );
  }
  if (!own || (isRunning && include === null)) return null;
  return (
    <div class="script-status">
      <p class="warning">{isRunning ? t("scriptMissing", { name: include ?? "" }) : t("rulesInactive")}</p>
      {isRunning
        ? command(t("remove"), () => filters.removeInclude(include ?? ""))
        : command(t("turnOn"), () => filters.activate())}
    </div>
  );
}

export function RuleList({ scripts }: { scripts: Scripts }) {
  const app = useApp();
  const addButton = useRef<HTMLButtonElement>(null);
  const rules = scripts.rules.filter(isListed);
  const enabled = app.filters.enabledRules.value;
  // For commands that remove their own button.
  const restoreFocus = () => addButton.current?.focus();
  return (
    <Group title={t("rules")}>
      <ScriptStatus scripts={scripts} onChanged={restoreFocus} />
      <p class="muted">{t("rulesHint")}</p>
      <ol class="rules">
        {rules.map((rule) => (
          <RuleItem key={rule.id} rule={rule} rules={rules} onRemoved={restoreFocus} />
        ))}
      </ol>
      <p class="buttons">
        <button ref={addButton} type="button" onClick={() => (app.editedRule.value = { rule: newRule(), isNew: true })}>
          <Icon name="plus" />
          {t("newRule")}
        </button>
        {rules.some(lacksSpamGuard) && (
          <button
            type="button"
            onClick={() => void app.filters.guardRules().then(restoreFocus, (error) => app.reportFailure(error))}
          >
            {t("guardRules")}
          </button>
        )}
        {enabled.length > 0 && (
          <button type="button" onClick={() => (app.appliedRules.value = enabled)}>
            {t("applyToFolder")}
          </button>
        )}
      </p>
    </Group>
  );
}
