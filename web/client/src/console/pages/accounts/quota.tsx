/** Usage and quota of an account. */
import type { AccountInfo, AccountUsage, EffectiveLimit, LimitSetting } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  call,
  Facts,
  type Field,
  type Form,
  formatCount,
  formatSize,
  option,
  Progress,
  plan,
  plural,
} from "../../kit/index.ts";

/** The API's value for "no limit", 2^64 - 1, which a JavaScript number cannot hold. */
const QUOTA_UNLIMITED = "18446744073709551615";

export const QUOTA_FIELDS: Field[] = [
  {
    name: "size",
    label: "Storage",
    optional: true,
    hint: "A size such as 5GB, “none” for no limit, or “default”. Empty leaves it unchanged.",
  },
  {
    name: "count",
    label: "Messages",
    optional: true,
    hint: "A number, “none” or “default”. Empty leaves it unchanged.",
  },
];

/** Reads `QUOTA_FIELDS`. */
export function readQuota(form: Form) {
  const read = (name: "size" | "count"): LimitSetting | undefined => {
    const text = form.text(name).toLowerCase();
    return text === "none" || text === "default" ? text : form[name](name);
  };
  const [bytes, messages] = [read("size"), read("count")];
  if (bytes === undefined && messages === undefined) throw new Error("Enter a storage limit or a message limit.");
  const text = `storage ${limitText(bytes, formatSize)}, messages ${limitText(messages, formatCount)}`;
  return { bytes, messages, text, options: [form.optional("size"), option("--messages", messages?.toString())] };
}

export function limitText(setting: LimitSetting | undefined, format: (value: number) => string): string {
  if (typeof setting === "number") return format(setting);
  return setting === "none" ? "unlimited" : (setting ?? "unchanged");
}

export function StorageCard({ account, usage }: { account: AccountInfo; usage?: AccountUsage | null }) {
  const quota = account.effective_quota;
  const describe = (of: EffectiveLimit | undefined, format: (value: number) => string) =>
    limitText(of?.limit ?? "none", format) + (of?.source && of.source !== "account" ? ` (${of.source} default)` : "");
  return (
    <Card
      title="Storage"
      actions={<ActionButton label="Set quota" needs="account-quota" action={() => setQuota(account.user)} />}
    >
      <Facts
        items={[
          ["Used", usage ? `${formatSize(usage.bytes)} in ${plural(usage.messages, "message")}` : "unknown"],
          ["Storage quota", describe(quota?.bytes, formatSize)],
          ["Message quota", describe(quota?.messages, formatCount)],
          ["Location", account.home ? `back end ${account.home.backend}` : `shard ${account.shard}`],
        ]}
      />
      {usage && quota?.bytes.limit ? (
        <Progress label="Storage used" value={usage.bytes} max={quota.bytes.limit} />
      ) : null}
    </Card>
  );
}

function setQuota(address: string): Action {
  return {
    title: `Set the quota of ${address}`,
    confirm: "Set quota",
    fields: QUOTA_FIELDS,
    plan: (form) => {
      const { bytes, messages, text, options } = readQuota(form);
      return plan({
        effect: `Sets the quota of ${address}: ${text}. An account over its quota cannot receive mail.`,
        command: ["quota", "set", option("--account", address), options],
        run: () =>
          call("account-quota", { address, quota_bytes: toRequest(bytes), quota_messages: toRequest(messages) }),
      });
    },
  };
}

function toRequest(setting: LimitSetting | undefined): number | null | undefined {
  if (setting !== "none") return setting === "default" ? null : setting;
  const { rawJSON } = JSON as { rawJSON?: (text: string) => number };
  if (!rawJSON) throw new Error("This browser cannot send an unlimited quota. Update it, or run the command.");
  return rawJSON(QUOTA_UNLIMITED);
}
