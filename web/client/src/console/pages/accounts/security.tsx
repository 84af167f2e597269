/** Passwords, the second factor, and the lockout of an intruder. */
import type { AccountInfo, AccountLockout, AppPasswordInfo, PasswordInfo } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  type Field,
  Loaded,
  plan,
  plural,
  Secret,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { timeColumn } from "../parts/columns.tsx";
import { Outcome, sessionsClosed, TitledList, unreachedText } from "../parts/notices.tsx";

/** 32 characters that are not easily confused, as the command line uses. */
const ALPHABET = "abcdefghijkmnpqrstuvwxyz23456789";

/** Generates 100 random bits, grouped for reading aloud. */
export function generatePassword(): string {
  const group = () =>
    Array.from(crypto.getRandomValues(new Uint8Array(5)), (byte) => ALPHABET[byte % ALPHABET.length]).join("");
  return Array.from({ length: 4 }, group).join("-");
}

export const PASSWORD_FIELD: Field = {
  name: "password",
  label: "Password",
  type: "password",
  optional: true,
  hint: "Leave it empty to generate a strong one.",
};

type Password = PasswordInfo & { app?: AppPasswordInfo };

const COLUMNS: Column<Password>[] = [
  { title: "Name", value: (row) => row.name },
  { title: "Type", value: (row) => (row.app ? "app password" : "password") },
  { title: "Valid for", value: (row) => row.scopes.join(", ") || "everything" },
  timeColumn("Created", (row) => row.created),
  timeColumn("Last use", (row) => row.app?.last_use?.at),
];

export function SecurityTab({ account }: { account: AccountInfo }) {
  const address = account.user;
  const load = useLoad(async (): Promise<Password[]> => {
    const [{ passwords }, { app_passwords }] = await Promise.all([
      call("password-list", { address }),
      call("app-password-list", { address }),
    ]);
    return passwords.map((password) => ({
      ...password,
      app: app_passwords.find(({ name }) => name === password.name),
    }));
  }, [address]);
  const actions = ({ name, app }: Password) =>
    app ? (
      <ActionButton label="Revoke" needs="app-password-remove" danger action={() => revokeAppPassword(address, name)} />
    ) : (
      <ActionButton label="Remove" needs="password-remove" danger action={() => removePassword(account, name)} />
    );
  return (
    <>
      <Card
        title="Passwords"
        actions={
          <ActionButton label="Add app password" needs="app-password-add" action={() => addAppPassword(address)} />
        }
      >
        <Loaded load={load}>
          {(rows) => (
            <Table
              label="Passwords of the account"
              empty="The account has no password."
              columns={COLUMNS}
              rows={rows}
              actions={actions}
            />
          )}
        </Loaded>
      </Card>
      <Card
        title="Second factor"
        actions={
          account.second_factor && (
            <ActionButton
              label="Turn off second factor"
              needs="second-factor-off"
              danger
              action={() => turnOffSecondFactor(address)}
            />
          )
        }
      >
        <p>
          {account.second_factor
            ? "On. Browser logins need a code, and mail clients need an app password."
            : "Off. The user can turn it on in the webmail's settings."}
        </p>
      </Card>
    </>
  );
}

export function resetPassword(address: string): Action {
  const generated = generatePassword();
  return {
    title: `Reset the password of ${address}`,
    confirm: "Reset password",
    fields: [PASSWORD_FIELD],
    plan: (form) => {
      const typed = form.optional("password");
      return plan({
        effect:
          "Replaces the main password, and closes the sessions that used it. App passwords stay valid: if the password was stolen, lock the intruder out instead.",
        command: ["account", "password", "set", address, !typed && "--generate"],
        run: () => call("password-set", { address, name: "main", password: typed ?? generated }),
        result: typed ? undefined : () => <Secret label="New password" text={generated} />,
      });
    },
  };
}

function addAppPassword(address: string): Action {
  return {
    title: "Add an app password",
    confirm: "Add app password",
    fields: [{ name: "name", label: "Device or mail client" }],
    plan: (form) =>
      plan({
        effect: `Generates a password with which one mail client can read and send the mail of ${address}.`,
        command: ["account", "password", "add", address, "--app", nameArgument(form.text("name"))],
        run: () => call("app-password-add", { address, name: form.text("name") }),
        result: (reply) => <Secret label="App password" text={reply.app_password} />,
      }),
  };
}

/** The name of a password as the last argument of a command. */
function nameArgument(name: string): string[] {
  return name.startsWith("-") ? ["--", name] : [name];
}

function revokeAppPassword(address: string, name: string): Action {
  return {
    title: "Revoke an app password",
    confirm: "Revoke",
    danger: true,
    plan: () =>
      plan({
        effect: `Removes the app password “${name}”, and closes its sessions.`,
        command: ["account", "password", "remove", address, "--app", nameArgument(name)],
        run: () => call("app-password-remove", { address, name }),
        result: sessionsClosed,
      }),
  };
}

function removePassword({ user: address, passwords }: AccountInfo, name: string): Action {
  return {
    title: "Remove a password",
    confirm: "Remove",
    danger: true,
    plan: () =>
      plan({
        effect: `Removes the password “${name}” of ${address}.${passwords === 1 ? " It is the last one, so password logins will fail." : ""}`,
        command: ["account", "password", "remove", address, nameArgument(name)],
        run: () => call("password-remove", { address, name }),
      }),
  };
}

function turnOffSecondFactor(address: string): Action {
  return {
    title: "Turn off the second factor",
    confirm: "Turn off",
    danger: true,
    plan: () =>
      plan({
        effect: `The password alone will be enough to log in as ${address}. Verify the user's identity first.`,
        command: ["account", "second-factor", "off", address],
        run: () => call("second-factor-off", { address }),
      }),
  };
}

export function lockOut(address: string): Action {
  const password = generatePassword();
  return {
    title: `Lock an intruder out of ${address}`,
    confirm: "Lock out",
    danger: true,
    plan: () =>
      plan({
        effect:
          "Closes all sessions, replaces the password, and removes the other passwords, the second factor and any API tokens. Turns off forwarding, the Sieve script and the vacation reply, and holds the account's queued mail.",
        command: ["account", "lockout", address],
        run: () => call("account-lockout", { address, password }),
        result: ({ lockout }) => <LockoutReport lockout={lockout} password={password} />,
      }),
  };
}

/** True if the password in the lockout's request opens the account. */
export function isPasswordSet({ account, password_randomized }: AccountLockout): boolean {
  return account.passwords > 0 && !account.ldap_id && !password_randomized;
}

function LockoutReport({ lockout, password }: { lockout: AccountLockout; password: string }) {
  const { account, sessions, held_jobs, sending_jobs } = lockout;
  return (
    <div class="stack">
      <Outcome
        text={`Closed ${plural(sessions.ended, "session")}, and held ${plural(held_jobs, "queued job")}.`}
        warnings={[
          ...lockout.failures,
          unreachedText(sessions.unreached),
          held_jobs > 0 && "Review the held mail in the account's Sending tab.",
          sending_jobs > 0 && `${plural(sending_jobs, "job")} in flight may still be delivered.`,
          account.passwords === 0 &&
            "The account had no password, so none was set. Revoke its tokens at the identity provider.",
          account.ldap_id && "The password is in LDAP, and was not replaced. Change it there.",
          !account.enabled && "Logins are disabled until you enable them.",
        ]}
      />
      {isPasswordSet(lockout) && <Secret label="New password" text={password} />}
      <TitledList title="Passwords removed" items={lockout.removed_passwords} />
      <TitledList title="API tokens revoked" items={lockout.revoked_tokens ?? []} />
      <TitledList
        title="Turned off"
        items={[...(lockout.turned_off ?? []), ...(lockout.second_factor_removed ? ["the second factor"] : [])]}
      />
      <TitledList
        title="Shares kept, which the intruder may have added"
        items={lockout.shares.map((share) => `${share.mailbox} with ${share.with}`)}
      />
    </div>
  );
}
