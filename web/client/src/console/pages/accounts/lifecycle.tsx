/** Adding, renaming, disabling, offboarding and removing an account. */
import type { AccountInfo, Offboarding, OffboardingStep } from "../../api-types.ts";
import {
  type Action,
  type Column,
  call,
  formatSize,
  messageOf,
  navigate,
  option,
  plan,
  plural,
  Secret,
  Table,
} from "../../kit/index.ts";
import { badgeColumn } from "../parts/columns.tsx";
import { addressSettings, findReferences, previewRemoval } from "../parts/dependents.tsx";
import { hiddenMailWarning } from "../parts/hidden-mail.ts";
import { eachDomain } from "../parts/lists.ts";
import { newAddress } from "../parts/new-address.ts";
import { Outcome, TitledList, unreachedText, Warnings } from "../parts/notices.tsx";
import { generatePassword, PASSWORD_FIELD } from "./security.tsx";

export function releaseAddress(): Action {
  return {
    title: "Release an address",
    confirm: "Release",
    danger: true,
    fields: [{ name: "address", label: "Address", placeholder: "alice@example.org" }],
    plan: (form) => {
      const address = newAddress(form.text("address"));
      return plan({
        effect: `Lets ${address} get a new owner, to whom the rules, aliases and redirects that name it will apply.`,
        command: ["account", "release", address],
        run: () => call("lifecycle/address-release", { address }),
      });
    },
  };
}

export function addAccount(): Action {
  const generated = generatePassword();
  return {
    title: "Add an account",
    confirm: "Add account",
    fields: [
      { name: "address", label: "Address", placeholder: "alice@example.org" },
      { name: "name", label: "Name", optional: true, placeholder: "Alice Berg" },
      PASSWORD_FIELD,
      { name: "quota", label: "Quota", optional: true, hint: "A size such as 5GB. Leave it empty for the default." },
    ],
    plan: (form) => {
      const [address, typed, quota_bytes] = [
        newAddress(form.text("address")),
        form.optional("password"),
        form.size("quota"),
      ];
      const name = form.optional("name");
      const options = [option("--name", name), !typed && "--generate", option("--quota", form.optional("quota"))];
      return plan({
        effect: `Creates ${address}, which can log in and receive mail at once.`,
        command: ["account", "add", address, options],
        run: async () => {
          const { account } = await call("account-add", { address, password: typed ?? generated, quota_bytes });
          // The generated password is shown even if the name is refused.
          const naming = name ? call("account-name", { address, name }).then(() => "", messageOf) : "";
          const warning = await hiddenMailWarning(account.user, eachDomain()).catch(() => "");
          return { account, warning, failure: await naming };
        },
        result: ({ failure, warning }) =>
          (warning || failure || !typed) && (
            <>
              <Warnings lines={[warning, failure && `The account was added without its name: ${failure}`]} />
              {!typed && <Secret label={`Password of ${address}`} text={generated} />}
            </>
          ),
        after: ({ account }) => navigate(["accounts", account.user]),
      });
    },
  };
}

export function changeName({ user: address, name: initial }: AccountInfo): Action {
  return {
    title: "Change name",
    fields: [{ name: "name", label: "Name", optional: true, initial }],
    plan: (form) => {
      const name = form.text("name");
      return plan({
        effect: name ? `Sets the display name of ${address}.` : `Removes the display name of ${address}.`,
        command: ["account", "name", address, name.startsWith("-") && "--", name],
        run: () => call("account-name", { address, name }),
      });
    },
  };
}

export function setLoginEnabled(address: string, enabled: boolean): Action {
  const title = enabled ? "Enable login" : "Disable login";
  return {
    title,
    confirm: title,
    danger: !enabled,
    plan: () =>
      plan({
        effect: enabled
          ? `Lets ${address} log in again.`
          : `Closes the sessions of ${address}, and refuses its logins. Its mail is still accepted.`,
        command: ["account", enabled ? "enable" : "disable", address],
        run: () => call("account-enable", { address, enabled }),
      }),
  };
}

export function renameAccount(from: string): Action {
  return {
    title: `Rename ${from}`,
    confirm: "Rename",
    fields: [
      { name: "to", label: "New address" },
      { name: "drop", label: "Stop receiving mail at the old address", type: "checkbox" },
    ],
    plan: (form) => {
      const [to, drop] = [newAddress(form.text("to")), form.flag("drop")];
      return plan({
        effect: `Renames the account to ${to}, with all its mail. Logins need the new address. ${from} ${drop ? "will no longer exist" : "stays as an alias"}.`,
        command: ["account", "rename", from, to, drop && "--drop-old-address"],
        dryRun: async () => {
          const settings = await addressSettings([from], drop);
          const mentions = settings.mentions.filter((line) => !settings.following?.includes(line));
          return mentions.length > 0 ? (
            <TitledList title="Settings that keep the old address" items={mentions} />
          ) : (
            "The account's grants and settings follow it to the new address."
          );
        },
        run: () => call("lifecycle/account-rename", { from, to, keep_old_address: !drop }),
        after: ({ account }) => navigate(["accounts", account.user]),
      });
    },
  };
}

export function offboardAccount(address: string): Action {
  return {
    title: `Offboard ${address}`,
    confirm: "Offboard",
    danger: true,
    fields: [
      { name: "forward", label: "Forward new mail to", optional: true },
      { name: "successor", label: "Hand the mailboxes over to", optional: true },
      { name: "reply", label: "Automatic reply", type: "textarea", optional: true },
    ],
    plan: (form) => {
      const request = {
        address,
        forward_to: form.list("forward"),
        hand_over_to: form.optional("successor"),
        auto_reply: form.optional("reply"),
      };
      const send = async (dry_run: boolean) =>
        (await call("lifecycle/account-offboard", { ...request, dry_run })).lifecycle_reply.offboarding;
      return plan({
        effect: `Disables ${address}, removes its passwords, and replaces its forwarding, Sieve script and vacation reply. Its mail is kept, and new mail is still accepted.`,
        command: [
          "account",
          "offboard",
          address,
          option("--forward-to", request.forward_to.join(",")),
          option("--hand-over-to", request.hand_over_to),
          option("--auto-reply", request.auto_reply),
        ],
        dryRun: async () => {
          const [report, { shared, sole, catchAlls }] = await Promise.all([send(true), findReferences(address)]);
          report.references.push(
            ...[...shared, ...sole].map((alias) => `the alias ${alias}`),
            ...catchAlls.map((domain) => `the catch-all of ${domain}`),
          );
          return offboardingReport(report);
        },
        run: () => send(false),
        result: offboardingReport,
      });
    },
  };
}

const STEP_COLUMNS: Column<OffboardingStep>[] = [
  { title: "Step", value: (row) => row.step },
  badgeColumn("Result", (row) => row.outcome, { changed: "good", planned: "warn", failed: "bad" }),
  { title: "State", value: (row) => row.detail },
];

function offboardingReport({ steps, sessions, references }: Offboarding) {
  return (
    <div class="stack">
      <Warnings
        lines={[
          steps.some(({ outcome }) => outcome === "failed") && "A step failed. It is safe to repeat the offboarding.",
          unreachedText(sessions.unreached),
        ]}
      />
      <Table label="Steps" columns={STEP_COLUMNS} rows={steps} />
      <TitledList title="Still referring to the account" items={references} />
    </div>
  );
}

export function removeAccount(address: string): Action {
  return {
    title: `Remove ${address}`,
    confirm: "Remove account",
    danger: true,
    plan: () =>
      plan({
        effect: `Permanently removes ${address} and all its mail. Mail that it has sent stays queued. To keep the mailboxes, offboard the account instead.`,
        command: ["account", "remove", address],
        dryRun: async () => {
          const { account, usage } = await call("account-show", { address });
          const text = usage
            ? `${plural(usage.messages, "message")} (${formatSize(usage.bytes)}) will be deleted.`
            : "The account's size is unknown.";
          const warnings = [
            account.ldap_id && "The next sync creates the account again, unless you remove its LDAP entry.",
          ];
          return (
            <div class="stack">
              <Outcome text={text} warnings={warnings} />
              {await previewRemoval(address, "account")}
            </div>
          );
        },
        run: () => call("account-remove", { address }),
        after: () => navigate(["accounts"]),
      }),
  };
}
