/** DKIM keys of a domain, and their rotation. */
import type { DkimKey, DkimRotationStep } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  formatTime,
  Loaded,
  option,
  plan,
  plural,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { badgeColumn, timeColumn } from "../parts/columns.tsx";

const daysText = (seconds: number) => plural(Math.floor(seconds / 86_400), "day");

const COLUMNS: Column<DkimKey>[] = [
  { title: "Selector", value: (row) => row.selector },
  { title: "Algorithm", value: (row) => row.algorithm },
  badgeColumn("State", (row) => row.state, { active: "good", next: "warn" }),
  timeColumn("Since", (row) => row.since),
  { title: "Rotation", value: (row) => (row.rotation ? stepText(row.rotation) : "manual") },
];

const KEY_CHANGES = [
  {
    verb: "activate",
    label: "Activate",
    states: ["next"],
    effect: "Signs with this key instead of the active one of its algorithm. Its DNS record must be published.",
  },
  {
    verb: "retire",
    label: "Retire",
    states: ["active"],
    effect: "Stops signing with this key. Keep its DNS record for a week, for mail in transit.",
  },
  { verb: "remove", label: "Remove", states: ["next", "retired"], effect: "Permanently deletes the private key." },
] as const;

export function DkimKeys({ domain }: { domain: string }) {
  const load = useLoad(() => call("dkim-list", { domain }), [domain]);
  const keys = load.data?.dkim_keys;
  return (
    <Card
      title="Signing keys"
      actions={
        keys && (
          <>
            {!keys.some(({ state }) => state === "active") && (
              <ActionButton label="Create keys" needs="dkim-create" action={() => createKeys(domain)} />
            )}
            {keys.some(({ rotation }) => rotation) && (
              <ActionButton label="Stop rotation" needs="dkim-rotation/off" action={() => stopRotation(domain)} />
            )}
            <ActionButton label="Rotate keys" needs="dkim-rotation/start" action={() => rotate(domain)} />
          </>
        )
      }
    >
      <Loaded load={load}>
        {({ dkim_keys }) => (
          <Table
            label="DKIM keys"
            empty="Mail from this domain is not signed."
            columns={COLUMNS}
            rows={dkim_keys}
            actions={keyButtons}
          />
        )}
      </Loaded>
    </Card>
  );
}

function keyButtons({ domain, selector, state }: DkimKey) {
  return KEY_CHANGES.filter(({ states }) => states.some((known) => known === state)).map(({ verb, label, effect }) => {
    const steps = plan({
      effect,
      command: ["domain", "dkim", verb, domain, selector],
      run: () => call(`dkim-${verb}`, { domain, selector }),
    });
    return (
      <ActionButton
        key={verb}
        label={label}
        needs={`dkim-${verb}`}
        danger={verb !== "activate"}
        action={() => ({ title: `${label} the key ${selector}`, confirm: label, plan: () => steps })}
      />
    );
  });
}

function stepText(next: DkimRotationStep): string {
  switch (next.step) {
    case "rotate":
      return `every ${daysText(next.every_seconds)}, next at ${formatTime(next.at)}`;
    case "await-successor":
      return "signs until its successor is active";
    case "publish":
      return `publish its record from the DNS tab${next.overdue ? " (overdue)" : ""}`;
    case "activate":
      return `published; signs from ${formatTime(next.at)}`;
    case "keep-record":
      return `keep its record until ${formatTime(next.until)}`;
    case "delete-record":
      return "delete its record";
  }
}

function createKeys(domain: string): Action {
  return {
    title: "Create keys",
    plan: () =>
      plan({
        effect: `Creates an RSA key and an Ed25519 key for ${domain}. Publish their records from the DNS tab.`,
        command: ["domain", "dkim", "create", domain],
        run: () => call("dkim-create", { domain, algorithms: ["rsa", "ed25519"] }),
      }),
  };
}

function rotate(domain: string): Action {
  return {
    title: `Rotate the keys of ${domain}`,
    confirm: "Rotate keys",
    fields: [
      {
        name: "every",
        label: "Interval",
        optional: true,
        hint: "Such as 180d for twice a year. Empty keeps the current schedule.",
      },
      { name: "now", label: "Start a rotation now", type: "checkbox" },
    ],
    plan: (form) => {
      const [every_seconds, now] = [form.duration("every"), form.flag("now")];
      const times = [now && "now", every_seconds && `every ${daysText(every_seconds)}`].filter(Boolean);
      if (times.length === 0) throw new Error("Enter an interval, or start a rotation now.");
      return plan({
        effect: `Creates new keys ${times.join(" and ")}. A new key signs a day after you publish its DNS record; until then the old key signs.`,
        command: ["domain", "dkim", "rotate", domain, option("--every", form.text("every")), now && "--now"],
        run: () => call("dkim-rotation/start", { domain, every_seconds, now }),
      });
    },
  };
}

function stopRotation(domain: string): Action {
  return {
    title: "Stop rotation",
    plan: () =>
      plan({
        effect: "Ends the schedule and any rotation in progress. The keys stay as they are.",
        command: ["domain", "dkim", "rotate", domain, "--off"],
        run: () => call("dkim-rotation/off", { domain }),
      }),
  };
}
