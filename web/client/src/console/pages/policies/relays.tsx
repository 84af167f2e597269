/** Relay hosts by sender. */
import type { RelayInfo, RelaySender, RelayTlsPolicy } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  type Argument,
  Card,
  type Column,
  call,
  type Field,
  type Form,
  Loaded,
  option,
  plan,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { Outcome, omittedText, Warnings } from "../parts/notices.tsx";

const PORT_MAX = 65_535;

const TLS_POLICIES: [RelayTlsPolicy, string][] = [
  ["verified", "Required, with a valid certificate"],
  ["encrypted", "Required, with any certificate"],
  ["policy", "DANE, or else opportunistic"],
  ["never", "Off"],
];

const COLUMNS: Column<RelayInfo>[] = [
  { title: "Sender", value: (row) => senderText(row.sender) },
  { title: "Relay host", value: (row) => `${row.host}:${row.port}` },
  { title: "TLS", value: (row) => new Map(TLS_POLICIES).get(row.tls) },
  { title: "User name", value: (row) => row.user },
];

const FIELDS: Field[] = [
  { name: "sender", label: "Sender", hint: "An envelope sender, or its domain." },
  {
    name: "account",
    label: "Match all mail of this account, with any sender",
    type: "checkbox",
    when: (form) => /.@/.test(form.text("sender")),
  },
  { name: "host", label: "Host", placeholder: "smtp.provider.example" },
  { name: "port", label: "Port", initial: 587, hint: "Port 465 uses implicit TLS." },
  {
    name: "tls",
    label: "TLS",
    type: "select",
    options: [["", "Automatic: verified if there is a login"], ...TLS_POLICIES],
  },
  { name: "user", label: "User name", optional: true },
  { name: "password", label: "Password", type: "password", when: (form) => form.flag("user") },
];

export function RelayHosts() {
  const load = useLoad(() => call("sending/relay-list", {}), []);
  return (
    <Card
      title="Relay hosts by sender"
      actions={
        <ActionButton
          label="Set relay host"
          needs="sending/relay-set"
          action={() => ({ title: "Set relay host", fields: FIELDS, plan: planRelay })}
        />
      }
    >
      <Loaded load={load}>
        {({ sending_reply: { relays, omitted } }) => (
          <>
            <Warnings lines={[omittedText(omitted)]} />
            <Table
              label="Relay hosts"
              empty="No sender has a relay host of its own."
              columns={COLUMNS}
              rows={relays}
              actions={(relay) => (
                <ActionButton label="Remove" needs="sending/relay-remove" danger action={() => removeRelay(relay)} />
              )}
            />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function senderText(sender: RelaySender): string {
  return Object.entries(sender).flat().join(" ");
}

function senderArguments(sender: RelaySender): Argument[] {
  return ["account" in sender && "--account", Object.values<string>(sender)];
}

/** Writes an IP address as an address literal (RFC 5321 §4.1.3). */
function hostName(text: string): string {
  if (/^[^:]*:\d+$/.test(text)) throw new Error("Enter the port in its own field.");
  if (/^[\d.]+$/.test(text)) return `[${text}]`;
  return text.includes(":") && !text.startsWith("[") ? `[ipv6:${text}]` : text;
}

function planRelay(form: Form) {
  const name = form.text("sender").replace(/^@/, "");
  const envelope = name.includes("@") ? { address: name } : { domain: name };
  const sender: RelaySender = form.flag("account") ? { account: name } : envelope;
  const [host, port, user] = [hostName(form.text("host")), form.count("port"), form.optional("user")];
  if (!port || port > PORT_MAX) throw new Error(`The port must be between 1 and ${PORT_MAX}.`);
  const tls = TLS_POLICIES.find(([policy]) => policy === form.text("tls"))?.[0];
  const login = user ? { user, password: form.text("password") } : undefined;
  return plan({
    effect: `Sends outbound mail of the ${senderText(sender)} through ${host}:${port}, replacing its current relay settings. The change applies to queued mail at its next attempt.`,
    command: [
      "sending",
      "relay",
      "set",
      senderArguments(sender),
      `${host}:${port}`,
      option("--tls", tls),
      option("--login", user),
    ],
    run: () => call("sending/relay-set", { sender, host, port, tls, login }),
    result: ({ sending_reply: { warning } }) =>
      warning && <Outcome text="The relay host is set." warnings={[warning]} />,
  });
}

function removeRelay({ sender, host }: RelayInfo): Action {
  return {
    title: "Remove a relay host",
    confirm: "Remove",
    plan: () =>
      plan({
        effect: `Stops sending mail of the ${senderText(sender)} through ${host}.`,
        command: ["sending", "relay", "remove", senderArguments(sender)],
        run: () => call("sending/relay-remove", { sender }),
      }),
  };
}
