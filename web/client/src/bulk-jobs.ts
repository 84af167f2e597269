/** Commands on a whole folder or search result. They run in the background, one after another, and show progress. */
import { signal } from "@preact/signals";
import type { App } from "./app.ts";
import type { Id } from "./jmap/types.ts";
import { type BatchStep, changeInBatches, type Outcome, type Plan } from "./mail/bulk-change.ts";
import type { MailStore } from "./mail/store.ts";
import type { BulkTargets } from "./selection.ts";
import { formatCount, t } from "./texts/index.ts";

export interface Job extends BulkTargets {
  store: MailStore;
  plan: Plan;
  /** Replaces the plain change of each batch. `undoLoaded` then reverts the whole job. */
  step?: BatchStep;
  /** The notice after the last batch. */
  text: string;
  /** The notice if the server has refused some emails. */
  refusedText?: (count: string) => string;
  /** Reverts the part of the command that was applied to the loaded rows. Null if there is no undo. */
  undoLoaded: (() => void) | null;
  /** Called if every email was dealt with. */
  onComplete?: () => void;
  /** Set if the job takes all mail out of a folder. */
  emptied?: EmptiedFolder | undefined;
}

/** A folder that is displayed as if its job had finished: with only the mail received from `after` on. */
export interface EmptiedFolder {
  store: MailStore;
  mailboxId: Id;
  after: string;
}

export interface Progress {
  done: number;
  /** Null until the server has listed the emails. */
  total: number | null;
  stop: () => void;
  undo: (() => void) | null;
}

export class BulkJobs {
  readonly progress = signal<Progress | null>(null);
  readonly emptied = signal<readonly EmptiedFolder[]>([]);
  private queue = Promise.resolve();

  constructor(private readonly app: App) {}

  start(job: Job): void {
    // A failure is reported when it is the job's turn.
    job.ids.catch(() => {});
    // Only the current batch is in the outbox, so the rest needs the page.
    this.app.unsaved.add(job);
    this.app.dismiss();
    if (job.emptied) this.emptied.value = [...this.emptied.peek(), job.emptied];
    this.queue = this.queue.then(() => this.run(job));
  }

  private async run(job: Job): Promise<void> {
    const { app } = this;
    let request = null as "stop" | "undo" | null;
    let skipWait = () => {};
    const ask = (wanted: typeof request) => () => {
      request = wanted;
      skipWait();
    };
    const controls = { stop: ask("stop"), undo: job.undoLoaded && ask("undo") };
    // A search of a large account may take long to list its emails.
    const skipped = new Promise<Id[]>((resolve) => (skipWait = () => resolve([])));
    this.progress.value = { done: 0, total: null, ...controls };
    let total = 0;
    const outcome = await Promise.race([job.ids, skipped]).then(
      (ids) => {
        total = ids.length;
        const plan: Plan = (email) => (job.includes(email) ? job.plan(email) : null);
        const mayGoOn = (done: number) => {
          this.progress.value = { done, total, ...controls };
          return !request && !app.isStopped;
        };
        return changeInBatches(job.store, ids, plan, mayGoOn, job.step);
      },
      (error): Outcome => ({ done: 0, refused: 0, inverse: new Map(), error }),
    );
    app.unsaved.delete(job);
    this.progress.value = null;
    this.emptied.value = this.emptied.peek().filter((folder) => folder !== job.emptied);
    if (app.isStopped) return;
    if (!request && !outcome.error && outcome.refused === 0) job.onComplete?.();
    app.sync().catch(() => {});
    const undo = job.undoLoaded && (() => this.undo(job, outcome));
    const isAllRefused = job.step && outcome.refused === total;
    if (request === "undo") undo?.();
    else if (request && total === 0) app.notify(t("applyStopped"), undo);
    else app.notify(summary(job, outcome, total), isAllRefused ? null : undo);
  }

  private undo(job: Job, { inverse }: Outcome): void {
    job.undoLoaded?.();
    if (job.step) return;
    const ids = Promise.resolve([...inverse.keys()]);
    const plan: Plan = ({ id }) => inverse.get(id) ?? null;
    this.start({ store: job.store, ids, includes: () => true, plan, text: t("undone"), undoLoaded: null });
  }
}

function summary(job: Job, { done, refused, error }: Outcome, total: number): string {
  const counts = { done: formatCount(done), total: formatCount(total) };
  if (error) return total > 0 ? t("bulkFailed", counts) : t("bulkNotStarted");
  const count = formatCount(refused);
  if (refused > 0) return job.refusedText?.(count) ?? t("bulkRefused", { count });
  return done < total ? t("bulkStopped", counts) : job.text;
}
