/** Placing and ending a hold on an account's outbound mail. Both are safe to repeat after an interruption. */
import type { QueueFilter } from "../../api-types.ts";
import { type Action, call, option, plan, plural } from "../../kit/index.ts";
import { Outcome, unreachedText } from "../parts/notices.tsx";
import { changeJobs, selectJobs } from "../queue/changes.tsx";
import { otherHoldsText, outlastsAccountHold } from "../queue/other-holds.ts";

export function holdAccount(address: string): Action {
  return {
    title: `Hold the outbound mail of ${address}`,
    confirm: "Put on hold",
    fields: [{ name: "reason", label: "Reason", optional: true }],
    plan: (form) =>
      plan({
        effect:
          "Holds queued and new mail to remote recipients until it is released. Local recipients still get the account's mail.",
        command: ["queue", "hold", option("--account", address), "--ongoing", option("--reason", form.text("reason"))],
        run: async () => {
          await call("sending/hold", { address, reason: form.text("reason") });
          return changeJobs(await selectJobs({ user: address, outbound: true }), "hold");
        },
        result: ({ text, warnings }) => <Outcome text={`The account is on hold. ${text}`} warnings={warnings} />,
      }),
  };
}

export function releaseAccount(address: string): Action {
  return {
    title: `Release ${address}`,
    confirm: "Release account",
    danger: true,
    fields: [{ name: "delete", label: "Delete the held mail instead of delivering it", type: "checkbox" }],
    plan: (form) => {
      const deletes = form.flag("delete");
      return plan({
        effect: `Ends any hold on ${address}, and ${deletes ? "permanently deletes its held mail without a bounce. Mail that it forwarded stays held" : "delivers its held mail"}.`,
        command: ["queue", "release", option("--account", address), "--ongoing", deletes && "--delete"],
        dryRun: async () => {
          const { jobs, unreached, others } = await selectHeld(address, deletes ? false : undefined);
          return (
            <Outcome
              text={`At present, ${plural(jobs.length, "job")} would be ${deletes ? "deleted" : "delivered"}.`}
              warnings={[unreachedText(unreached), otherHoldsText(others)]}
            />
          );
        },
        run: async () => {
          const deleted = deletes ? await deleteHeld(address) : undefined;
          await call("sending/release", { address });
          const rest = await selectOwn({ user: address, redirected: deleted?.kept ? false : undefined });
          const released = await changeJobs(rest, "release");
          return {
            text: (deleted ?? released).text,
            warnings: [...(deleted?.warnings ?? []), ...released.warnings, otherHoldsText(rest.others)],
          };
        },
        result: ({ text, warnings }) => <Outcome text={`The account can send. ${text}`} warnings={warnings} />,
      });
    },
  };
}

/** Reads the matching jobs, and sets aside those that are held for another reason. */
async function selectOwn(...filters: QueueFilter[]) {
  const { jobs, unreached } = await selectJobs(...filters);
  return { jobs: jobs.filter((job) => !outlastsAccountHold(job)), unreached, others: jobs.filter(outlastsAccountHold) };
}

async function selectHeld(user: string, redirected?: boolean) {
  const { hold } = (await call("sending/hold-show", { address: user })).sending_reply;
  // Under a hold, outbound jobs that are not marked yet count as held too.
  return selectOwn({ user, redirected, state: "held" }, ...(hold ? [{ user, redirected, outbound: true }] : []));
}

async function deleteHeld(user: string) {
  const deleted = await changeJobs(await selectHeld(user, false), "delete");
  // Forwarded mail may be the only copy, and an intruder may have chosen its target. It is neither deleted nor sent.
  const forwarded = await selectHeld(user, true);
  const missing = unreachedText([...deleted.unreached, ...(await changeJobs(forwarded, "hold")).unreached]);
  if (missing)
    throw new Error(`${deleted.text} The account was not released, or its other mail would be sent. ${missing}`);
  const kept = forwarded.jobs.length;
  return {
    text: deleted.text,
    kept,
    warnings: [...deleted.warnings, kept > 0 && `Kept ${plural(kept, "forwarded job")} on hold for your review.`],
  };
}
