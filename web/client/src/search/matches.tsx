/** Passes the search matches of an open conversation to the parts of its messages. */
import { type ComponentChildren, createContext } from "preact";
import { useContext, useMemo } from "preact/hooks";
import type { BodyPart, EmailSummary, Id, SearchSnippet } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { useLoaded } from "../ui/loaded.ts";
import type { MatchedWords } from "./mark-matches.ts";
import { Marked, markedWords } from "./snippets.tsx";

/** Each snippet costs the server a body read, so only the latest messages of a long conversation get one. */
const SNIPPETS_MAX = 50;

interface Matches extends MatchedWords {
  snippet: SearchSnippet;
  /** Attachments of the displayed message that matched. */
  partIds: string[];
}

const MatchesContext = createContext<Matches | null>(null);

export const useMatches = () => useContext(MatchesContext);

/** Snippets of the open conversation's messages; empty outside of a search. */
export function useSnippets(emails: EmailSummary[], matchId: Id | null): ReadonlyMap<Id, SearchSnippet> {
  const list = useApp().list.value;
  const ids = emails.map(({ id }) => id).filter((id, at) => id === matchId || at >= emails.length - SNIPPETS_MAX);
  const request = useMemo(() => (list?.query.search ? {} : null), [list, ids.join()]);
  useLoaded(request, async () => request && list?.loadSnippets(ids.filter((id) => !list.snippets.has(id))));
  return list?.snippets ?? new Map();
}

interface MessageMatchesProps {
  email: EmailSummary;
  snippet: SearchSnippet | undefined;
  children: ComponentChildren;
}

export function MessageMatches({ email, snippet, children }: MessageMatchesProps) {
  // Each refresh of the list brings an equal snippet, which must not redraw the message.
  const matches = useMemo(() => {
    if (!snippet) return null;
    const words = snippet.matches ?? markedWords(snippet.preview);
    const partIds = (snippet.attachments ?? []).map(({ partId }) => partId);
    return words.length + partIds.length > 0 ? { snippet, words, partIds, subject: email.subject ?? "" } : null;
  }, [JSON.stringify(snippet)]);
  return <MatchesContext.Provider value={matches}>{children}</MatchesContext.Provider>;
}

/** The matches inside an attached message. The server does not name its parts. */
export function AttachedMatches({ children }: { children: ComponentChildren }) {
  const outer = useMatches();
  const matches = useMemo(() => {
    if (!outer) return null;
    return { ...outer, partIds: [], words: [...outer.words, ...markedWords(outer.snippet.preview)] };
  }, [outer]);
  return <MatchesContext.Provider value={matches}>{children}</MatchesContext.Provider>;
}

/** True if an attachment has matched, or something inside it. */
export function useIsMatch({ partId }: BodyPart): boolean {
  return useMatches()?.partIds.includes(partId ?? "") ?? false;
}

/** Names the attachments that matched, with the excerpt if it is from one of them. */
export function AttachmentExcerpts() {
  const { attachments = [], preview, previewPartId } = useMatches()?.snippet ?? {};
  return (
    <>
      {attachments.map(({ partId, name }) => (
        <p key={partId} class="found-in" data-match>
          <strong>{t("foundIn", { name: name ?? t("unnamed") })}</strong>
          {preview && partId === previewPartId && (
            <span dir="auto">
              <Marked text={preview} />
            </span>
          )}
        </p>
      ))}
    </>
  );
}
