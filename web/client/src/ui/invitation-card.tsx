/** Card for a calendar invitation, with its reply buttons. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { BodyPart, Email, Identity } from "../jmap/types.ts";
import { displayName, isSameAddress } from "../mail/addresses.ts";
import { localDate } from "../mail/drafts.ts";
import { type CalendarEvent, type Invitation, invitationReply, type Participation } from "../mail/invitation.ts";
import { Submission } from "../mail/submission.ts";
import { ParserWorker } from "../parsers/parser-worker.ts";
import { formatPeriod, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Icon } from "./icons.tsx";
import { followSending } from "./sending.ts";

/** Larger calendar parts are not treated as invitations. */
const CALENDAR_BYTES_MAX = 500_000;

const ANSWERS: { participation: Participation; label: "accept" | "maybe" | "decline"; keyword: string }[] = [
  { participation: "ACCEPTED", label: "accept", keyword: "$accepted" },
  { participation: "TENTATIVE", label: "maybe", keyword: "$tentative" },
  { participation: "DECLINED", label: "decline", keyword: "$declined" },
];

export function calendarPart(email: Email): BodyPart | undefined {
  return email.attachments.find(
    (part) => /^(text\/calendar|application\/ics)$/i.test(part.type) && part.size < CALENDAR_BYTES_MAX,
  );
}

/** The Email object of a reply: a text part and the calendar part, as mail clients expect (RFC 6047 §2.4). */
function answerEmail(invitation: Invitation, identity: Identity, participation: Participation, mailboxId: string) {
  const label = ANSWERS.find((answer) => answer.participation === participation)?.label ?? "accept";
  const subject = `${t(`${label}Done`)}: ${invitation.summary}`;
  return {
    mailboxIds: { [mailboxId]: true },
    keywords: { $seen: true },
    from: [{ name: identity.name || null, email: identity.email }],
    to: [invitation.organizer],
    subject,
    sentAt: localDate(new Date()),
    bodyStructure: {
      type: "multipart/alternative",
      subParts: [
        { partId: "text", type: "text/plain" },
        { partId: "calendar", "header:Content-Type": " text/calendar; method=REPLY; charset=utf-8" },
      ],
    },
    bodyValues: {
      text: { value: `${subject}\r\n` },
      calendar: { value: invitationReply(invitation, identity, participation) },
    },
  };
}

function periodOf({ start, end, isAllDay, unknownZone }: CalendarEvent): string {
  return start ? formatPeriod(start, end, isAllDay) + (unknownZone ? ` (${unknownZone})` : "") : "";
}

function Exception({ event }: { event: CalendarEvent }) {
  const date = event.recurrenceId ? formatPeriod(event.recurrenceId, null, true) : "";
  const change = [periodOf(event), event.location].filter(Boolean).join(" · ");
  return (
    <p class="muted">
      {t(event.isCancelled ? "occurrenceCancelled" : "occurrenceChanged", { date, change })}
      {event.includesFuture && ` · ${t("occurrencesFuture")}`}
    </p>
  );
}

export function InvitationCard({ email, part }: { email: Email; part: BodyPart }) {
  const app = useApp();
  const invitation = useSignal<Invitation | null>(null);
  useEffect(() => {
    const worker = new ParserWorker("calendar");
    app.shown.connection
      .download(part.blobId ?? "", "invitation.ics", part.type)
      .then(async (file) => {
        invitation.value = await worker.ask<Invitation | null>(file);
      })
      // The file is still listed as an attachment.
      .catch(() => {})
      .finally(() => worker.stop());
    return () => worker.stop();
  }, [part.blobId]);
  if (!invitation.value) return null;
  const { method, summary, location, start, repeats, recurrenceId, exceptions, organizer, attendees } =
    invitation.value;
  const identities = app.identities.value;
  const identity =
    identities.find((own) => attendees.some((attendee) => isSameAddress(own, attendee))) ?? identities[0];
  const mayAnswer =
    method === "REQUEST" && !app.shown.isShared && organizer && identity && !isSameAddress(organizer, identity);
  const given = ANSWERS.find(({ keyword }) => keyword in email.keywords);

  async function answer({ participation, keyword, label }: (typeof ANSWERS)[number]) {
    if (!invitation.value || !identity || !organizer) return;
    const mailbox = await app.store.roleMailbox("sent");
    const create = answerEmail(invitation.value, identity, participation, mailbox.id);
    const changes = Object.fromEntries(ANSWERS.map((other) => [other.keyword, other.keyword === keyword]));
    app.store.change(new Map([[email.id, { keywords: changes }]]));
    const submission = new Submission(app.store.outbox, { identity, recipients: [organizer], email: { create } });
    followSending(app, {
      accepted: submission.accepted,
      cancel: () => submission.cancel(),
      doneText: t(`${label}Done`),
      onUnsent: () => app.store.change(new Map([[email.id, { keywords: { [keyword]: false } }]])),
    });
  }

  return (
    <section class="invitation" aria-label={t("invitation")}>
      <h2 dir="auto">{summary || t("invitation")}</h2>
      {start && (
        <p>
          {periodOf(invitation.value)}
          {recurrenceId && ` · ${t(invitation.value.includesFuture ? "occurrencesFuture" : "occurrence")}`}
          {repeats && ` · ${t("repeats")}`}
        </p>
      )}
      {location && <p dir="auto">{location}</p>}
      {exceptions.map((event) => (
        <Exception key={event} event={event} />
      ))}
      {organizer && <p class="muted">{t("invitedBy", { name: displayName(organizer) })}</p>}
      {method === "CANCEL" && <p class="warning">{t("cancelled")}</p>}
      {method === "REPLY" &&
        attendees.map((attendee) => {
          const known = ANSWERS.find(({ participation }) => participation === attendee.participation);
          return known && <p key={attendee.email}>{`${displayName(attendee)}: ${t(`${known.label}Done`)}`}</p>;
        })}
      {mayAnswer && (
        <p class="buttons">
          {ANSWERS.map((choice) => (
            <button
              type="button"
              key={choice.label}
              aria-pressed={choice === given}
              onClick={() => void answer(choice)}
            >
              {choice === given && <Icon name="check" />}
              {t(choice.label)}
            </button>
          ))}
        </p>
      )}
    </section>
  );
}
