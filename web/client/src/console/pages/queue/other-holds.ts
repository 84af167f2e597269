/** Holds that a bulk release leaves in place, as `mailrook queue release` does. */
import type { QueuedJobInfo, QueueFilter } from "../../api-types.ts";

type Job = Pick<QueuedJobInfo, "hold">;

/** True if the job has a hold that an account's ongoing hold or lockout does not place. */
export function outlastsAccountHold({ hold }: Job): boolean {
  if (hold?.reason === "administrator") return hold.kind !== "ordinary";
  return !!hold && hold.reason !== "sending-limit";
}

/** True if a hook quarantined the job. */
export function isHeldByHook({ hold }: Job): boolean {
  return hold?.kind === "hook";
}

/** True if a release by this filter leaves the job in quarantine. */
export function staysQuarantined({ hold }: Job, filter: QueueFilter): boolean {
  return hold?.reason === "rule" && (hold.kind !== "ordinary" || (!filter.reason && !!filter.user));
}

/** Describes the jobs that stay held, if any. */
export function otherHoldsText(jobs: Job[]): string | undefined {
  if (jobs.length === 0) return undefined;
  const reasons = [...new Set(jobs.map(({ hold }) => hold?.reason))].join(", ");
  const count = jobs.length === 1 ? "1 job stays" : `${jobs.length} jobs stay`;
  return `${count} held for review (${reasons}). To release a job, select it on the Held mail page.`;
}
