import { type Action, ActionButton, call, formatSize } from "../kit/index.ts";

const KINDS = {
  "move-rate": { subject: "moves", command: ["cluster", "move", "rate"] },
  "migration-rate": { subject: "migrations", command: ["migrate", "rate"] },
};

/** Shows and sets the combined rate limit of account moves or of migrations. */
export function RateLimitButton({ operation, rate }: { operation: keyof typeof KINDS; rate?: number | null }) {
  const { subject, command } = KINDS[operation];
  const action = (): Action => ({
    title: "Set rate limit",
    fields: [
      {
        name: "rate",
        label: "Size per second",
        optional: true,
        initial: rate && formatSize(rate),
        placeholder: "20MB",
      },
    ],
    plan(form) {
      const bytes = form.size("rate") ?? null;
      if (bytes === 0) throw new Error("The rate must be above 0. Leave it empty for no limit.");
      return {
        effect: `All ${subject} together will copy ${bytes === null ? "at full speed" : `at most ${formatSize(bytes)} per second`}.`,
        command: [command, form.optional("rate") ?? "none"],
        run: () => call(operation, { bytes_per_second: bytes }),
      };
    },
  });
  return (
    <ActionButton label={rate ? `Limit: ${formatSize(rate)}/s` : "Limit rate"} needs={operation} action={action} />
  );
}
