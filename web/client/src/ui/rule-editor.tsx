/** Dialog that edits one rule. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { App } from "../app.ts";
import { newId } from "../jmap/outbox.ts";
import type { EmailSummary, GetResponse } from "../jmap/types.ts";
import { isAddress } from "../mail/addresses.ts";
import { EditConflict } from "../mail/filters.ts";
import { forwardTargets, matchesNoAddress, normalizeRule } from "../mail/rule-checks.ts";
import { toEditedRule } from "../mail/rule-folders.ts";
import {
  ACTION_TYPES,
  type Action,
  type Condition,
  FIELDS,
  type Field,
  operatorsOf,
  type Rule,
} from "../mail/rule-script.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { FolderSelect } from "./folder-select.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { LabelSelect } from "./label-settings.tsx";
import { Checkbox, InvalidInput, saveFailure } from "./setting-form.tsx";

const NEW_CONDITION: Condition = { field: "from", header: "", operator: "contains", value: "" };

const LIST_ID = "header:List-Id";

/** Printable ASCII except the colon (RFC 5322 §3.6.8). */
const HEADER_NAME_PATTERN = "[!-9;-~]+";

export function newRule(condition = NEW_CONDITION): Rule {
  const actions = [newAction("move")];
  const conditions = [condition];
  return { id: newId(), name: "", isEnabled: true, match: "all", conditions, actions, stop: true, neverJunk: false };
}

/** Opens a new rule for the email's mailing list, or else for its sender. */
export async function filterLike(app: App, email: EmailSummary): Promise<void> {
  const args = { ids: [email.id], properties: [LIST_ID] };
  const { list } = await app.connection.call<GetResponse<Record<string, string | null>>>("Email/get", args);
  // RFC 2919 §3. With its angle brackets, the id cannot match a longer one.
  const listId = /<[^<>]+>(?=[^<>]*$)/.exec(list[0]?.[LIST_ID] ?? "")?.[0];
  const condition: Condition = listId
    ? { ...NEW_CONDITION, field: "list", value: listId }
    : { ...NEW_CONDITION, operator: "is", value: email.from?.[0]?.email ?? "" };
  app.editedRule.value = { rule: newRule(condition), isNew: true };
}

function newAction(type: Action["type"]): Action {
  if (type === "move" || type === "copy") return { type, mailboxId: "", path: "" };
  if (type === "label") return { type, keyword: "" };
  return type === "forward" ? { type, address: "" } : { type };
}

interface ChoiceProps<T> {
  label: string;
  value: T;
  options: readonly T[];
  textOf: (option: T) => string;
  onChange: (value: T) => void;
}

function Choice<T extends string>({ label, value, options, textOf, onChange }: ChoiceProps<T>) {
  return (
    <select aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value as T)}>
      {options.map((option) => (
        <option key={option} value={option}>
          {textOf(option)}
        </option>
      ))}
    </select>
  );
}

function ConditionFields({ condition, onChange }: { condition: Condition; onChange: (edited: Condition) => void }) {
  const { field, header, operator, value } = condition;
  function changeField(field: Field) {
    const operators = operatorsOf(field);
    const isUnitChanged = (field === "size") !== (condition.field === "size");
    const kept = operators.includes(operator) ? operator : (operators[0] ?? operator);
    onChange({ field, header, operator: kept, value: isUnitChanged ? "" : value });
  }
  return (
    <>
      <Choice
        label={t("ruleField")}
        value={field}
        options={FIELDS}
        textOf={(field) => t(`field.${field}`)}
        onChange={changeField}
      />
      {field === "header" && (
        <input
          aria-label={t("headerName")}
          placeholder={t("headerName")}
          title={t("headerNameHint")}
          pattern={HEADER_NAME_PATTERN}
          required
          dir="ltr"
          value={header}
          onInput={(event) => onChange({ ...condition, header: event.currentTarget.value })}
        />
      )}
      <Choice
        label={t("ruleOperator")}
        value={operator}
        options={operatorsOf(field)}
        textOf={(operator) => t(`operator.${operator}`)}
        onChange={(operator) => onChange({ ...condition, operator })}
      />
      <input
        class="wide"
        aria-label={t("ruleValue")}
        {...(field === "size"
          ? { inputmode: "numeric", pattern: "\\d{1,9}", title: t("sizeHint") }
          : { pattern: ".*\\S.*" })}
        required
        dir="auto"
        value={value}
        onInput={(event) => onChange({ ...condition, value: event.currentTarget.value })}
      />
    </>
  );
}

function ActionFields({ action, onChange }: { action: Action; onChange: (edited: Action) => void }) {
  const { filters } = useApp();
  return (
    <>
      <Choice
        label={t("ruleAction")}
        value={action.type}
        options={ACTION_TYPES}
        textOf={(type) => t(`action.${type}`)}
        onChange={(type) =>
          onChange("path" in action && (type === "move" || type === "copy") ? { ...action, type } : newAction(type))
        }
      />
      {"path" in action && (
        <FolderSelect
          value={action.mailboxId}
          onChange={(mailboxId) => onChange({ ...action, mailboxId, path: filters.paths.value.get(mailboxId) ?? "" })}
        />
      )}
      {action.type === "label" && (
        <LabelSelect value={action.keyword} onChange={(keyword) => onChange({ ...action, keyword })} />
      )}
      {action.type === "forward" && (
        <input
          aria-label={t("address")}
          placeholder={t("address")}
          inputmode="email"
          autocapitalize="none"
          required
          dir="ltr"
          value={action.address}
          onInput={(event) => onChange({ ...action, address: event.currentTarget.value.trim() })}
        />
      )}
    </>
  );
}

interface RowsProps<T> {
  kind: "condition" | "action";
  items: T[];
  countMin: number;
  added: T;
  onChange: (items: T[]) => void;
  children: (item: T, onChange: (edited: T) => void) => ComponentChildren;
}

/** Editable list. The focus moves to a new row, and to the "add" button when a row is removed. */
function Rows<T>({ kind, items, countMin, added, onChange, children }: RowsProps<T>) {
  const addButton = useRef<HTMLButtonElement>(null);
  const count = useRef(items.length);
  useLayoutEffect(() => {
    if (items.length > count.current) addButton.current?.previousElementSibling?.querySelector("select")?.focus();
    if (items.length < count.current) addButton.current?.focus();
    count.current = items.length;
  }, [items.length]);
  return (
    <>
      {items.map((item, index) => {
        const name = t(`${kind}Number`, { number: index + 1 });
        return (
          <fieldset key={name} class={`rule-row ${kind}`} aria-label={name}>
            <div>{children(item, (edited) => onChange(items.with(index, edited)))}</div>
            <IconButton
              icon="close"
              label={t("removeItem", { name })}
              disabled={items.length <= countMin}
              onClick={() => onChange(items.toSpliced(index, 1))}
            />
          </fieldset>
        );
      })}
      <button ref={addButton} type="button" class="quiet" onClick={() => onChange([...items, added])}>
        <Icon name="plus" />
        {t(`${kind}Add`)}
      </button>
    </>
  );
}

/** Checks the input, and names an unnamed rule after its first condition. */
function completed(input: Rule, base: Rule | null, max: number): Rule {
  const rule = normalizeRule(input);
  const unmatchable = rule.conditions.find(matchesNoAddress);
  if (unmatchable) throw new InvalidInput(t("conditionNeedsAddress", { text: unmatchable.value }));
  if (rule.actions.filter(({ type }) => type === "move").length > 1) throw new InvalidInput(t("oneMoveOnly"));
  for (const action of rule.actions) {
    if (action.type !== "forward" || isAddress(action.address)) continue;
    throw new InvalidInput(t("invalidAddress", { address: action.address }));
  }
  // A rule stays editable after the site has lowered the limit.
  const allowed = Math.max(max, base ? forwardTargets(base).length : 0);
  if (forwardTargets(rule).length > allowed) throw new InvalidInput(t("ruleTooManyTargets", { max }));
  return { ...rule, name: rule.name.trim() || (rule.conditions[0]?.value ?? t("everyMessage")) };
}

export function RuleEditor({ rule: initial, isNew }: { rule: Rule; isNew: boolean }) {
  const app = useApp();
  const { filters } = app;
  const draft = useSignal<Rule>({ neverJunk: false, ...toEditedRule(initial, filters.paths.peek()) });
  const base = useRef(isNew ? null : initial);
  const failure = useSignal("");
  const rule = draft.value;
  const edit = (change: Partial<Rule>) => (draft.value = { ...draft.value, ...change });
  const close = () => (app.editedRule.value = null);

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    const shouldApply = event.submitter?.hasAttribute("data-apply");
    failure.value = "";
    try {
      const max = filters.redirectsMax;
      const saved = completed(draft.value, base.current, max);
      await filters.saveRule(saved, base.current);
      close();
      const isOverLimit = forwardTargets(saved).length > 0 && filters.rulesOverLimit.length > 0;
      if (!filters.scripts.value?.isRunning) app.notify(t("ruleSavedNotRunning"));
      else app.notify(isOverLimit ? t("ruleSavedOverLimit", { max }) : t("ruleSaved"));
      if (shouldApply) app.appliedRules.value = [saved];
    } catch (error) {
      if (error instanceof EditConflict) {
        base.current = filters.scripts.value?.rules.find(({ id }) => id === rule.id) ?? null;
      }
      failure.value = saveFailure(error);
      // The user may have closed the dialog while the request was in flight.
      if (app.editedRule.value?.rule !== initial) app.notify(failure.value);
    }
  }

  return (
    <Dialog title={t(isNew ? "newRule" : "editRule")} onClose={close}>
      <form class="fields" onSubmit={(event) => void submit(event)}>
        <label>
          {t("ruleName")}
          <input
            autofocus
            dir="auto"
            maxLength={200}
            value={rule.name}
            onInput={(event) => edit({ name: event.currentTarget.value })}
          />
        </label>
        <fieldset>
          <legend>{t("ruleIf")}</legend>
          {rule.conditions.length === 0 && <p>{t("everyMessage")}</p>}
          {rule.conditions.length > 1 && (
            <Choice
              label={t("ruleMatch")}
              value={rule.match}
              options={["all", "any"] as const}
              textOf={(match) => t(`match.${match}`)}
              onChange={(match) => edit({ match })}
            />
          )}
          <Rows
            kind="condition"
            items={rule.conditions}
            countMin={0}
            added={NEW_CONDITION}
            onChange={(conditions) => edit({ conditions })}
          >
            {(condition, onChange) => <ConditionFields condition={condition} onChange={onChange} />}
          </Rows>
        </fieldset>
        <fieldset>
          <legend>{t("ruleThen")}</legend>
          <Rows
            kind="action"
            items={rule.actions}
            countMin={1}
            added={newAction("markRead")}
            onChange={(actions) => edit({ actions })}
          >
            {(action, onChange) => <ActionFields action={action} onChange={onChange} />}
          </Rows>
          {!filters.limits.mayForwardToRemote && rule.actions.some(({ type }) => type === "forward") && (
            <p class="hint">{t("localTargetsOnly")}</p>
          )}
        </fieldset>
        <Checkbox
          label={t("ruleNeverJunk")}
          checked={rule.neverJunk ?? false}
          onChange={(neverJunk) => edit({ neverJunk })}
        />
        <p class="hint">{t(rule.neverJunk ? "ruleNeverJunkHint" : "ruleSkipsSpam")}</p>
        <Checkbox label={t("ruleStop")} checked={rule.stop} onChange={(stop) => edit({ stop })} />
        <p class="form-message" role="alert">
          {failure.value}
        </p>
        <p class="buttons">
          <button type="submit" class="primary">
            {t("save")}
          </button>
          <button type="submit" data-apply>
            {t("saveAndApply")}
          </button>
          <button type="button" onClick={close}>
            {t("cancel")}
          </button>
        </p>
      </form>
    </Dialog>
  );
}
