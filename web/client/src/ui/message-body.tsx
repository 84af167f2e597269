/** Content of a message, part by part: HTML in its own frame, plain text and photos here, then the files. */
import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import type { BodyPart, Email } from "../jmap/types.ts";
import { parseAttached } from "../mail/attached-messages.ts";
import { type ContainerNote, hasContainer, isPgpEncrypted, unpackContainers } from "../mail/containers.ts";
import { imagesByCid, loadImages, mentionedCids } from "../mail/embedded-images.ts";
import { fileName } from "../mail/file-names.ts";
import { layOut, partKey, type Segment } from "../mail/message-parts.ts";
import { needsFixedWidth } from "../mail/plain-text.ts";
import { type RemoteImages, type SanitizedHtml, shownCids } from "../mail/sanitized-html.ts";
import { isReply } from "../mail/subject-prefixes.ts";
import { AttachedMatches, AttachmentExcerpts } from "../search/matches.tsx";
import { t } from "../texts/index.ts";
import { Attachments } from "./attachments.tsx";
import { useApp } from "./context.ts";
import { useLoaded } from "./loaded.ts";
import { MessageDetails } from "./message-details.tsx";
import { MessageFrame } from "./message-frame.tsx";
import { PlainText } from "./plain-text-view.tsx";
import { RemoteImagesLine } from "./remote-images-line.tsx";

/** Messages that are nested more deeply can only be downloaded. */
const DEPTH_MAX = 4;

const NO_IMAGES: Map<string, string> = new Map();

function mergeRemoteImages(results: Iterable<SanitizedHtml>): RemoteImages {
  const merged: RemoteImages = new Map();
  for (const { remoteImages } of results) {
    for (const [address, places] of remoteImages) merged.set(address, [...(merged.get(address) ?? []), ...places]);
  }
  return merged;
}

function AttachedMessage({ part, depth }: { part: BodyPart; depth: number }) {
  const { connection } = useApp().shown;
  const email = useLoaded(part.blobId ?? "", () => parseAttached(connection, part));
  if (!email) return <p class="muted">{t(email === null ? "notAMessage" : "loadingPart")}</p>;
  return (
    <>
      <MessageDetails email={email} hasSubject />
      <AttachedMatches>
        <MessageBody email={email} depth={depth} />
      </AttachedMatches>
    </>
  );
}

interface MessageBodyProps {
  email: Email;
  /** The sender's address, if it can be relied on. That of an attached message never can. */
  sender?: string | undefined;
  /** Font of plain text. By default, the text decides. */
  isFixedWidth?: boolean;
  /** Number of messages that this one is attached to. */
  depth?: number;
}

export function MessageBody(props: MessageBodyProps) {
  const isPacked = useMemo(() => hasContainer(props.email), [props.email.id]);
  return isPacked ? <PackedBody {...props} /> : <Content {...props} notes={[]} />;
}

/** Shows the parts outside of the containers until those are open. */
function PackedBody(props: MessageBodyProps) {
  const { connection } = useApp().shown;
  const unpacked = useLoaded(props.email.id, () => unpackContainers(connection, props.email));
  if (unpacked) return <Content key="unpacked" {...props} {...unpacked} />;
  return <Content key="packed" {...props} notes={[unpacked === null ? "containerFailed" : "loadingPart"]} />;
}

type ContentProps = MessageBodyProps & { notes: (ContainerNote | "loadingPart")[] };

function Content({ email, notes, sender, isFixedWidth, depth = 0 }: ContentProps) {
  const { connection } = useApp().shown;
  const images = useLoaded(email.id, () => loadImages(connection, email)) ?? null;
  const frames = useSignal<ReadonlyMap<string, SanitizedHtml>>(new Map());
  const embedded = useMemo(() => {
    const byCid = imagesByCid(email, images ?? NO_IMAGES);
    // A new map would re-render the frames.
    return byCid.size > 0 ? byCid : NO_IMAGES;
  }, [images]);
  const { segments, files } = useMemo(() => {
    const cids = images ? [...frames.value.values()].flatMap(({ body }) => shownCids(body)) : mentionedCids(email);
    return layOut(email, images ?? NO_IMAGES, cids);
  }, [images, frames.value]);
  const remoteImages = useMemo(() => mergeRemoteImages(frames.value.values()), [frames.value]);
  const isTruncated = Object.values(email.bodyValues).some((value) => value.isTruncated);
  const isPgp = useMemo(() => isPgpEncrypted(email), [email.id]);
  const mayFold = isReply(email);
  const show = (segment: Segment) => {
    const key = partKey(segment.part);
    if (segment.kind === "image") {
      return <img key={key} class="message-image" src={segment.data} alt={fileName(segment.part, t("unnamed"))} />;
    }
    if (segment.kind === "text") {
      const { text } = segment;
      return <PlainText key={key} text={text} mayFold={mayFold} isFixedWidth={isFixedWidth ?? needsFixedWidth(text)} />;
    }
    return (
      <MessageFrame
        key={key}
        email={email}
        html={segment.text}
        images={embedded}
        mayFold={mayFold}
        onSanitized={(result) => (frames.value = new Map(frames.peek()).set(key, result))}
      />
    );
  };
  return (
    <>
      <div class="message-body">
        {(isPgp ? [...notes, "encryptedPgp" as const] : notes).map((note) => (
          <p key={note} class="message-note">
            {t(note)}
          </p>
        ))}
        {remoteImages.size > 0 && <RemoteImagesLine images={remoteImages} sender={sender} />}
        {segments.map(show)}
        {isTruncated && <p class="muted">{t("truncated")}</p>}
        {depth === 0 && <AttachmentExcerpts />}
      </div>
      <Attachments
        parts={files}
        images={images}
        showMessage={depth < DEPTH_MAX ? (part) => <AttachedMessage part={part} depth={depth + 1} /> : null}
      />
    </>
  );
}
