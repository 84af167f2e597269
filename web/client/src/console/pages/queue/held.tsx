/** The quarantine: held mail, to preview, release or delete. */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { QueueAction } from "../../api-types.ts";
import {
  Badge,
  Card,
  type Column,
  call,
  Facts,
  FilterBar,
  formatCount,
  href,
  Loaded,
  openAction,
  PagedTable,
  PageHeader,
  type PageProps,
  useLoad,
} from "../../kit/index.ts";
import { countColumn } from "../parts/columns.tsx";
import { Warnings } from "../parts/notices.tsx";
import { hasRole } from "../parts/scope.ts";
import { isJournalReport, QueueButtons, queueAction } from "./changes.tsx";
import { QUEUE_FILTERS } from "./filter.ts";
import {
  fetchJobsByAge,
  formatAge,
  holdDetails,
  holdText,
  type ListedJob,
  mayReview,
  messageId,
  REASON_NAMES,
  recipientsOf,
} from "./jobs.ts";
import type { AgeCursor } from "./newest-first.ts";

const FILTERS = QUEUE_FILTERS.filter(({ name }) => name !== "state");

/** Shown in place of a subject that the message lacks, or that the role may not see. */
const titleOf = (job: ListedJob) => job.subject || (job.subject === "" ? "(no subject)" : `Job ${job.id}`);

export function HeldMailPage({ query }: PageProps) {
  const held = new URLSearchParams(query);
  held.set("state", "held");
  return (
    <>
      <PageHeader
        title="Held mail"
        summary="Mail that waits for a decision. Quarantined and undeliverable mail expires after 30 days."
      />
      <FilterBar fields={FILTERS} />
      {/* The key drops the selection when the filter changes, so that no hidden mail stays selected. */}
      <Quarantine key={String(held)} query={held} />
    </>
  );
}

function Quarantine({ query }: { query: URLSearchParams }) {
  const [selected, setSelected] = useState<ListedJob[]>([]);
  const [previewed, setPreviewed] = useState<ListedJob>();
  const mayChange = hasRole("site", "domain");
  const isSelected = (job: ListedJob) => selected.some(({ id }) => id === job.id);
  const select = (jobs: ListedJob[], isWanted: boolean) =>
    setSelected((before) => [
      ...before.filter((old) => !jobs.some(({ id }) => id === old.id)),
      ...(isWanted ? jobs : []),
    ]);
  const change = (verb: QueueAction, jobs: ListedJob[]) =>
    openAction(queueAction(verb, { jobs, recipient: query.get("to")?.trim() }, () => select(jobs, false)));
  const checkbox = (label: string, jobs: ListedJob[]) => (
    <label>
      <input
        type="checkbox"
        checked={jobs.every(isSelected)}
        onChange={(event) => select(jobs, event.currentTarget.checked)}
      />
      <span class="visually-hidden">{label}</span>
    </label>
  );
  // Unlike `disabled`, `aria-disabled` keeps the focus on the button when its action empties the selection.
  const bulkButton = (label: string, verb: QueueAction) => (
    <button
      type="button"
      class={verb === "delete" ? "danger" : undefined}
      aria-haspopup="dialog"
      aria-disabled={selected.length === 0}
      onClick={() => selected.length > 0 && change(verb, selected)}
    >
      {label}
    </button>
  );
  return (
    <Card title="Matching mail" actions={<QueueButtons query={query} />}>
      {mayChange && (
        <div class="row">
          {bulkButton("Release selected", "release")}
          {bulkButton("Delete selected", "delete")}
          <span class="muted" aria-live="polite">
            {formatCount(selected.length)} selected
          </span>
        </div>
      )}
      <div class="quarantine">
        <PagedTable
          label="Held mail"
          csv="held-mail"
          empty="No matching mail is held."
          columns={columns(setPreviewed)}
          deps={[String(query)]}
          fetchPage={(after?: AgeCursor | string) => fetchJobsByAge(query, after)}
          select={
            mayChange
              ? {
                  all: (jobs) => checkbox("Select all on this page", jobs),
                  one: (job) => checkbox(`Select ${titleOf(job)}`, [job]),
                }
              : undefined
          }
        />
      </div>
      {previewed && (
        <Preview job={previewed} onClose={() => setPreviewed(undefined)} change={(verb) => change(verb, [previewed])} />
      )}
    </Card>
  );
}

function columns(preview: (job: ListedJob) => void): Column<ListedJob>[] {
  const subject = (job: ListedJob) =>
    mayReview(job) ? (
      <button type="button" class="subject" aria-haspopup="dialog" onClick={() => preview(job)}>
        {titleOf(job)}
      </button>
    ) : (
      <a href={href(["queue", "message", messageId(job)])}>{titleOf(job)}</a>
    );
  const reason = (job: ListedJob) => (
    <>
      <Badge tone={job.hold?.reason === "undeliverable" ? "bad" : "warn"}>
        {job.hold ? REASON_NAMES[job.hold.reason] : "Not recorded"}
      </Badge>{" "}
      <small class="muted">{holdDetails(job)}</small>
    </>
  );
  return [
    { title: "Subject", value: (job) => job.subject, cell: subject },
    { title: "Sender", value: (job) => job.sender ?? (isJournalReport(job) ? "<> (journal report)" : "<>") },
    { title: "Recipient", value: recipientsOf },
    { title: "Reason", value: holdText, cell: reason },
    countColumn("Age", (job) => job.age_ms, formatAge),
  ];
}

interface PreviewProps {
  job: ListedJob;
  onClose: () => void;
  change: (verb: QueueAction) => void;
}

/** Shows a message as plain text, so that nothing in it is loaded, run or clickable. */
function Preview({ job, onClose, change }: PreviewProps) {
  const id = messageId(job);
  const dialog = useRef<HTMLDialogElement>(null);
  const load = useLoad(() => call("queue-preview", { id }), [id]);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  const decide = (verb: QueueAction) => {
    close();
    change(verb);
  };
  return (
    <dialog ref={dialog} class="action held-preview" aria-labelledby="preview-title" onClose={onClose}>
      <h2 id="preview-title">{titleOf(job)}</h2>
      <div class="stack">
        <Facts
          items={[
            ["Envelope sender", job.sender ?? "<>"],
            ["Recipient", recipientsOf(job)],
            ["Hold", holdText(job)],
            ...(load.data?.queued_preview.fields ?? []).map(({ name, value }) => [name, value] as const),
          ]}
        />
        <Loaded load={load}>
          {({ queued_preview: { text, is_truncated } }) => (
            <>
              <Warnings lines={[is_truncated && "Only the start of the message is shown."]} />
              <pre class="multiline">{text || "This message has no text."}</pre>
            </>
          )}
        </Loaded>
        <div class="buttons">
          <a class="space" href={href(["queue", "message", id])}>
            Details and source
          </a>
          <button type="button" class="danger" onClick={() => decide("delete")}>
            Delete
          </button>
          {hasRole("site") && (
            <button type="button" onClick={() => decide("redirect")}>
              Redirect
            </button>
          )}
          <button type="button" onClick={() => decide("release")}>
            Release
          </button>
          <button type="button" class="primary" autofocus onClick={close}>
            Close
          </button>
        </div>
      </div>
    </dialog>
  );
}
