/** Excerpts with search matches. The server's markup is parsed as text, not as HTML (RFC 8621 §5). */
import type { SearchSnippet } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { Icon } from "../ui/icons.tsx";

const ENTITIES: Record<string, string> = { "&lt;": "<", "&gt;": ">", "&amp;": "&", "&quot;": '"', "&#39;": "'" };

/** Unmarked and marked text in turn. */
function split(markup: string): string[] {
  const parts = markup.split(/<mark>(.*?)<\/mark>/gs);
  return parts.map((part) => part.replace(/&#?\w+;/g, (entity) => ENTITIES[entity] ?? entity));
}

const render = (parts: string[]) => parts.map((part, index) => (index % 2 ? <mark key={index}>{part}</mark> : part));

export const markedWords = (markup: string | null) => split(markup ?? "").filter((_, index) => index % 2);

export function Marked({ text }: { text: string }) {
  return <>{render(split(text))}</>;
}

/** Content of a line that is shortened on both sides of the first match, so that this stays in view. */
export function MarkedLine({ text }: { text: string }) {
  const [lead, first, ...rest] = split(text);
  return (
    <>
      <span class="excerpt">{lead}</span>
      {first && <mark class="excerpt">{first}</mark>}
      <span class="excerpt excerpt-rest">{render(rest)}</span>
    </>
  );
}

/** The last line of a result's row: the excerpt, and the attachment that matched. */
export function ResultPreview({ snippet, preview }: { snippet: SearchSnippet; preview: string }) {
  const names = (snippet.attachments ?? []).map(({ name }) => name ?? t("unnamed"));
  return (
    <>
      {names.length > 0 && (
        <bdi class="excerpt row-file" title={t("foundIn", { name: names.join(", ") })}>
          <Icon name="clip" />
          {names.join(", ")}
        </bdi>
      )}
      {snippet.preview ? <MarkedLine text={snippet.preview} /> : <span class="excerpt excerpt-rest">{preview}</span>}
    </>
  );
}
