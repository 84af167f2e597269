/** Aliases, their targets, and the senders who may write to them. */
import type { AliasInfo } from "../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  type Field,
  FilterBar,
  href,
  Loaded,
  navigate,
  PagedTable,
  PageHeader,
  type PageProps,
  plan,
  Table,
  useLoad,
} from "../kit/index.ts";
import { GrantsCard } from "./accounts/sharing.tsx";
import { linkColumn } from "./parts/columns.tsx";
import { previewRemoval } from "./parts/dependents.tsx";
import { ADDRESS_SEARCH, addressFilter, cursorAfter, PAGE_ROWS, queryText } from "./parts/lists.ts";
import { newAddress } from "./parts/new-address.ts";
import { hasRole } from "./parts/scope.ts";

/** Targets that a row of the list names. */
const TARGETS_SHOWN = 4;

const COLUMNS: Column<AliasInfo>[] = [
  linkColumn(
    "Alias",
    (row) => row.alias,
    (alias) => href(["aliases", alias]),
  ),
  {
    title: "Delivers to",
    value: (row) => row.targets.join(", "),
    cell: ({ targets }) => (
      <span>
        {targets.slice(0, TARGETS_SHOWN).join(", ")}
        {targets.length > TARGETS_SHOWN && ` and ${targets.length - TARGETS_SHOWN} more`}
      </span>
    ),
  },
  { title: "Accepts mail from", value: (row) => sendersText(row.senders) },
];

const SENDER_GROUPS = new Map([
  ["anyone", "anyone"],
  ["local", "local users"],
  ["members", "its members"],
]);

export function AliasesPage({ args: [address], query }: PageProps) {
  if (address) return <AliasDetail address={address} />;
  const search = queryText(query, "q");
  const fetchPage = async (after?: string) => {
    const { aliases } = await call("alias-list", { ...addressFilter(search), after, limit: PAGE_ROWS });
    return { rows: aliases, next: cursorAfter(aliases, (row) => row.alias) };
  };
  return (
    <>
      <PageHeader title="Aliases" summary="An alias delivers to one or more addresses, and can serve as a group.">
        <ActionButton label="Add alias" needs="alias-add" primary action={() => addTargets()} />
      </PageHeader>
      <FilterBar submit="Search" fields={[ADDRESS_SEARCH]} />
      <PagedTable
        label="Aliases"
        csv="aliases"
        empty="No alias matches."
        columns={COLUMNS}
        deps={[search]}
        fetchPage={fetchPage}
      />
    </>
  );
}

function AliasDetail({ address }: { address: string }) {
  const load = useLoad(async () => {
    const { aliases } = await call("alias-list", { prefix: address, limit: PAGE_ROWS });
    const found = aliases.find(({ alias }) => alias.toLowerCase() === address.toLowerCase());
    if (!found) throw new Error(`There is no alias ${address}.`);
    return found;
  }, [address]);
  return (
    <>
      <PageHeader title={address} parent={["Aliases", href(["aliases"])]}>
        <ActionButton label="Remove alias" needs="alias-remove" danger action={() => removeAlias(address)} />
      </PageHeader>
      <Loaded load={load}>
        {(info) => (
          <>
            <Card
              title="Targets"
              actions={<ActionButton label="Add targets" needs="alias-add" action={() => addTargets(address)} />}
            >
              <Table
                label="Targets of the alias"
                columns={[{ title: "Address", value: (target: string) => target }]}
                rows={info.targets}
                actions={(target) => (
                  <ActionButton
                    label="Remove"
                    needs="alias-remove"
                    danger
                    action={() => removeTarget(address, target, info.targets.length === 1)}
                  />
                )}
              />
            </Card>
            <Card
              title="Senders"
              actions={
                hasRole("site", "domain") && (
                  <ActionButton label="Set senders" needs="rule/alias-senders" action={() => setSenders(info)} />
                )
              }
            >
              <p>Accepts mail from {sendersText(info.senders)}.</p>
            </Card>
            <GrantsCard address={address} isAlias />
          </>
        )}
      </Loaded>
    </>
  );
}

function sendersText(senders: string[] | null | undefined): string {
  return (senders ?? ["anyone"]).map((sender) => SENDER_GROUPS.get(sender) ?? sender).join(", ") || "nobody";
}

function addTargets(existing?: string): Action {
  const targetsField: Field = {
    name: "targets",
    label: "Deliver to",
    hint: "Accounts, aliases or remote addresses, separated by commas.",
  };
  return {
    title: existing ? `Add targets to ${existing}` : "Add an alias",
    confirm: "Add",
    fields: existing
      ? [targetsField]
      : [{ name: "address", label: "Address", placeholder: "sales@example.org" }, targetsField],
    plan: (form) => {
      const [address, targets] = [existing ?? newAddress(form.text("address")), form.list("targets").map(newAddress)];
      if (/^\*?@/.test(address)) throw new Error("Set a catch-all in the domain's settings.");
      return plan({
        effect: `Delivers mail for ${address} to ${targets.join(", ")}, in addition to any targets added before.`,
        command: ["alias", "add", address, targets],
        run: () => call("alias-add", { address, targets }),
        after: () => navigate(["aliases", address]),
      });
    },
  };
}

function removeTarget(address: string, target: string, isLast: boolean): Action {
  return {
    title: "Remove a target",
    confirm: "Remove",
    danger: true,
    plan: () =>
      plan({
        effect:
          `${target} no longer gets mail for ${address}, and loses the permissions of that group.` +
          (isLast ? " The alias stays only if it has a sender restriction or grants." : ""),
        command: ["alias", "remove", address, target],
        run: () => call("alias-remove", { address, targets: [target] }),
        ...(isLast && { after: () => navigate(["aliases"]) }),
      }),
  };
}

function removeAlias(address: string): Action {
  return {
    title: `Remove the alias ${address}`,
    confirm: "Remove alias",
    danger: true,
    plan: () =>
      plan({
        effect: `Removes ${address}. Mail for it is rejected, unless the domain has a catch-all.`,
        command: ["alias", "remove", address],
        dryRun: () => previewRemoval(address, "alias"),
        run: () => call("alias-remove", { address, targets: [] }),
        after: () => navigate(["aliases"]),
      }),
  };
}

function setSenders({ alias, senders: current }: AliasInfo): Action {
  const initial = current ? (current.find((sender) => SENDER_GROUPS.has(sender)) ?? "listed") : "anyone";
  return {
    title: `Set the senders of ${alias}`,
    confirm: "Set senders",
    fields: [
      {
        name: "group",
        label: "Accept mail from",
        type: "select",
        initial,
        options: [...SENDER_GROUPS, ["listed", "only the senders below"]],
      },
      {
        name: "others",
        label: "Other senders",
        optional: true,
        initial: current?.filter((sender) => sender !== initial).join(", "),
        hint: "Addresses or @domains, which SPF or DKIM must authenticate.",
        when: (form) => form.text("group") !== "anyone",
      },
    ],
    plan: (form) => {
      const group = form.text("group");
      const senders = [...(group === "listed" ? [] : [group]), ...(group === "anyone" ? [] : form.list("others"))];
      if (senders.length === 0) throw new Error("Enter at least one sender.");
      return plan({
        effect: `${alias} will accept mail from ${sendersText(senders)}${group === "anyone" ? "" : ", and reject all other mail"}.`,
        command: ["alias", "senders", alias, senders],
        run: async () => ({
          note: (await call("rule/alias-senders", { alias, senders })).rule_reply.warning ?? undefined,
        }),
      });
    },
  };
}
