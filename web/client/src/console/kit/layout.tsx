/** Small presentational components. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Finding, Severity } from "../api-types.ts";
import { formatTime } from "./format.ts";
import { withUnicode } from "./idn.ts";

export type Tone = "good" | "warn" | "bad" | "plain";
type Parent = { children?: ComponentChildren };

export const SEVERITY_TONES: Record<Severity, Tone> = {
  broken: "bad",
  warning: "warn",
  unknown: "plain",
  advice: "plain",
  good: "good",
};

interface PageHeaderProps extends Parent {
  title: string;
  summary?: ComponentChildren;
  parent?: readonly [label: string, href: string];
}

export function PageHeader({ title, summary, parent, children }: PageHeaderProps) {
  return (
    <header class="page-header">
      <div>
        {parent && <a href={parent[1]}>{parent[0]}</a>}
        <h1>{withUnicode(title)}</h1>
        {summary && <p class="muted">{summary}</p>}
      </div>
      <div class="row">{children}</div>
    </header>
  );
}

export function Card({ title, actions, children }: Parent & { title: string; actions?: ComponentChildren }) {
  return (
    <section class="card stack" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="row">{actions}</div>
      </header>
      {children}
    </section>
  );
}

/** Labelled values. Items without a value are left out. */
export function Facts({ items }: { items: (readonly [string, ComponentChildren] | false | null | undefined)[] }) {
  const shown = items.flatMap((item) => (item && (item[1] || item[1] === 0) ? [item] : []));
  return (
    <dl class="facts">
      {shown.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Badge({ tone = "plain", children }: Parent & { tone?: Tone }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Notice({ tone = "plain", children }: Parent & { tone?: Tone }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : undefined}>
      {children}
    </div>
  );
}

export function Tabs({ label, items }: { label: string; items: (readonly [string, string, boolean])[] }) {
  return (
    <nav class="tabs" aria-label={label}>
      {items.map(([title, target, isCurrent]) => (
        <a key={title} href={target} aria-current={isCurrent ? "page" : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}

export function Progress({ label, value, max }: { label: string; value: number; max: number }) {
  return <progress aria-label={label} value={value} max={max || 1} />;
}

export function Copyable({ label, text }: { label: string; text: string }) {
  const [copied, setCopied] = useState<string>();
  const [hasFailed, setFailed] = useState(false);
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setCopied(text),
      () => setFailed(true),
    );
  return (
    <span class="copyable">
      <code>{text}</code>
      <button type="button" class="quiet" aria-label={`Copy ${label}`} aria-live="polite" onClick={copy}>
        {copied === text ? "Copied" : hasFailed ? "Copy failed" : "Copy"}
      </button>
    </span>
  );
}

export function Secret({ label, text }: { label: string; text: string }) {
  return (
    <div class="stack secret">
      <strong>{label}</strong>
      <Copyable label={label} text={text} />
      <p class="muted">Copy it now. It is not shown again.</p>
    </div>
  );
}

export function Time({ at }: { at: string | number | null | undefined }) {
  if (!at) return null;
  const utc = new Date(at).toJSON();
  return (
    <time dateTime={utc} title={utc}>
      {formatTime(at)}
    </time>
  );
}

/** Names of the files in `../manual`; the build fills them in. */
declare const MANUAL_PAGES: string[];

function withManualLinks(text: string): ComponentChildren {
  return text.split(/(docs\/[\w/-]+\.md)/).map((part, index) => {
    const name = part.slice("docs/".length, -".md".length).replace(/\W/g, "_");
    if (index % 2 === 0 || !MANUAL_PAGES.includes(name)) return part;
    return (
      <a key={index} href={`${name}.html`} target="_blank" rel="noopener">
        {part}
      </a>
    );
  });
}

/** A message from the server, with its `quoted commands` set as code, and links to the manual. */
export function Prose({ text }: { text: string }) {
  return (
    <>
      {text
        .split(/`([^`]+)`/)
        .map((part, index) => (index % 2 ? <code key={index}>{part}</code> : withManualLinks(part)))}
    </>
  );
}

export function Findings({ findings }: { findings: Finding[] }) {
  return (
    <ul class="findings">
      {findings.map(({ severity, check, about, found, advice }) => (
        <li key={`${check} ${about} ${found}`}>
          <Badge tone={SEVERITY_TONES[severity]}>{severity}</Badge>
          <div>
            <p>
              <Prose text={found} />
            </p>
            {advice && (
              <p class="muted">
                <strong>Fix:</strong> <Prose text={advice} />
              </p>
            )}
          </div>
          <small class="muted">{[check, about].filter(Boolean).join(" · ")}</small>
        </li>
      ))}
    </ul>
  );
}
