/** Shares of accounts and mailboxes, send-as grants and team mailboxes. */
import type { Grant, MailboxShare } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  type Field,
  Loaded,
  navigate,
  option,
  plan,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { newAddress } from "../parts/new-address.ts";
import { Outcome } from "../parts/notices.tsx";

const PERMISSIONS = { "send-as": "may send as", read: "may read all mailboxes of", full: "has full access to" };

const GRANTEE: Field = {
  name: "grantee",
  label: "Account or group",
  hint: "A group is an alias: whoever joins it gets the permission.",
};

const COLUMNS: Column<Grant>[] = [
  { title: "Account or group", value: (row) => row.grantee + (row.is_group ? " (group)" : "") },
  { title: "Permission", value: (row) => PERMISSIONS[row.permission] },
  { title: "Address", value: (row) => row.address },
];

const MAILBOX_COLUMNS: Column<MailboxShare>[] = [
  { title: "Mailbox", value: (row) => row.mailbox },
  { title: "Shared with", value: (row) => row.with },
  { title: "IMAP rights", value: (row) => row.rights },
];

export function SharingTab({ address }: { address: string }) {
  const load = useLoad(() => call("mailbox-shares", { owner: address }), [address]);
  return (
    <>
      <GrantsCard address={address} />
      <Card title="Single mailboxes">
        <Loaded load={load}>
          {({ shares }) => (
            <Table
              label="Shared mailboxes"
              empty="No single mailbox is shared."
              columns={MAILBOX_COLUMNS}
              rows={shares.filter(({ mailbox }) => mailbox !== "*")}
              actions={(share) => (
                <ActionButton
                  label="Unshare"
                  needs="mailbox-share"
                  danger
                  action={() => unshareMailbox(address, share)}
                />
              )}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}

/** Grants to and of an account or alias. */
export function GrantsCard({ address, isAlias }: { address: string; isAlias?: boolean }) {
  const load = useLoad(async () => {
    const replies = await Promise.all([
      call("delegation/shares", { address }),
      call("delegation/send-as-list", { address }),
    ]);
    return replies.flatMap((reply) => reply.delegation_reply.grants ?? []);
  }, [address]);
  return (
    <Card
      title="Access and send-as"
      actions={
        <>
          {!isAlias && (
            <ActionButton label="Share account" needs="delegation/share" action={() => shareAccount(address)} />
          )}
          <ActionButton
            label="Allow send-as"
            needs="delegation/send-as-add"
            action={() => allowSendAs(address, isAlias ? address : undefined)}
          />
        </>
      }
    >
      <Loaded load={load}>
        {(rows) => (
          <Table
            label="Grants"
            empty="No permission is granted to or for this address."
            columns={COLUMNS}
            rows={rows}
            actions={(grant) => (
              <ActionButton label="Revoke" needs="delegation/unshare" danger action={() => revoke(grant)} />
            )}
          />
        )}
      </Loaded>
    </Card>
  );
}

function grantText({ grantee, permission, address }: Grant): string {
  return `${grantee} ${PERMISSIONS[permission]} ${address}`;
}

export function addTeam(): Action {
  return {
    title: "Add a team mailbox",
    confirm: "Add team mailbox",
    fields: [
      { name: "address", label: "Address", placeholder: "info@example.org" },
      { name: "members", label: "Members", hint: "Accounts or aliases, separated by commas." },
    ],
    plan: (form) => {
      const [address, members] = [newAddress(form.text("address")), form.list("members")];
      return plan({
        effect: `Creates ${address} without a login, unless it exists. ${members.join(", ")} will have full access to it, and may send as it.`,
        command: ["account", "team", "add", address, members],
        run: () => call("delegation/team-add", { address, members }),
        after: () => navigate(["accounts", address, "sharing"]),
      });
    },
  };
}

function shareAccount(owner: string): Action {
  return {
    title: `Share ${owner}`,
    confirm: "Share",
    fields: [
      GRANTEE,
      {
        name: "access",
        label: "Access",
        type: "select",
        initial: "read",
        options: [
          ["read", "Read only"],
          ["full", "Full access"],
        ],
      },
    ],
    plan: (form) => {
      const [grantee, read_only] = [form.text("grantee"), form.text("access") === "read"];
      return plan({
        effect: `Lets ${grantee} ${read_only ? "read" : "read, change and delete"} the mail in all present and future mailboxes of ${owner}.`,
        command: ["share", "add", owner, grantee, form.text("access")],
        run: () => call("delegation/share", { owner, grantee, read_only }),
      });
    },
  };
}

function allowSendAs(address: string, initial?: string): Action {
  return {
    title: `Allow sending as ${address}`,
    confirm: "Allow",
    fields: [{ ...GRANTEE, initial }],
    plan: (form) => {
      const grantee = form.text("grantee");
      return plan({
        effect: `Lets ${grantee === initial ? "every member of the alias" : grantee} send mail from ${address}.`,
        command: ["account", "send-as", "add", grantee, address],
        run: () => call("delegation/send-as-add", { grantee, address }),
      });
    },
  };
}

function revoke(grant: Grant): Action {
  const { address, grantee } = grant;
  const isSendAs = grant.permission === "send-as";
  return {
    title: "Revoke a permission",
    confirm: "Revoke",
    danger: true,
    plan: () =>
      plan({
        effect: `Revokes this permission${grant.is_group ? " from the whole group" : ""}: ${grantText(grant)}.`,
        command: isSendAs ? ["account", "send-as", "remove", grantee, address] : ["share", "remove", address, grantee],
        run: () =>
          isSendAs
            ? call("delegation/send-as-remove", { grantee, address })
            : call("delegation/unshare", { owner: address, grantee }),
        result: ({ delegation_reply: { grants = [] } }) => (
          <Outcome text="Revoked." warnings={grants.map((other) => `Still in effect: ${grantText(other)}.`)} />
        ),
      }),
  };
}

function unshareMailbox(owner: string, share: MailboxShare): Action {
  return {
    title: "Unshare a mailbox",
    confirm: "Unshare",
    danger: true,
    plan: () =>
      plan({
        effect: `Revokes the rights of ${share.with} to the mailbox “${share.mailbox}”.`,
        command: ["share", "remove", owner, share.with, option("--mailbox", share.mailbox)],
        run: () => call("mailbox-share", { ...share, owner, rights: "" }),
      }),
  };
}
