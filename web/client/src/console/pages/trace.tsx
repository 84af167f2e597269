/** The path of each message as a timeline. */
import type { MessageTrace, TraceClientInfo, TraceEventInfo } from "../api-types.ts";
import {
  Badge,
  Card,
  call,
  Facts,
  type Field,
  FilterBar,
  formatSize,
  Loaded,
  Notice,
  PageHeader,
  type PageProps,
  plural,
  Time,
  type Tone,
  useLoad,
} from "../kit/index.ts";
import { queryText, queryTime } from "./parts/lists.ts";
import { Warnings } from "./parts/notices.tsx";

const FILTERS: Field[] = [
  { name: "q", label: "Address, domain or ID" },
  { name: "subject", label: "Words of the subject" },
  { name: "since", label: "Since", optional: true, placeholder: "2d or 2026-12-01" },
  { name: "until", label: "Until", optional: true, placeholder: "now" },
  {
    name: "limit",
    label: "Show",
    type: "select",
    optional: true,
    options: [
      ["", "Latest 20"],
      ["100", "Latest 100"],
      ["500", "Latest 500"],
    ],
  },
];

const DEFAULT_LIMIT = 20;

const STEP_TONES: Record<string, Tone> = {
  stored: "good",
  delivered: "good",
  deferred: "warn",
  discarded: "warn",
  deleted: "warn",
  bounce: "warn",
  "not confirmed": "warn",
  "not stored": "bad",
  rejected: "bad",
  aborted: "bad",
  expired: "bad",
  held: "warn",
  returned: "warn",
  "hold expired": "bad",
};

const OUTCOME_TONES: Record<string, Tone> = {
  ...STEP_TONES,
  accepted: "good",
  bouncing: "warn",
  bounced: "bad",
  failed: "bad",
  refused: "bad",
};

export function TracePage({ query }: PageProps) {
  const text = queryText(query, "q");
  return (
    <>
      <PageHeader
        title="Trace"
        summary="Follow a message through the checks and rules to its mailbox, the remote host, or its refusal."
      />
      <FilterBar submit="Search" fields={FILTERS} />
      {text || queryText(query, "subject") ? (
        <Results text={text} query={query} />
      ) : (
        <p class="muted">
          Enter a sender, a recipient, a domain, a Message-ID, a log or queue ID, a client's IP address, or words of the
          subject.
        </p>
      )}
    </>
  );
}

function Results({ text = "", query }: { text: string | undefined; query: URLSearchParams }) {
  const load = useLoad(async () => {
    const request = {
      query: text,
      subject: queryText(query, "subject"),
      since_ms: queryTime(query, "since"),
      until_ms: queryTime(query, "until"),
      limit: Number(query.get("limit")) || DEFAULT_LIMIT,
    };
    return (await call("trace/search", request)).trace_reply.trace;
  }, [query.toString()]);
  return (
    <Loaded load={load}>
      {({ messages, more, incomplete, dropped_events, dropped_refusals, retention_days }) => (
        <>
          <Warnings
            lines={[
              retention_days === 0 && "Tracing is off, so new mail is not recorded.",
              more && "Older messages match too. Show more of them, or set an earlier end.",
              incomplete && "The search is incomplete. Narrow its period, or check for an unavailable shard.",
              dropped_events + dropped_refusals > 0 &&
                `The trace lacks ${plural(dropped_refusals, "refusal")} and ${plural(dropped_events, "other event")} of this period, because of a flood or an outage.`,
            ]}
          />
          {messages.length === 0 && (
            <Notice tone="plain">
              No message matches. Only whole addresses, domains, IDs and words are found, and events are kept for{" "}
              {plural(retention_days, "day")}.
            </Notice>
          )}
          {messages.toReversed().map((message) => (
            <Timeline key={message.log_id} message={message} />
          ))}
        </>
      )}
    </Loaded>
  );
}

function Timeline({ message: { log_id, events, outcomes = [] } }: { message: MessageTrace }) {
  const first = <Key extends keyof TraceEventInfo>(key: Key) =>
    events.find((event) => (event[key] ?? null) !== null)?.[key];
  const [sender, client, bytes] = [first("sender"), first("client"), first("bytes")];
  const facts: [string, string | null | undefined][] = [
    ["Sender", sender === "" ? "<> (a bounce or an automatic reply)" : sender],
    ["From field", first("author") === sender ? undefined : first("author")],
    ["Client", client && clientText(client)],
    ["Message-ID", first("message_id")],
    ["Size", bytes ? formatSize(bytes) : undefined],
  ];
  return (
    <Card title={first("subject") || `Message ${log_id}`}>
      <Facts items={facts.filter(([, value]) => value)} />
      <div>
        {outcomes.map(({ recipient, outcome, detail }) => (
          <div key={recipient} class="timeline-step">
            <Badge tone={OUTCOME_TONES[outcome] ?? "plain"}>{outcome}</Badge>
            <span>
              <strong>{recipient}</strong> {detail}
            </span>
          </div>
        ))}
      </div>
      <ol class="timeline">
        {events.map((event, index) => (
          <TimelineEvent key={index} event={event} />
        ))}
      </ol>
    </Card>
  );
}

function TimelineEvent({ event }: { event: TraceEventInfo }) {
  return (
    <li>
      <div>
        <strong>
          <Time at={event.at} />
        </strong>
        <span class="muted">
          {" "}
          on {event.node} · log ID {event.log_id}
          {event.queue_id && ` · queue ID ${event.queue_id}`}
        </span>
      </div>
      {event.steps.map(({ step, recipient, text }, index) => (
        <div key={index} class="timeline-step">
          <Badge tone={STEP_TONES[step] ?? "plain"}>{step}</Badge>
          <span>{recipient ? `${recipient}: ${text}` : text}</span>
        </div>
      ))}
    </li>
  );
}

function clientText({ service, ip, helo, tls, user }: TraceClientInfo): string {
  const origin = ip ? [`${service} from ${ip}`, helo && `HELO ${helo}`, tls ?? "no TLS"] : [service];
  return [...origin, user && `user ${user}`].filter(Boolean).join(", ");
}
