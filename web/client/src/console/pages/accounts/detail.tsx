/** One account, in tabs. */
import type { AccountInfo, AccountSieveInfo, FailedLoginInfo, LoginInfo } from "../../api-types.ts";
import {
  ActionButton,
  Badge,
  Card,
  type Column,
  call,
  can,
  Facts,
  formatTime,
  href,
  Loaded,
  PageHeader,
  plural,
  session,
  Table,
  Tabs,
  useLoad,
  withUnicode,
} from "../../kit/index.ts";
import { ConnectionsCard } from "../connections.tsx";
import { badgeColumn, timeColumn } from "../parts/columns.tsx";
import { AccountSending } from "../policies/sending.tsx";
import { forwardingState, loginBars, maySwitchLogin } from "./account-state.ts";
import { DeletedMailTab } from "./deleted-mail.tsx";
import { changeName, offboardAccount, removeAccount, renameAccount, setLoginEnabled } from "./lifecycle.tsx";
import { MailHandling, vacationState } from "./mail-handling.tsx";
import { StorageCard } from "./quota.tsx";
import { lockOut, resetPassword, SecurityTab } from "./security.tsx";
import { SharingTab } from "./sharing.tsx";

const TABS = [
  ["", "Summary"],
  ["security", "Security"],
  ["mail", "Vacation and forwarding"],
  ["sharing", "Sharing"],
  ["deleted", "Deleted mail"],
  ["sending", "Sending"],
  ["connections", "Connections"],
] as const;

export function AccountDetail({ address, tab = "" }: { address: string; tab?: string }) {
  const load = useLoad(() => call("account-show", { address }), [address]);
  return (
    <>
      <PageHeader title={address} parent={["Accounts", href(["accounts"])]}>
        <ActionButton label="Reset password" needs="password-set" action={() => resetPassword(address)} />
        <ActionButton label="Rename" needs="lifecycle/account-rename" action={() => renameAccount(address)} />
        <ActionButton label="Lock out intruder" needs="account-lockout" danger action={() => lockOut(address)} />
        <ActionButton
          label="Offboard"
          needs="lifecycle/account-offboard"
          danger
          action={() => offboardAccount(address)}
        />
        <ActionButton label="Remove account" needs="account-remove" danger action={() => removeAccount(address)} />
      </PageHeader>
      <Tabs
        label="Account"
        items={TABS.filter(([path]) => path !== "deleted" || can("restore-deleted")).map(([path, title]) => [
          title,
          href(["accounts", address, path].filter(Boolean)),
          path === tab,
        ])}
      />
      <Loaded load={load}>
        {({ account, usage, sieve }) => {
          if (tab === "security") return <SecurityTab account={account} />;
          if (tab === "mail") return <MailHandling address={account.user} sieve={sieve} />;
          if (tab === "sharing") return <SharingTab address={account.user} />;
          if (tab === "deleted") return <DeletedMailTab address={account.user} />;
          if (tab === "sending") return <AccountSending address={account.user} />;
          if (tab === "connections") return <ConnectionsCard filter={{ user: account.user }} />;
          return (
            <>
              <div class="columns">
                <Summary account={account} sieve={sieve} />
                <StorageCard account={account} usage={usage} />
              </div>
              {can("trace/logins") && <Logins address={account.user} />}
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Summary({ account, sieve }: { account: AccountInfo; sieve?: AccountSieveInfo | null }) {
  const { user, enabled } = account;
  const bars = loginBars(account);
  return (
    <Card
      title="Account"
      actions={
        <>
          <ActionButton label="Change name" needs="account-name" action={() => changeName(account)} />
          {maySwitchLogin(account, session.value?.grant.domains) && (
            <ActionButton
              label={enabled ? "Disable login" : "Enable login"}
              needs="account-enable"
              action={() => setLoginEnabled(user, !enabled)}
            />
          )}
        </>
      }
    >
      <Facts
        items={[
          ["Name", account.name && <bdi key="name">{account.name}</bdi>],
          [
            "Login",
            <Badge key="login" tone={bars.length > 0 ? "warn" : "good"}>
              {bars.join("; ") || "enabled"}
            </Badge>,
          ],
          ["Aliases", account.aliases?.map(withUnicode).join(", ")],
          ["Groups", account.groups?.map(withUnicode).join(", ")],
          ["Second factor", account.second_factor ? "on" : "off"],
          ["Vacation reply", sieve ? vacationState(sieve.vacation) : "unknown"],
          ["Forwarding", sieve ? forwardingState(sieve) : "unknown"],
          [account.ldap_id ? "Synced from LDAP since" : "Created", formatTime(account.created)],
        ]}
      />
      <div class="row">
        {can("trace/search") && <a href={href(["trace"], { q: user })}>Trace its mail</a>}
        {can("queue-list") && <a href={href(["queue", "jobs"], { user })}>Queued mail</a>}
        {can("rule/list") && <a href={href(["rules"], { scope: user })}>Its rules</a>}
        {can("trace/audit") && <a href={href(["audit"], { q: user })}>Change history</a>}
      </div>
    </Card>
  );
}

const LOGIN_COLUMNS: Column<LoginInfo | FailedLoginInfo>[] = [
  timeColumn("Time", (row) => row.at),
  badgeColumn("Result", (row) => ("cause" in row ? "failed" : "succeeded"), { failed: "bad", succeeded: "good" }),
  { title: "Protocol", value: (row) => row.protocol },
  { title: "Client", value: (row) => row.client },
  {
    title: "Detail",
    value: (row) => ("cause" in row ? `${row.cause} (${plural(row.count, "time")})` : row.credential),
  },
];

function Logins({ address }: { address: string }) {
  const load = useLoad(async () => {
    const { last, failed } = (await call("trace/logins", { address })).trace_reply.logins;
    return [...failed, ...last].sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
  }, [address]);
  return (
    <Card title="Last logins and failures">
      <Loaded load={load}>
        {(rows) => <Table label="Logins" empty="No login is recorded." columns={LOGIN_COLUMNS} rows={rows} />}
      </Loaded>
    </Card>
  );
}
