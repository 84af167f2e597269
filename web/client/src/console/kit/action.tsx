/** The dialog for every change: its fields, its effect, its command-line equivalent, and its result. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { can, messageOf, type OperationId, UnknownOutcome } from "./api.ts";
import { type Argument, commandLine } from "./command-line.ts";
import { type Field, type Form, useForm } from "./fields.tsx";
import { Copyable, Notice, Prose } from "./layout.tsx";
import { reloadAll } from "./load.tsx";

const TOAST_MS = 4000;

export interface Plan<Result = unknown> {
  /** Sentence that says what will happen. */
  effect: string;
  /** Arguments of the equivalent `mailrook` command. Never include a secret. */
  command: Argument[];
  moreCommands?: Argument[][];
  /** A preview, which must be seen before the action can be confirmed. */
  dryRun?(): Promise<ComponentChildren>;
  run(): Promise<Result>;
  /** Content to show afterwards. Without any, and without a note from the server, the dialog closes. */
  result?(reply: Result): ComponentChildren;
  after?(reply: Result): void;
}

export interface Action {
  title: string;
  /** Label of the confirming button; the title by default. */
  confirm?: string;
  danger?: boolean;
  fields?: Field[];
  /** Called on each edit once the required fields are filled. Throws on bad input. */
  plan: (form: Form) => Plan;
}

/** Infers the type of the reply for `result` and `after`. */
export const plan = <Result,>(steps: Plan<Result>): Plan => steps;

const current = signal<Action | null>(null);
const toast = signal<{ text: string } | null>(null);

export function openAction(action: Action): void {
  current.value = action;
}

function discardAction(): void {
  current.value = null;
}

interface ActionButtonProps {
  label: string;
  /** The button is hidden from roles that may not call this operation. */
  needs: OperationId;
  primary?: boolean;
  danger?: boolean;
  action: () => Action;
}

export function ActionButton({ label, needs, primary, danger, action }: ActionButtonProps) {
  if (!can(needs)) return null;
  return (
    <button
      type="button"
      class={primary ? "primary" : danger ? "danger" : undefined}
      aria-haspopup="dialog"
      onClick={() => openAction({ danger, ...action() })}
    >
      {label}
    </button>
  );
}

/** Shows the open action, and a brief confirmation of the last one. */
export function ActionHost() {
  useEffect(() => {
    const timer = setTimeout(() => (toast.value = null), TOAST_MS);
    return () => clearTimeout(timer);
  }, [toast.value]);
  // The next administrator to sign in must not find this one's dialog.
  useEffect(() => discardAction, []);
  return (
    <>
      {current.value && <ActionDialog key={current.value} action={current.value} />}
      <div class="toast" role="status">
        {toast.value?.text}
      </div>
    </>
  );
}

function tryPlan(action: Action, form: Form): { steps?: Plan; invalid?: string } {
  try {
    return form.isComplete ? { steps: action.plan(form) } : {};
  } catch (error) {
    return { invalid: messageOf(error) };
  }
}

/** Runs a plan, and returns the content to show afterwards, if any. */
async function execute(steps: Plan): Promise<ComponentChildren> {
  const reply = await steps.run().finally(reloadAll);
  steps.after?.(reply);
  const note = (reply as { note?: string } | undefined)?.note;
  return (
    steps.result?.(reply) ||
    (note && (
      <p>
        <Prose text={note} />
      </p>
    ))
  );
}

function ActionDialog({ action }: { action: Action }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [result, setResult] = useState<ComponentChildren>(null);
  const [isRunning, setRunning] = useState(false);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useLayoutEffect(() => dialog.current?.querySelector<HTMLElement>(".close")?.focus(), [result]);
  const close = () => dialog.current?.close();
  const onClose = () => {
    // Escape must not discard the outcome of a running change.
    if (isRunning) dialog.current?.showModal();
    else if (current.value === action) current.value = null;
  };
  const run = async (steps: Plan) => {
    setRunning(true);
    const content = await execute(steps).finally(() => setRunning(false));
    if (content) return setResult(content);
    toast.value = { text: `${action.title}: done` };
    close();
    if (current.value === action) current.value = null;
  };
  return (
    <dialog ref={dialog} class="action" aria-labelledby="action-title" onClose={onClose}>
      <h2 id="action-title">{action.title}</h2>
      {result ? (
        <div class="stack">
          <div class="stack result" role="status">
            {result}
          </div>
          <div class="buttons">
            <button type="button" class="primary close" onClick={close}>
              Close
            </button>
          </div>
        </div>
      ) : (
        <ActionForm action={action} run={run} cancel={isRunning ? undefined : close} />
      )}
    </dialog>
  );
}

/** Keeps a held Enter key from confirming a preview as soon as it arrives. */
function ignoreHeldEnter(event: KeyboardEvent): void {
  if (event.repeat && event.key === "Enter" && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();
}

function ActionForm({
  action,
  run,
  cancel,
}: {
  action: Action;
  run: (steps: Plan) => Promise<void>;
  cancel?: () => void;
}) {
  const { form, controls, entered } = useForm(action.fields ?? []);
  const { steps, invalid } = useMemo(() => tryPlan(action, form), [entered]);
  const [preview, setPreview] = useState<{ of: Plan; content: ComponentChildren }>();
  const [failure, setFailure] = useState<unknown>();
  const [isBusy, setBusy] = useState(false);
  // An edit may have corrected the error, but an unknown outcome stays unknown.
  useLayoutEffect(() => setFailure(failure instanceof UnknownOutcome ? failure : undefined), [entered]);
  const needsPreview = steps?.dryRun && preview?.of !== steps;
  const submit = async (event: Event) => {
    event.preventDefault();
    if (!steps || isBusy) return;
    setBusy(true);
    setFailure(undefined);
    try {
      if (needsPreview) setPreview({ of: steps, content: await steps.dryRun?.() });
      else await run(steps);
    } catch (error) {
      setFailure(error);
    }
    setBusy(false);
  };
  const confirm = failure instanceof UnknownOutcome ? "Send again" : (action.confirm ?? action.title);
  return (
    <form class="stack" onSubmit={submit} onKeyDown={ignoreHeldEnter} aria-busy={isBusy}>
      {controls}
      <Notice tone={invalid || (steps && action.danger) ? "warn" : "plain"}>
        <p id="action-effect" class={invalid ? "invalid" : "effect"}>
          {steps?.effect ?? invalid ?? "Fill in the fields to see what will happen."}
        </p>
      </Notice>
      {preview && preview.of === steps && (
        <div class="stack preview" role="status">
          {preview.content}
        </div>
      )}
      {steps && (
        <div class="field command">
          <small class="muted">On the command line</small>
          <Copyable label="command" text={[steps.command, ...(steps.moreCommands ?? [])].map(commandLine).join("\n")} />
        </div>
      )}
      {failure !== undefined && (
        <Notice tone="bad">
          <Prose text={messageOf(failure)} />
        </Notice>
      )}
      <div class="buttons">
        <button type="button" disabled={!cancel} autofocus={controls.length === 0} onClick={cancel}>
          Cancel
        </button>
        <button
          type="submit"
          class={action.danger && !needsPreview ? "primary danger" : "primary"}
          aria-describedby="action-effect"
          aria-disabled={isBusy}
          disabled={Boolean(invalid)}
          // A double click on Preview must not confirm.
          onClick={(event) => event.detail > 1 && event.preventDefault()}
        >
          {isBusy ? "Working…" : needsPreview ? "Preview" : confirm}
        </button>
      </div>
    </form>
  );
}
