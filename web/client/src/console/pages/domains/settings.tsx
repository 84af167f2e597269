/** Adding, renaming and removing a domain; its catch-all and alias domains. */
import type { DomainInfo } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  call,
  href,
  Loaded,
  navigate,
  plan,
  plural,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { linkColumn } from "../parts/columns.tsx";
import { RemovedSettings } from "../parts/dependents.tsx";
import { eachDomain } from "../parts/lists.ts";
import { Outcome, Warnings } from "../parts/notices.tsx";

export function unknownUsersText({ alias_of, backend, catch_all }: DomainInfo): string {
  if (alias_of) return `as in ${alias_of}`;
  if (backend) return `sent to the back end ${backend}`;
  return catch_all ? `delivered to ${catch_all}` : "rejected";
}

/** Alias domains can be anywhere in the list, so this tab reads all domains. */
async function findDomain(domain: string) {
  let info: DomainInfo | undefined;
  const aliases: string[] = [];
  for await (const other of eachDomain()) {
    if (other.domain === domain) info = other;
    if (other.alias_of === domain) aliases.push(other.domain);
  }
  if (!info) throw new Error(`There is no domain ${domain}.`);
  return { info, aliases };
}

export function DomainSettings({ domain }: { domain: string }) {
  const load = useLoad(() => findDomain(domain), [domain]);
  return (
    <Loaded load={load}>
      {({ info, aliases }) =>
        info.alias_of ? (
          <Card title="Alias domain">
            <p>
              This domain has the addresses of {info.alias_of}. Manage it in{" "}
              <a href={href(["domains", info.alias_of, "settings"])}>that domain's settings</a>.
            </p>
          </Card>
        ) : (
          <PrimarySettings info={info} aliases={aliases} />
        )
      }
    </Loaded>
  );
}

function PrimarySettings({ info, aliases }: { info: DomainInfo; aliases: string[] }) {
  const { domain, renaming_from: oldName } = info;
  return (
    <>
      <Card
        title="Catch-all"
        actions={<ActionButton label="Set catch-all" needs="domain-catch-all" action={() => setCatchAll(info)} />}
      >
        <p>Mail for unknown users is {unknownUsersText(info)}.</p>
      </Card>
      <Card
        title="Alias domains"
        actions={
          <ActionButton
            label="Add alias domain"
            needs="lifecycle/domain-alias-add"
            action={() => addAliasDomain(domain)}
          />
        }
      >
        <Table
          label="Other names"
          empty="No other domain has these addresses."
          rows={aliases}
          columns={[
            linkColumn(
              "Domain",
              (alias: string) => alias,
              (alias) => href(["domains", alias]),
            ),
          ]}
          actions={(alias) => (
            <ActionButton
              label="Remove"
              needs="lifecycle/domain-alias-remove"
              danger
              action={() => removeAliasDomain(alias)}
            />
          )}
        />
      </Card>
      <Card
        title="Name"
        actions={
          <>
            <ActionButton
              label={oldName ? "Complete rename" : "Rename"}
              needs="lifecycle/domain-rename"
              action={() => (oldName ? renameDomain(oldName, domain) : renameDomain(domain))}
            />
            <ActionButton label="Remove domain" needs="domain-remove" danger action={() => removeDomain(domain)} />
          </>
        }
      >
        <Warnings lines={[oldName && `The rename from ${oldName} is incomplete. No mail is lost meanwhile.`]} />
        <p>A rename keeps the old addresses working. Only a domain without accounts and aliases can be removed.</p>
      </Card>
    </>
  );
}

export function addDomain(): Action {
  return {
    title: "Add a domain",
    confirm: "Add domain",
    fields: [{ name: "domain", label: "Domain", placeholder: "example.org" }],
    plan: (form) => {
      const domain = form.text("domain");
      return plan({
        effect: `Accepts mail for ${domain}, and creates its DKIM keys. The DNS records to publish are shown next.`,
        command: ["domain", "add", domain],
        run: () => call("domain-add", { domain }),
        after: () => navigate(["domains", domain]),
      });
    },
  };
}

function setCatchAll({ domain, catch_all }: DomainInfo): Action {
  return {
    title: "Set catch-all",
    fields: [
      {
        name: "target",
        label: "Deliver to",
        optional: true,
        initial: catch_all,
        hint: "Leave it empty to reject such mail.",
      },
    ],
    plan: (form) => {
      const target = form.optional("target") ?? null;
      return plan({
        effect: `Mail for unknown users of ${domain} will be ${target ? `delivered to ${target}` : "rejected"}.`,
        command: ["domain", "catch-all", domain, target ?? "--none"],
        run: () => call("domain-catch-all", { domain, target }),
      });
    },
  };
}

function addAliasDomain(domain: string): Action {
  return {
    title: "Add alias domain",
    fields: [{ name: "alias", label: "Alias domain", placeholder: "example.net" }],
    plan: (form) => {
      const alias = form.text("alias");
      return plan({
        effect: `Every address of ${domain} will exist in ${alias} too, for receiving, sending and logins.`,
        command: ["domain", "alias", "add", alias, domain],
        run: () => call("lifecycle/domain-alias-add", { alias, domain }),
        result: (reply) => (
          <Outcome
            text={`Now publish the DNS records of ${alias}.`}
            warnings={reply.lifecycle_reply.domain_alias.warnings}
          />
        ),
        after: (reply) => navigate(["domains", reply.lifecycle_reply.domain_alias.alias]),
      });
    },
  };
}

function removeAliasDomain(alias: string): Action {
  return {
    title: "Remove alias domain",
    fields: [{ name: "force", label: "Even if rules or settings still name it", type: "checkbox" }],
    plan: (form) =>
      plan({
        effect: `Stops accepting mail and logins for ${alias}, and permanently deletes its DKIM keys.`,
        command: ["domain", "alias", "remove", alias, ...(form.flag("force") ? ["--force"] : [])],
        run: () => call("lifecycle/domain-alias-remove", { alias, force: form.flag("force") || undefined }),
        result: (reply) => (
          <Outcome
            text={`Removed ${alias}. Delete its DNS records.`}
            warnings={reply.lifecycle_reply.domain_alias.warnings}
          />
        ),
      }),
  };
}

function renameDomain(from: string, initial?: string): Action {
  return {
    title: `Rename ${from}`,
    confirm: "Rename",
    fields: [{ name: "to", label: "New name", initial }],
    plan: (form) => {
      const to = form.text("to");
      return plan({
        effect: `Moves the accounts, aliases and settings to ${to}. ${from} stays as an alias domain, so its addresses and logins keep working. If the rename is interrupted, repeat it.`,
        command: ["domain", "rename", from, to],
        dryRun: async () => {
          const { accounts, aliases, conflicts, warnings } = (await call("lifecycle/domain-rename-plan", { from, to }))
            .lifecycle_reply.domain_rename_plan;
          if (conflicts.length > 0) throw new Error(`${from} cannot be renamed: ${conflicts.join("; ")}`);
          return (
            <Outcome
              text={`${plural(accounts, "account")} and ${plural(aliases, "alias", "aliases")} will move.`}
              warnings={warnings}
            />
          );
        },
        run: async () => {
          for (;;) {
            const step = (await call("lifecycle/domain-rename", { from, to })).lifecycle_reply.domain_rename;
            if (step.complete) return step;
          }
        },
        result: ({ warnings }) => (
          <Outcome text={`Renamed. Publish the DNS records of ${to}, and keep those of ${from}.`} warnings={warnings} />
        ),
        after: () => navigate(["domains", to]),
      });
    },
  };
}

function removeDomain(domain: string): Action {
  return {
    title: `Remove ${domain}`,
    confirm: "Remove domain",
    plan: () =>
      plan({
        effect: `Stops accepting mail for ${domain}, and permanently deletes its DKIM keys and Sieve scripts. It must have no accounts or aliases.`,
        command: ["domain", "remove", domain],
        dryRun: async () => (
          <RemovedSettings settings={(await call("lifecycle/domain-settings", { domain })).lifecycle_reply.settings} />
        ),
        run: () => call("domain-remove", { domain }),
        after: () => navigate(["domains"]),
      }),
  };
}
