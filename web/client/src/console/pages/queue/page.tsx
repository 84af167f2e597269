/** The queue: its summary by destination and sender, and its jobs. */
import type { DestinationBacklog, QueuedJobInfo, QueueOverview, SenderBacklog } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  Facts,
  FilterBar,
  formatCount,
  formatSize,
  formatTime,
  href,
  Loaded,
  PagedTable,
  PageHeader,
  type PageProps,
  plan,
  plural,
  Table,
  Tabs,
  useLoad,
} from "../../kit/index.ts";
import { toBytes } from "../messages/formats.ts";
import { accountColumn, badgeColumn, countColumn, linkColumn, timeColumn } from "../parts/columns.tsx";
import { omittedText, unreachedText, Warnings } from "../parts/notices.tsx";
import { QueueButtons } from "./changes.tsx";
import { QUEUE_FILTERS } from "./filter.ts";
import { fetchJobs, formatAge, holdText, type ListedJob, mayReview, messageId, recipientsOf } from "./jobs.ts";

/** Jobs that the first, quick summary reads. */
const QUICK_SUMMARY_JOBS = 200;

const jobsBy = (name: string) => (value: string) => href(["queue", "jobs"], { [name]: value });

const DESTINATION_COLUMNS: Column<DestinationBacklog>[] = [
  linkColumn("Destination", (row) => row.destination, jobsBy("to")),
  countColumn("Jobs", (row) => row.jobs),
  countColumn("Sending", (row) => row.sending),
  countColumn("Oldest", (row) => row.oldest_age_ms, formatAge),
  timeColumn("Backoff until", (row) => row.rests_until),
  { title: "Last response", value: (row) => row.last },
];

export const SENDER_COLUMNS: Column<SenderBacklog>[] = [
  linkColumn("Sender", (row) => row.sender ?? "<>", jobsBy("from")),
  accountColumn((row) => row.user),
  countColumn("Jobs", (row) => row.jobs),
  countColumn("Recipients", (row) => row.recipients),
  countColumn("Held", (row) => row.held),
  // The server gives scheduled mail the age 0.
  countColumn("Oldest", (row) => row.oldest_age_ms || null, formatAge),
];

const JOB_COLUMNS: Column<QueuedJobInfo>[] = [
  {
    title: "Job",
    value: (row) => row.id,
    cell: (row) => (
      <a class="job-id" href={href(["queue", "message", messageId(row)])}>
        {row.id}
      </a>
    ),
  },
  badgeColumn("State", (row) => (row.scheduled_for ? `scheduled for ${formatTime(row.scheduled_for)}` : row.state), {
    held: "warn",
    sending: "good",
  }),
  { title: "Sender", value: (row) => row.sender ?? "<>" },
  { title: "Recipients", value: recipientsOf },
  countColumn("Age", (row) => (row.scheduled_for ? null : row.age_ms), formatAge),
  { title: "Last response", value: (row) => [...new Set(row.recipients.flatMap(({ last }) => last ?? []))].join("; ") },
];

const LIST_COLUMNS: Column<ListedJob>[] = [...JOB_COLUMNS, { title: "Subject", value: (row) => row.subject }];

export function QueuePageView({ args: [tab, id], query }: PageProps) {
  if (id) return <QueuedMessage id={id} />;
  const showsJobs = tab === "jobs" || query.size > 0;
  return (
    <>
      <PageHeader title="Queue" summary="Mail that waits for delivery. A job is one message to one destination." />
      <Tabs
        label="Queue views"
        items={[
          ["Summary", href(["queue"]), !showsJobs],
          ["Jobs", href(["queue", "jobs"]), showsJobs],
          ["Held mail", href(["held"]), false],
        ]}
      />
      {showsJobs ? (
        <>
          <FilterBar fields={QUEUE_FILTERS} />
          <Card title="Matching jobs" actions={<QueueButtons query={query} />}>
            <JobTable query={query} />
          </Card>
        </>
      ) : (
        <QuickSummary />
      )}
    </>
  );
}

export function JobTable({ query }: { query: URLSearchParams }) {
  return (
    <PagedTable
      label="Jobs"
      csv="queue"
      empty="No matching mail is queued."
      columns={LIST_COLUMNS}
      deps={[query.toString()]}
      fetchPage={(after?: string) => fetchJobs(query, after)}
      actions={(job) => <QueueButtons job={job} recipient={query.get("to")?.trim()} />}
    />
  );
}

function QuickSummary() {
  const load = useLoad(() => call("queue-summary", { limit: QUICK_SUMMARY_JOBS }), []);
  return <Loaded load={load}>{(quick) => <Summary quick={quick} />}</Loaded>;
}

/** Shows the quick summary until the full one arrives, which is too costly to poll. */
function Summary({ quick }: { quick: QueueOverview }) {
  const full = useLoad(() => call("queue-summary", {}), []);
  const { queued_messages, jobs, held, scheduled, bytes, destinations, senders, unreached } = full.data ?? quick;
  const unlisted = jobs - destinations.reduce((sum, row) => sum + row.jobs, 0);
  return (
    <>
      <div class="row">
        <p class="space">
          <strong>{plural(queued_messages, "message")}</strong> ({formatSize(bytes)}) in {plural(jobs, "job")},{" "}
          {formatCount(held)} held{scheduled ? `, ${formatCount(scheduled)} scheduled` : ""}.
        </p>
        <button type="button" disabled={full.loading} onClick={full.reload}>
          Refresh
        </button>
      </div>
      <Warnings lines={[unreachedText(unreached), full.error && `The details could not be updated: ${full.error}`]} />
      <Card title="By destination">
        <Table
          label="Destinations"
          empty="No destination has mail waiting."
          columns={DESTINATION_COLUMNS}
          rows={destinations}
        />
        {unlisted > 0 && <p class="muted">Not listed here: {plural(unlisted, "job")} for other destinations.</p>}
      </Card>
      {senders && (
        <Card title="By sender">
          <Warnings
            lines={[
              senders.counted_jobs < jobs &&
                `Only ${plural(senders.counted_jobs, "job")} counted${full.loading ? " so far" : ""}.`,
              omittedText(senders.distinct - senders.top.length),
            ]}
          />
          <Table label="Senders" empty="No sender has mail waiting." columns={SENDER_COLUMNS} rows={senders.top} />
        </Card>
      )}
    </>
  );
}

function QueuedMessage({ id }: { id: string }) {
  const load = useLoad(() => call("queue-show", { id }), [id]);
  return (
    <>
      <PageHeader title={`Queued message ${id}`} parent={["Queue", href(["queue", "jobs"])]}>
        {load.data?.queued_message.jobs.some(mayReview) && (
          <ActionButton label="Show content" needs="queue-read" action={() => showContent(id)} />
        )}
      </PageHeader>
      <Loaded load={load}>
        {({ queued_message: message }) => (
          <>
            <Card title="Envelope" actions={<a href={href(["trace"], { q: message.log_id })}>Trace this message</a>}>
              <Facts
                items={[
                  ["Subject", message.subject],
                  ["Sender", message.sender ?? "<>"],
                  ["Account", message.user],
                  ["Origin", message.origin],
                  ["Size", formatSize(message.bytes)],
                  ["Received", formatTime(message.received)],
                  message.jobs.some(({ state }) => state !== "held") && ["Expires", formatTime(message.expires)],
                ]}
              />
            </Card>
            <Table
              label="Jobs"
              columns={[
                ...JOB_COLUMNS,
                { title: "Hold", value: holdText },
                countColumn("Deferrals", (row: QueuedJobInfo) =>
                  row.hold?.reason === "undeliverable" ? Math.max(row.tries - 1, 0) : row.tries,
                ),
                timeColumn("Next attempt", (row: QueuedJobInfo) => row.next_try),
              ]}
              rows={message.jobs}
              actions={(job) => <QueueButtons job={job} />}
            />
          </>
        )}
      </Loaded>
    </>
  );
}

/** Bytes of a queued message that are shown. */
const CONTENT_BYTES_MAX = 64 * 1024;

function showContent(id: string): Action {
  return {
    title: `Show the content of ${id}`,
    confirm: "Show",
    plan: () =>
      plan({
        effect: "Shows the message's source as plain text. Nothing is changed.",
        command: ["queue", "export", id],
        run: async () => {
          let [source, isWhole] = ["", false];
          for (let piece = 0; !isWhole && source.length <= CONTENT_BYTES_MAX; piece++) {
            const { octets, ends } = await call("queue-read", { id, piece });
            [source, isWhole] = [source + atob(octets), ends];
          }
          return source;
        },
        result: (source) => (
          <>
            <Warnings lines={[source.length > CONTENT_BYTES_MAX && "Only the start of the message is shown."]} />
            <pre class="mono multiline">{new TextDecoder().decode(toBytes(source.slice(0, CONTENT_BYTES_MAX)))}</pre>
          </>
        ),
      }),
  };
}
