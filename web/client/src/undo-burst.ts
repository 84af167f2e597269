/** Commands in quick succession share one Undo: a word that is typed outside a text field can be several of them. */
import type { App, Notice } from "./app.ts";
import type { MessageList } from "./mail/message-list.ts";
import { t } from "./texts/index.ts";

/** Longest pause within a burst. */
export const BURST_MS = 2_000;

export class UndoBurst {
  /** The latest first. */
  private steps: { undo: () => void; at: number; expires: boolean }[] = [];
  private notice: Notice | null = null;
  private list: MessageList | null = null;

  constructor(private readonly app: App) {}

  /** Gives the next command its own Undo. */
  end(): void {
    this.steps = [];
  }

  /** Shows a command's notice. An undo that `expires` must work for `BURST_MS` longer than a notice is shown. */
  offer(text: string, undo: () => void, expires = false): void {
    const { app } = this;
    const at = Date.now();
    const since = (this.steps.findLast((step) => step.expires) ?? this.steps[0])?.at ?? 0;
    const continues = at < since + BURST_MS && app.notice.peek() === this.notice && app.list.peek() === this.list;
    const steps = [{ undo, at, expires }, ...(continues ? this.steps : [])];
    app.notify(continues ? t("burst", { text, count: steps.length }) : text, () => {
      for (const step of steps) step.undo();
    });
    this.steps = steps;
    this.notice = app.notice.peek();
    this.list = app.list.peek();
  }
}
