/** Selection of the jobs that a retry affects. */
import type { QueuedJobInfo } from "../../api-types.ts";

/** True if a retry attempts the job now. The server skips held, scheduled and running deliveries. */
export const canRetry = (job: Pick<QueuedJobInfo, "state" | "scheduled_for">) =>
  job.state === "waiting" && !job.scheduled_for;
