/** Default quotas, the expiry of mail, and the time for which deleted mail is kept. */
import type { AutoexpungeInfo, DefaultQuotaInfo, ExpiringMail, LimitSetting } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  formatCount,
  formatSize,
  Loaded,
  option,
  plan,
  plural,
  session,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { limitText, QUOTA_FIELDS, readQuota } from "../accounts/quota.tsx";
import { Outcome } from "../parts/notices.tsx";
import { parseScope, scopeField, scopeName, scopeOptions } from "../parts/scope.ts";

const DAYS_PER_UNIT: Record<string, number> = { w: 7, y: 365 };
/** Pages that a preview counts, which is about 6,000 accounts. */
const PREVIEW_PAGES_MAX = 100;

const QUOTA_COLUMNS: Column<DefaultQuotaInfo>[] = [
  { title: "Applies to", value: scopeName },
  { title: "Storage", value: (row) => limitText(row.bytes, formatSize) },
  { title: "Messages", value: (row) => limitText(row.messages, formatCount) },
];

const EXPIRY_COLUMNS: Column<AutoexpungeInfo>[] = [
  { title: "Applies to", value: scopeName },
  { title: "Trash", value: (row) => ageText(row.trash_days) },
  { title: "Junk", value: (row) => ageText(row.junk_days) },
  { title: "Other folders", value: (row) => ageText(row.other_days) },
  { title: "Keep deleted mail", value: (row) => keptText(row.keep_deleted_days) },
];

export function StoragePolicies() {
  const quotas = useLoad(() => call("quota/default-list", {}), []);
  const ages = useLoad(() => call("quota/autoexpunge-list", {}), []);
  return (
    <>
      <Card
        title="Default quotas"
        actions={<ActionButton label="Set default quota" needs="quota/default-set" action={setDefaultQuota} />}
      >
        <p class="muted">An account's own quota overrides its domain's default, which overrides the site's.</p>
        <Loaded load={quotas}>
          {(reply) => <Table label="Quotas" columns={QUOTA_COLUMNS} rows={reply.quota_reply.defaults} />}
        </Loaded>
      </Card>
      <Card
        title="Autoexpunge"
        actions={<ActionButton label="Set autoexpunge" needs="quota/autoexpunge-set" action={setAutoexpunge} />}
      >
        <Loaded load={ages}>
          {(reply) => (
            <Table
              label="Ages"
              empty="No mail expires, and no deleted mail is kept."
              columns={EXPIRY_COLUMNS}
              rows={reply.quota_reply.autoexpunge}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}

function setDefaultQuota(): Action {
  const ownDomain = session.value?.grant.domains?.[0];
  return {
    title: "Set a default quota",
    confirm: "Set default",
    fields: [
      ...QUOTA_FIELDS,
      ownDomain
        ? { name: "domain", label: "Domain", initial: ownDomain }
        : { name: "domain", label: "Domain", optional: true, hint: "Leave it empty for the whole site." },
    ],
    plan: (form) => {
      const { bytes, messages, text, options } = readQuota(form);
      const domain = form.optional("domain");
      return plan({
        effect: `Sets the default quota of ${scopeName({ domain })}: ${text}. An account over its quota cannot receive mail.`,
        command: ["quota", "set", domain ? option("--domain", domain) : "--site", options],
        run: async () => {
          await call("quota/default-set", { domain, bytes, messages });
          // One page covers a small site at once. The server reaches the other accounts by itself.
          return (await call("quota/apply", { domain })).quota_reply.usage;
        },
        result: ({ accounts, next }) => {
          const checked = accounts.filter(({ usage_error }) => !usage_error);
          const over = checked.filter(({ used_percent }) => (used_percent ?? 0) >= 100).length;
          return (
            <Outcome
              text={`The default is set. Checked ${plural(checked.length, "account")}: ${over || "none"} over quota.`}
              warnings={[
                (next || checked.length < accounts.length) && "It reaches the other accounts in the background.",
              ]}
            />
          );
        },
      });
    },
  };
}

function ageText(setting: LimitSetting | undefined): string {
  return setting === "none" ? "never" : limitText(setting, (days) => `after ${plural(days, "day")}`);
}

/** Shorter units than days are refused, because `6m` may be meant as months. */
function parseAge(text: string): LimitSetting | undefined {
  if (text === "") return undefined;
  if (text === "never") return "none";
  if (text === "default") return text;
  const [, count, unit = ""] = /^([1-9]\d{0,5}) *([dwy]?)$/.exec(text) ?? [];
  if (!count) throw new Error(`“${text}” is not an age such as 30d, 2w or 1y, “never” or “default”.`);
  return Number(count) * (DAYS_PER_UNIT[unit] ?? 1);
}

function keptText(setting: LimitSetting | undefined): string {
  return setting === "none" ? setting : limitText(setting, (days) => plural(days, "day"));
}

function parseKeptAge(text: string): LimitSetting | undefined {
  if (text === "none") return text;
  if (!/^(\d|default$|$)/.test(text)) throw new Error(`“${text}” is not a time such as 14d, “none” or “default”.`);
  return parseAge(text);
}

/** Describes the mail that an age for the other folders would expire. */
async function previewExpiry(scope: ReturnType<typeof parseScope>, other_days: LimitSetting): Promise<string> {
  const pages: ExpiringMail[] = [];
  let after: string | null | undefined;
  do {
    const reply = await call("quota/autoexpunge-preview", { ...scope, other_days, after });
    pages.push(reply.quota_reply.autoexpunge_preview.expiring);
    after = reply.quota_reply.autoexpunge_preview.next;
  } while (after && pages.length < PREVIEW_PAGES_MAX);
  const total = (field: keyof ExpiringMail) => pages.reduce((sum, page) => sum + page[field], 0);
  return [
    `Outside Trash and Junk, ${plural(total("messages"), "message")} (about ${formatSize(total("bytes"))})`,
    `in ${plural(total("accounts"), "account")} would expire now.`,
    total("uncounted_accounts") > 0 && `${plural(total("uncounted_accounts"), "account")} could not be counted.`,
    after && `The accounts after ${after} are not counted: run the command with --dry-run for all.`,
  ]
    .filter(Boolean)
    .join(" ");
}

function setAutoexpunge(): Action {
  const hint = "An age such as 30d or 2w, “never” or “default”. Empty leaves it unchanged.";
  return {
    title: "Set autoexpunge",
    danger: true,
    fields: [
      { name: "trash", label: "Trash", optional: true, hint },
      { name: "junk", label: "Junk", optional: true, hint },
      { name: "other", label: "Other folders", optional: true, hint },
      { name: "kept", label: "Keep deleted mail", optional: true, hint: hint.replace("never", "none") },
      scopeField(),
    ],
    plan: (form) => {
      const scope = parseScope(form.optional("scope"));
      const [trash_days, junk_days, other_days] = ["trash", "junk", "other"].map((name) => parseAge(form.text(name)));
      const keep_deleted_days = parseKeptAge(form.text("kept"));
      const ages = { trash_days, junk_days, other_days, keep_deleted_days };
      if (!Object.values(ages).some(Boolean)) throw new Error("Enter at least one age.");
      return plan({
        effect: `Sets the expiry for ${scopeName(scope)}: Trash ${ageText(trash_days)}, Junk ${ageText(junk_days)}, other folders ${ageText(other_days)}. Keep deleted mail: ${keptText(keep_deleted_days)}. Older mail is deleted, starting now.`,
        command: [
          "autoexpunge",
          "set",
          scopeOptions(scope),
          option("--trash", form.text("trash")),
          option("--junk", form.text("junk")),
          option("--other", form.text("other")),
          option("--keep-deleted", form.text("kept")),
        ],
        dryRun:
          other_days && other_days !== "none" ? async () => <p>{await previewExpiry(scope, other_days)}</p> : undefined,
        run: async () => {
          await call("quota/autoexpunge-set", { ...scope, ...ages });
          // One page covers a small site at once. The server reaches the other accounts by itself.
          if (keep_deleted_days && !scope.account) await call("quota/apply", { domain: scope.domain });
        },
      });
    },
  };
}
