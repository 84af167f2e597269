/** Pages of queued jobs with their subjects, and what the administrator may do with a job. */
import type { HoldReason, QueuedJobInfo } from "../../api-types.ts";
import { call, formatDuration, formatTime, type RowPage } from "../../kit/index.ts";
import { PAGE_ROWS } from "../parts/lists.ts";
import { unreachedText } from "../parts/notices.tsx";
import { hasRole } from "../parts/scope.ts";
import { queueFilter } from "./filter.ts";
import { type AgeCursor, newestFirst } from "./newest-first.ts";

/** The most jobs that the server lists at once. */
const JOBS_LISTED_MAX = 500;

/** A job with its subject, which is empty if the message has none, and missing if it could not be read. */
export type ListedJob = QueuedJobInfo & { subject?: string };

export const REASON_NAMES: Record<HoldReason, string> = {
  rule: "Rule",
  administrator: "Administrator",
  "sending-limit": "Sending limit",
  restore: "Restore",
  undeliverable: "Undeliverable",
};

export const messageId = ({ id }: QueuedJobInfo) => id.replace(/\.\d+$/, "");
export const formatAge = (ms: number) => formatDuration(Math.round(ms / 1000));
export const recipientsOf = (job: QueuedJobInfo) => job.recipients.map(({ address }) => address).join(", ");

/** True if the administrator may read and release the job. The server names only a domain role's own domains. */
export function mayReview({ hold }: QueuedJobInfo): boolean {
  return hasRole("site") || (hasRole("domain") && Boolean(hold?.domain));
}

/** Describes the owner, the detail and the expiry of a job's hold. */
export function holdDetails({ hold }: QueuedJobInfo): string {
  if (!hold) return "";
  const parts = [hold.domain ?? "site", hold.detail, hold.expires && `expires ${formatTime(hold.expires)}`];
  return parts.filter(Boolean).join(" · ");
}

export function holdText(job: QueuedJobInfo): string {
  return job.hold ? `${REASON_NAMES[job.hold.reason]}: ${holdDetails(job)}` : "";
}

export async function fetchJobs(query: URLSearchParams, after?: string): Promise<RowPage<ListedJob, string>> {
  const { queued, next, unreached } = await call("queue-list", { filter: queueFilter(query), after, limit: PAGE_ROWS });
  return { rows: await withSubjects(queued), next, incomplete: unreachedText(unreached) };
}

/** Like {@link fetchJobs}, but newest first, unless there are too many jobs. */
export async function fetchJobsByAge(
  query: URLSearchParams,
  cursor?: AgeCursor | string,
): Promise<RowPage<ListedJob, AgeCursor | string>> {
  if (typeof cursor === "string") return fetchJobs(query, cursor);
  const list = (after?: string) => call("queue-list", { filter: queueFilter(query), after, limit: JOBS_LISTED_MAX });
  const sorted = await newestFirst(list, cursor);
  if (!sorted) return fetchJobs(query);
  const rows = await withSubjects(sorted.queued.slice(0, PAGE_ROWS));
  const next = sorted.queued.length > PAGE_ROWS ? rows.at(-1) : null;
  return { rows, next: next ?? null, incomplete: unreachedText(sorted.unreached) };
}

async function withSubjects(jobs: QueuedJobInfo[]): Promise<ListedJob[]> {
  const subjects = await readSubjects([...new Set(jobs.map(messageId))]);
  return jobs.map((job) => ({ ...job, subject: subjects.get(messageId(job)) }));
}

async function readSubjects(ids: string[]): Promise<Map<string, string>> {
  if (ids.length === 0 || !hasRole("site", "domain")) return new Map();
  // The list is still useful without subjects.
  const reply = await call("queue-subjects", { ids }).catch(() => undefined);
  return new Map(reply?.queued_subjects.map(({ id, subject }) => [id, subject]));
}
