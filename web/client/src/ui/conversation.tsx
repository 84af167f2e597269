/** Conversation view: read messages are collapsed to one line, and the others are expanded. */
import { useSignal } from "@preact/signals";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import type { Email, EmailSummary, Id } from "../jmap/types.ts";
import { displayName } from "../mail/addresses.ts";
import { MessageMatches, useSnippets } from "../search/matches.tsx";
import { revealMatch } from "../search/reveal-match.ts";
import { Marked } from "../search/snippets.tsx";
import { shortDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { ConversationToolbar, canReplyAll } from "./conversation-toolbar.tsx";
import { continueDraft, writeFrom } from "./drafts.ts";
import { Icon, type IconName } from "./icons.tsx";
import { Initials } from "./initials.tsx";
import { LabelLinks } from "./labels.tsx";
import { MessageMarks, OpenMessage } from "./open-message.tsx";
import { useOwnDrafts } from "./own-drafts.ts";

interface FoldedMessageProps {
  email: EmailSummary;
  /** Text around a search match. */
  excerpt?: string | null | undefined;
  onOpen: () => void;
}

function FoldedMessage({ email, excerpt, onOpen }: FoldedMessageProps) {
  const sender = email.from?.[0];
  return (
    <article class="message folded">
      <button type="button" data-folds={email.id} aria-expanded="false" onClick={onOpen}>
        <Initials address={sender} />
        {email.keywords.$draft ? (
          <strong class="draft">{t("draft")}</strong>
        ) : (
          <strong dir="auto">{sender ? displayName(sender) : t("noSender")}</strong>
        )}
        <span class="muted" dir="auto">
          {excerpt ? <Marked text={excerpt} /> : email.preview}
        </span>
        <MessageMarks email={email} />
        <time dateTime={email.receivedAt}>{shortDate(email.receivedAt)}</time>
      </button>
    </article>
  );
}

function Answers({ email }: { email: Email }) {
  const app = useApp();
  const button = (kind: "reply" | "replyAll" | "forward", icon: IconName) => (
    <button type="button" onClick={() => writeFrom(app, kind, email)}>
      <Icon name={icon} />
      {t(kind)}
    </button>
  );
  return (
    <div class="answers">
      {button("reply", "reply")}
      {canReplyAll(app, email) && button("replyAll", "replyAll")}
      {button("forward", "forward")}
    </div>
  );
}

/**
 * Ids of the messages that are expanded unless the reader collapses them: the latest and the unread ones. The set only
 * grows, so that a new message does not collapse the one that is being read.
 */
function useExpanded(emails: EmailSummary[], last: EmailSummary | undefined, view: unknown[]): ReadonlySet<Id> {
  const expanded = useMemo(() => new Set<Id>(), view);
  for (const email of emails) {
    if (email === last || !(email.keywords.$seen || email.keywords.$draft)) expanded.add(email.id);
  }
  return expanded;
}

/** Loads missing bodies. A refresh of the list can add a message to the open conversation without its body. */
function useBodies(emails: EmailSummary[]): void {
  const app = useApp();
  const store = app.shown;
  const missing = emails.map(({ id }) => id).filter((id) => !store.fullEmail(id));
  useEffect(() => {
    store.loadFullEmails(missing).catch((error) => app.reportFailure(error));
  }, [store, missing.join()]);
}

interface ConversationProps {
  threadId: Id;
  /** Set to show only this message. */
  emailId: Id | null;
  /** The message that a search has found. */
  matchId: Id | null;
}

export function Conversation({ threadId, emailId, matchId }: ConversationProps) {
  const app = useApp();
  const store = app.shown;
  const unfolded = useSignal<ReadonlyMap<Id, boolean>>(new Map());
  const hasFailed = useSignal(false);
  const top = useRef<HTMLElement>(null);
  const toggled = useRef<Id | null>(null);
  store.revision.value;
  const single = emailId ? store.email(emailId) : undefined;
  // A message whose permanent deletion can still be undone is in no folder.
  const isShown = (email: EmailSummary) => Object.keys(email.mailboxIds).length > 0 && app.isInConversation(email);
  const emails = single ? [single] : store.threadEmails(threadId).filter(isShown);
  const last = emails.findLast((email) => !email.keywords.$draft) ?? emails.at(-1);
  const expanded = useExpanded(emails, last, [store, threadId, emailId]);
  useBodies(emails);
  const snippets = useSnippets(emails, matchId);
  const ownDrafts = useOwnDrafts(emails);

  useLayoutEffect(() => {
    hasFailed.value = false;
    unfolded.value = new Map();
    top.current?.scrollTo(0, 0);
    app.openConversation(threadId, emailId).then(
      (initiallyOpen) => {
        unfolded.value = new Map(initiallyOpen.map((id) => [id, true]));
      },
      () => {
        hasFailed.value = true;
      },
    );
  }, [threadId, emailId]);

  useLayoutEffect(() => (matchId && top.current ? revealMatch(top.current, matchId) : undefined), [matchId]);

  // Folding replaces the button that had the focus.
  useLayoutEffect(() => {
    const heads = top.current?.querySelectorAll<HTMLElement>("[data-folds]") ?? [];
    [...heads].find((head) => head.dataset.folds === toggled.current)?.focus();
    toggled.current = null;
  });

  if (hasFailed.value) return <div class="empty">{t("loadFailed")}</div>;
  const subject = emails[0]?.subject?.trim() || t("noSubject");
  const markedSubject = snippets.get(emails[0]?.id ?? "")?.subject;
  const toggle = (id: Id, isOpen: boolean) => {
    toggled.current = id;
    unfolded.value = new Map(unfolded.value).set(id, isOpen);
  };
  // Until a new message is loaded, the buttons answer the one before.
  const answered = emails
    .filter(({ id, keywords }) => expanded.has(id) && !keywords.$draft)
    .flatMap(({ id }) => store.fullEmail(id) ?? [])
    .at(-1);
  return (
    <section class="conversation" ref={top} aria-label={subject}>
      <ConversationToolbar emails={emails} />
      {emails.length > 0 && <h1 dir="auto">{markedSubject ? <Marked text={markedSubject} /> : subject}</h1>}
      <LabelLinks emails={emails} />
      {emails.map((email) => {
        const full = store.fullEmail(email.id);
        const isOpen = unfolded.value.get(email.id) ?? (email.id === matchId || expanded.has(email.id));
        return isOpen && full ? (
          <MessageMatches key={email.id} email={email} snippet={snippets.get(email.id)}>
            <OpenMessage email={full} onFold={() => toggle(email.id, false)} />
          </MessageMatches>
        ) : (
          <FoldedMessage
            key={email.id}
            email={email}
            excerpt={snippets.get(email.id)?.preview}
            onOpen={() =>
              email.keywords.$draft && !store.isShared ? void continueDraft(app, email) : toggle(email.id, true)
            }
          />
        );
      })}
      {ownDrafts.map((draft) => (
        <FoldedMessage key={`own ${draft.id}`} email={draft} onOpen={() => void continueDraft(app, draft)} />
      ))}
      {answered && <Answers email={answered} />}
    </section>
  );
}
