/** A plain-text part, with links and quotes marked up. */
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { joinWrappedLines, quoteRuns, type TextBlock, textBlocks, textSpans } from "../mail/plain-text.ts";
import { markMatches } from "../search/mark-matches.ts";
import { useMatches } from "../search/matches.tsx";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { requireLazyChunk } from "./lazy-loader.ts";

/** Screens on which a line of 72 characters does not fit. */
const NARROW_SCREEN = "(width <= 600px)";

/** A link from a message: `mailto:` opens the composer, and all else a new tab. */
export function MessageLink({ link, children }: { link: string; children: ComponentChildren }) {
  const app = useApp();
  const follow = (event: Event) => {
    if (!/^mailto:/i.test(link)) return;
    event.preventDefault();
    void requireLazyChunk().then(({ writeTo }) => writeTo(app, link));
  };
  return (
    <a href={link} title={link} target="_blank" rel="noopener noreferrer" onClick={follow}>
      {children}
    </a>
  );
}

function Block({ block, mayJoin }: { block: TextBlock; mayJoin: boolean }) {
  const runs = block.kind === "quote" ? quoteRuns(block.text) : [{ depth: 0, text: block.text }];
  const content = runs.map(({ depth, text }, run) => (
    <div key={run} class={`text-${block.kind}`} dir="auto" style={block.kind === "quote" ? { "--depth": depth } : {}}>
      {textSpans(mayJoin && block.kind !== "signature" ? joinWrappedLines(text) : text).map((span, index) =>
        span.link ? (
          <MessageLink key={index} link={span.link}>
            {span.text}
          </MessageLink>
        ) : (
          span.text
        ),
      )}
    </div>
  ));
  if (!block.isFolded) return <div class={`block-${block.kind}`}>{content}</div>;
  return (
    <details class="quote-fold">
      <summary aria-label={t("showQuote")} title={t("showQuote")}>
        •••
      </summary>
      {content}
    </details>
  );
}

export function PlainText({ text, mayFold, isFixedWidth }: { text: string; mayFold: boolean; isFixedWidth: boolean }) {
  const matches = useMatches();
  return useMemo(() => {
    const mayJoin = !isFixedWidth && matchMedia(NARROW_SCREEN).matches;
    const mark = (element: Element | null) => void (element && markMatches(element, matches));
    // Marking changes the text nodes behind Preact's back, so a new key replaces the element instead of updating it.
    return (
      <div key={matches && mark} ref={mark} class={isFixedWidth ? "plain-text fixed-width" : "plain-text"}>
        {textBlocks(text, mayFold).map((block, index) => (
          <Block key={index} block={block} mayJoin={mayJoin} />
        ))}
      </div>
    );
  }, [text, mayFold, isFixedWidth, matches]);
}
