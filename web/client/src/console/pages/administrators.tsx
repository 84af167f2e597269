/** Administrators and API tokens. */
import { renderSVG } from "uqr";
import type { AdministratorInfo, AdministratorReply, AdminTokenInfo, Role, RoleGrant } from "../api-types.ts";
import {
  type Action,
  ActionButton,
  type Argument,
  Badge,
  Card,
  type Column,
  Copyable,
  call,
  can,
  type Field,
  type Form,
  formatTime,
  href,
  Loaded,
  option,
  PageHeader,
  Prose,
  plan,
  Secret,
  session,
  Table,
  useLoad,
} from "../kit/index.ts";
import { ROLES, scopeOf } from "../roles.ts";
import { TitledList } from "./parts/notices.tsx";

const GRANT_COLUMNS: Column<{ grant: RoleGrant }>[] = [
  { title: "Role", value: ({ grant }) => ROLES[grant.role].title },
  { title: "Domains", value: ({ grant }) => scopeOf(grant) },
];

const ADMINISTRATOR_COLUMNS: Column<AdministratorInfo>[] = [
  {
    title: "Account",
    value: (row) => row.address,
    cell: ({ address }) => <a href={href(["accounts", address])}>{address}</a>,
  },
  ...GRANT_COLUMNS,
  {
    title: "Password sign-in",
    value: (row) => row.sign_in_problem ?? "ready",
    cell: (row) => (row.sign_in_problem ? <Prose text={row.sign_in_problem} /> : <Badge tone="good">ready</Badge>),
  },
];

const TOKEN_COLUMNS: Column<AdminTokenInfo>[] = [
  { title: "Name", value: (row) => row.name },
  ...GRANT_COLUMNS,
  { title: "Created", value: (row) => row.created, cell: (row) => formatTime(row.created) },
  {
    title: "Expires",
    value: (row) => row.expires,
    cell: ({ expired, expires }) =>
      expired ? <Badge tone="warn">expired</Badge> : expires ? formatTime(expires) : "never",
  },
  {
    title: "Owner",
    value: (row) => row.owner ?? "",
    cell: ownerCell,
  },
];

const grantText = (grant: RoleGrant) => `${ROLES[grant.role].title} in ${scopeOf(grant)}`;

function ownerCell({ owner, suspended, owner_has_no_role, original_grant }: AdminTokenInfo) {
  if (!suspended) return original_grant ? `${owner} (token reduced from ${grantText(original_grant)})` : (owner ?? "");
  const cause = owner_has_no_role ? "has no role" : "is disabled";
  return <Badge tone="warn">{owner ? `${owner} ${cause}` : "removed"}</Badge>;
}

/** Lists an account's tokens after a change of its role. */
function tokenReport({ administrator_reply: reply }: { administrator_reply: AdministratorReply }) {
  const revoked = (reply.revoked_tokens ?? []).map((name) => `${name}: revoked`);
  const kept = reply.tokens.filter((token) => !token.expired).map(({ name, grant }) => `${name}: ${grantText(grant)}`);
  const items = [...revoked, ...kept];
  return items.length > 0 && <TitledList title="The account's API tokens" items={items} />;
}

export function AdministratorsPage() {
  const load = useLoad(() => call("administrator/list", {}), []);
  const actions = (row: AdministratorInfo) => (
    <>
      {!row.has_second_factor && (
        <ActionButton
          label="Set up second factor"
          needs="administrator/second-factor"
          action={() => addSecondFactor(row)}
        />
      )}
      <ActionButton label="Change role" needs="administrator/set" action={() => setRole(row)} />
      <ActionButton label="Remove" danger needs="administrator/remove" action={() => removeRole(row)} />
    </>
  );
  return (
    <>
      <PageHeader title="Administrators" summary="People sign in with their own accounts. Programs use tokens." />
      <Card
        title="People"
        actions={<ActionButton label="Add administrator" primary needs="administrator/set" action={setRole} />}
      >
        <Loaded load={load}>
          {({ administrator_reply: reply }) => (
            <Table
              label="Administrators"
              csv="administrators"
              empty="No account has a role."
              columns={ADMINISTRATOR_COLUMNS}
              rows={reply.administrators}
              actions={actions}
            />
          )}
        </Loaded>
      </Card>
      {can("administrator/token-list") && <Tokens />}
    </>
  );
}

function Tokens() {
  const load = useLoad(() => call("administrator/token-list", {}), []);
  const actions = (row: AdminTokenInfo) => (
    <ActionButton label="Revoke" danger needs="administrator/token-remove" action={() => revokeToken(row)} />
  );
  return (
    <Card
      title="API tokens"
      actions={<ActionButton label="Create token" needs="administrator/token-add" action={addToken} />}
    >
      <Loaded load={load}>
        {({ administrator_reply: reply }) => (
          <Table
            label="Tokens"
            csv="tokens"
            empty="There are no tokens."
            columns={TOKEN_COLUMNS}
            rows={reply.tokens}
            actions={actions}
          />
        )}
      </Loaded>
    </Card>
  );
}

/** An empty list of domains never means all of them: that takes its own checkbox. */
const isSiteWide = (form: Form) => form.text("role") === "site" || form.flag("all");

const grantFields = (grant?: RoleGrant): Field[] => [
  {
    name: "role",
    label: "Role",
    type: "select",
    initial: grant?.role,
    options: Object.entries(ROLES).map(([role, { title }]) => [role, title]),
  },
  {
    name: "all",
    label: "All domains",
    type: "checkbox",
    initial: grant && !grant.domains,
    when: (form) => !["site", "domain"].includes(form.text("role")),
  },
  {
    name: "domains",
    label: "Domains",
    initial: grant?.domains?.join(", "),
    placeholder: "example.org, example.net",
    when: (form) => !isSiteWide(form),
  },
];

function grantOf(form: Form): RoleGrant {
  const domains = isSiteWide(form) ? null : form.list("domains");
  if (domains?.length === 0) throw new Error("Name at least one domain.");
  return { role: form.text("role") as Role, domains };
}

const grantOptions = ({ role, domains }: RoleGrant): Argument => [
  "--role",
  role,
  domains?.map((domain) => option("--domain", domain)),
];
const abilityOf = (grant: RoleGrant) => `will be able to ${ROLES[grant.role].may}, in ${scopeOf(grant)}.`;
const selfWarning = (name: string) => (name === session.value?.name ? " You are signed in with it now." : "");

const setRole = (existing?: AdministratorInfo): Action => ({
  title: existing ? "Change role" : "Add administrator",
  fields: [
    { name: "address", label: "Account", hint: "The address of an existing account.", when: () => !existing },
    ...grantFields(existing?.grant),
  ],
  plan(form) {
    const [address, grant] = [existing?.address ?? form.text("address"), grantOf(form)];
    return plan({
      effect: `The account ${address} ${abilityOf(grant)}${selfWarning(address)}`,
      command: ["admin", "set", address, grantOptions(grant)],
      run: () => call("administrator/set", { address, grant }),
      result: tokenReport,
      // The navigation and the buttons depend on the role.
      after: () => address === session.value?.name && location.reload(),
    });
  },
});

const removeRole = ({ address }: AdministratorInfo): Action => ({
  title: "Remove administrator",
  plan: () => ({
    effect: `The account ${address} will lose its role, its console sessions and its API tokens, and keep its mail.${selfWarning(address)}`,
    command: ["admin", "remove", address],
    run: () => call("administrator/remove", { address }),
    result: tokenReport,
  }),
});

const addSecondFactor = ({ address }: AdministratorInfo): Action => ({
  title: "Set up second factor",
  plan: () =>
    plan({
      effect: `${address} will need a code from an authenticator app to sign in, and app passwords for mail clients.`,
      command: ["admin", "second-factor", address],
      run: () => call("administrator/second-factor", { address }),
      result: ({ administrator_reply: { second_factor: factor } }) =>
        factor && (
          <>
            <img
              width={180}
              alt="QR code of the key"
              src={`data:image/svg+xml,${encodeURIComponent(renderSVG(factor.uri))}`}
            />
            <Copyable label="key" text={factor.key} />
            <Secret label="Recovery codes" text={factor.recovery_codes.join("\n")} />
          </>
        ),
    }),
});

const addToken = (): Action => ({
  title: "Create token",
  fields: [
    { name: "name", label: "Name", hint: "Identifies the token in the audit log." },
    ...grantFields(),
    { name: "expires", label: "Expires after", optional: true, initial: "90d", placeholder: "never" },
  ],
  plan(form) {
    const request = { name: form.text("name"), grant: grantOf(form), lifetime_seconds: form.duration("expires") };
    return plan({
      effect: `Anyone with this token ${abilityOf(request.grant)}`,
      command: [
        "admin",
        "token",
        "add",
        request.name,
        grantOptions(request.grant),
        option("--expires", form.text("expires")),
      ],
      run: () => call("administrator/token-add", request),
      result: ({ administrator_reply: { token } }) => token && <Secret label="Token" text={token} />,
    });
  },
});

const revokeToken = ({ name }: AdminTokenInfo): Action => ({
  title: "Revoke token",
  plan: () => ({
    effect: `The token ${name} will stop working.${selfWarning(name)}`,
    command: ["admin", "token", "remove", name],
    run: () => call("administrator/token-remove", { name }),
  }),
});
