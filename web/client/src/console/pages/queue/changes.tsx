/** Actions on queued jobs: one, a selection, or all that match a filter. */
import type { QueueAction, QueuedJobInfo, QueueFilter, UnreachedShard } from "../../api-types.ts";
import { type Action, ActionButton, call, type Field, formatCount, option, plan, plural } from "../../kit/index.ts";
import { queryText } from "../parts/lists.ts";
import { Outcome, unreachedText } from "../parts/notices.tsx";
import { hasRole } from "../parts/scope.ts";
import { QUEUE_FILTERS, queueFilter, queueOptions } from "./filter.ts";
import { mayReview } from "./jobs.ts";
import { isHeldByHook, otherHoldsText, staysQuarantined } from "./other-holds.ts";
import { canRetry } from "./retry.ts";

/** Most jobs that `queue-change` accepts at once. */
const JOBS_PER_REQUEST = 1000;

/** Only journal reports stay queued for fifty years or more. */
const REPORT_LIFETIME_MS_MIN = 50 * 365 * 86_400_000;

const CHANGES = {
  retry: {
    label: "Retry",
    done: "Retrying",
    effect: "Attempts delivery now, even to a destination in backoff. Held and scheduled mail is skipped.",
  },
  hold: {
    label: "Hold",
    done: "Held",
    effect: "Suspends delivery and expiry until the mail is released.",
  },
  release: {
    label: "Release",
    done: "Released",
    effect: "Delivers held mail. Mail of an account on hold is held again: release that account instead.",
  },
  redirect: {
    label: "Redirect",
    done: "Redirected",
    effect: "Delivers the mail to another address instead. If a rule or hook holds it, you must release it too.",
  },
  delete: { label: "Delete", done: "Deleted", effect: "Permanently deletes the mail without notifying its sender." },
  bounce: { label: "Bounce", done: "Bounced", effect: "Permanently deletes the mail, and sends its sender a bounce." },
};

export interface JobSelection {
  jobs: QueuedJobInfo[];
  unreached: UnreachedShard[];
}

/** Reads the jobs that match any of the filters. */
export async function selectJobs(...filters: QueueFilter[]): Promise<JobSelection> {
  const jobs = new Map<string, QueuedJobInfo>();
  const unreached: UnreachedShard[] = [];
  for (const filter of filters) {
    let after: string | null | undefined;
    do {
      const page = await call("queue-list", { filter, after });
      for (const job of page.queued) jobs.set(job.id, job);
      unreached.push(...(page.unreached ?? []));
      after = page.next;
    } while (after);
  }
  return { jobs: [...jobs.values()], unreached };
}

/** Applies a change in batches, and describes the result. */
export async function changeJobs(selection: JobSelection, change: QueueAction, recipient?: string, to?: string) {
  const { jobs } = selection;
  const unreached = [...selection.unreached];
  let [changed, unchanged, denied] = [0, 0, 0];
  for (let start = 0; start < jobs.length; start += JOBS_PER_REQUEST) {
    const reply = await call("queue-change", {
      jobs: jobs.slice(start, start + JOBS_PER_REQUEST).map(({ id }) => id),
      change,
      recipient,
      to,
    });
    changed += reply.changed_jobs;
    unchanged += reply.under_way_jobs ?? 0;
    denied += reply.denied_jobs ?? 0;
    unreached.push(...(reply.unreached ?? []));
  }
  const inFlight = jobs.filter(({ state }) => state === "sending").length;
  const warnings = [
    unreachedText(unreached),
    inFlight > 0 && `${plural(inFlight, "job")} in flight may still be delivered.`,
    unchanged > 0 && `Could not ${change} ${plural(unchanged, "job")} in flight. Repeat the action for the rest.`,
    denied > 0 && `Left ${plural(denied, "job")} on hold that only a site administrator can release or delete.`,
  ];
  return {
    text: `${CHANGES[change].done} ${formatCount(changed)} of ${plural(Math.max(changed, jobs.length), "job")}.`,
    warnings,
    unreached,
  };
}

type Target = { job: QueuedJobInfo; recipient?: string } | { query: URLSearchParams };
type Chosen = { jobs: QueuedJobInfo[]; recipient?: string } | { query: URLSearchParams };

/** Buttons for the changes that suit the target and the administrator's role. */
export function QueueButtons(target: Target) {
  const state = "job" in target ? target.job.state : queryText(target.query, "state");
  const isOffered: [QueueAction, boolean][] = [
    ["retry", "job" in target ? canRetry(target.job) : state !== "held"],
    [
      "hold",
      state === "held" ? "job" in target && !!target.job.hold?.expires && hasRole("site") : hasRole("site", "domain"),
    ],
    ["release", (!state || state === "held") && ("job" in target ? mayReview(target.job) : hasRole("site", "domain"))],
    ["redirect", "job" in target && hasRole("site")],
    ["delete", hasRole("site", "domain")],
  ];
  return (
    <>
      {isOffered.map(
        ([change, offered]) =>
          offered && (
            <ActionButton
              key={change}
              label={CHANGES[change].label + ("job" in target ? "" : " all")}
              needs="queue-change"
              danger={change === "delete"}
              action={() =>
                queueAction(change, "job" in target ? { jobs: [target.job], recipient: target.recipient } : target)
              }
            />
          ),
      )}
    </>
  );
}

function targetName(target: Chosen): string {
  if ("jobs" in target) {
    const [first, ...more] = target.jobs;
    return first && more.length === 0 ? `job ${first.id} to ${first.destination}` : plural(target.jobs.length, "job");
  }
  const isFiltered = QUEUE_FILTERS.some(({ name }) => queryText(target.query, name));
  return isFiltered ? "all matching mail" : "all mail in the queue";
}

/** Returns the dialog for a change. `after` runs once the change is made. */
export function queueAction(verb: QueueAction, target: Chosen, after?: () => void): Action {
  return {
    title: `${CHANGES[verb].label} ${targetName(target)}`,
    confirm: CHANGES[verb].label,
    danger: verb === "delete",
    fields: fieldsOf(verb, target),
    plan: (form) => {
      const change = form.flag("bounce") ? "bounce" : verb;
      const filter = "query" in target ? queueFilter(target.query) : undefined;
      const recipient = filter?.to || form.text("recipient") || undefined;
      const to = form.text("to") || undefined;
      let selection: JobSelection = { jobs: "jobs" in target ? target.jobs : [], unreached: [] };
      return plan({
        effect: CHANGES[change].effect,
        command: [
          "queue",
          verb,
          "jobs" in target ? target.jobs.map(({ id }) => id) : queueOptions(target.query),
          to ? [to] : [],
          option("--recipient", filter ? undefined : recipient),
          option("--bounce", change === "bounce"),
        ],
        dryRun:
          filter &&
          (async () => {
            const { jobs: matching, unreached } = await selectJobs(filter);
            const stays = (job: QueuedJobInfo) => verb === "release" && staysQuarantined(job, filter);
            const jobs = matching.filter((job) => !stays(job) && (verb !== "retry" || canRetry(job)));
            // Journal reports look like unwanted bounces, and nobody would learn of their loss.
            const sparesReports = verb === "delete" && !/.@/.test(filter.to ?? "");
            // The server keeps a quarantined report as long as its message.
            const needsSparing = (job: QueuedJobInfo) => isJournalReport(job) && !(filter.reason && isHeldByHook(job));
            selection = { jobs: jobs.filter((job) => !(sparesReports && needsSparing(job))), unreached };
            const spared = jobs.length - selection.jobs.length;
            return (
              <Outcome
                text={`This applies to ${plural(selection.jobs.length, "job")}.`}
                warnings={[
                  unreachedText(unreached),
                  otherHoldsText(matching.filter(stays)),
                  spared > 0 &&
                    `Left out ${plural(spared, "journal report")}. To delete reports, filter by their recipient's address.`,
                ]}
              />
            );
          }),
        run: () => changeJobs(selection, change, recipient, to),
        after,
        result: ({ text, warnings }) => <Outcome text={text} warnings={warnings} />,
      });
    },
  };
}

function fieldsOf(verb: QueueAction, target: Chosen): Field[] {
  const fields: Field[] = [];
  if ("jobs" in target && target.jobs.some(({ recipients }) => recipients.length > 1)) {
    const addresses = [...new Set(target.jobs.flatMap(({ recipients }) => recipients.map(({ address }) => address)))];
    fields.push({
      name: "recipient",
      label: "For recipient",
      type: "select",
      // A list that is filtered by an address shows the other recipients too.
      initial: addresses.find((address) => address.toLowerCase() === target.recipient?.toLowerCase()),
      options: [["", verb === "redirect" ? "choose one" : "all"], ...addresses],
    });
  }
  if (verb === "redirect") fields.push({ name: "to", label: "New recipient" });
  if (verb === "delete") fields.push({ name: "bounce", label: "Notify the sender with a bounce", type: "checkbox" });
  return fields;
}

export function isJournalReport({ sender, received, expires }: QueuedJobInfo): boolean {
  return !sender && Date.parse(expires) - Date.parse(received) >= REPORT_LIFETIME_MS_MIN;
}
