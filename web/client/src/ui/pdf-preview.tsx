/** Dialog that shows an attached PDF. The page gets only pictures and text from the worker that reads the file. */
import { type Signal, useSignal } from "@preact/signals";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import type { BodyPart } from "../jmap/types.ts";
import { downloadPart } from "../mail/encoded-messages.ts";
import type { PdfPage, PdfPageRequest, PdfSummary } from "../parsers/messages.ts";
import { ParserWorker } from "../parsers/parser-worker.ts";
import { formatSize, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { startSavingPart } from "./download.ts";
import { takeFocus } from "./focus.ts";
import { IconButton } from "./icons.tsx";
import { useLoaded } from "./loaded.ts";

const PAGES_MAX = 500;

/** Pages are drawn at least this wide, so that they stay sharp when the reader zooms in on a phone. */
const WIDTH_PX_MIN = 1_600;

/** Limits the height of a page, and the number of pages in view. */
const ASPECT_RATIO_MIN = 0.1;
const ASPECT_RATIO_MAX = 4;

export function isPdf({ type, name }: BodyPart): boolean {
  return /^application\/(x-)?pdf$/.test(type) || /\.pdf$/i.test(name ?? "");
}

/** Draws one page at a time. A page that has left the view before its turn is skipped. */
class PdfDocument {
  readonly worker = new ParserWorker("pdf");
  private queue: Promise<unknown> = Promise.resolve();

  draw(request: PdfPageRequest, isWanted: () => boolean): Promise<PdfPage | undefined> {
    const drawn = this.queue.then(() => (isWanted() ? this.worker.ask<PdfPage>(request) : undefined));
    this.queue = drawn.catch(() => {});
    return drawn;
  }
}

function Picture({ picture }: { picture: ImageBitmap }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [width, height] = useMemo(() => [picture.width, picture.height], [picture]);
  useLayoutEffect(() => {
    const context = canvas.current?.getContext("bitmaprenderer");
    context?.transferFromImageBitmap(picture);
    return () => context?.transferFromImageBitmap(null);
  }, [picture]);
  return <canvas ref={canvas} width={width} height={height} />;
}

interface PageProps {
  pdf: PdfDocument;
  number: number;
  /** That of the first page, until this one is drawn. */
  aspectRatio: number;
  isIncomplete: Signal<boolean>;
}

/** A page has its picture only while it is near the view, because each takes about 15 MB. */
function Page({ pdf, number, aspectRatio, isIncomplete }: PageProps) {
  const place = useRef<HTMLDivElement>(null);
  const picture = useSignal<ImageBitmap | null>(null);
  const page = useSignal({ aspectRatio, text: "", hasFailed: false });
  useEffect(() => {
    const element = place.current;
    if (!element) return;
    let isNear = false;
    const draw = async () => {
      const widthPx = Math.max(WIDTH_PX_MIN, element.clientWidth * devicePixelRatio);
      const drawn = await pdf.draw({ page: number, widthPx }, () => isNear);
      if (!drawn) return;
      page.value = { aspectRatio: drawn.picture.width / drawn.picture.height, text: drawn.text, hasFailed: false };
      if (drawn.isIncomplete) isIncomplete.value = true;
      if (isNear) picture.value = drawn.picture;
      else drawn.picture.close();
    };
    const follow = (entries: IntersectionObserverEntry[]) => {
      isNear = entries.at(-1)?.isIntersecting ?? false;
      if (isNear) draw().catch(() => (page.value = { ...page.peek(), hasFailed: true }));
      else picture.value = null;
    };
    const observer = new IntersectionObserver(follow, { root: element.parentElement, rootMargin: "100% 0px" });
    observer.observe(element);
    return () => observer.disconnect();
  }, []);
  const ratio = Math.min(Math.max(page.value.aspectRatio, ASPECT_RATIO_MIN), ASPECT_RATIO_MAX);
  return (
    <div ref={place} class="pdf-page" style={{ aspectRatio: String(ratio) }}>
      <h3 class="visually-hidden">{t("pdfPage", { number })}</h3>
      {picture.value && <Picture picture={picture.value} />}
      {page.value.hasFailed && <p>{t("pdfPageFailed")}</p>}
      <div class="visually-hidden" dir="auto">
        {page.value.text}
      </div>
    </div>
  );
}

export function PdfPreview({ part, name, onClose }: { part: BodyPart; name: string; onClose: () => void }) {
  const app = useApp();
  const pdf = useMemo(() => new PdfDocument(), []);
  useEffect(() => () => pdf.worker.stop(), []);
  const isIncomplete = useSignal(false);
  const opened = useLoaded(pdf, async () => {
    const content = await downloadPart(app.shown.connection, part, name);
    return { summary: await pdf.worker.ask<PdfSummary>(content) };
  });
  const summary = opened?.summary;
  const count = summary?.pageCount ?? 0;
  return (
    <Dialog title={name} onClose={onClose}>
      {summary ? (
        // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls it
        <section class="preview pdf-pages" tabIndex={0} aria-label={t("previewFile", { name })} ref={takeFocus}>
          {Array.from({ length: Math.min(count, PAGES_MAX) }, (_, index) => (
            <Page key={index} {...{ pdf, isIncomplete }} number={index + 1} aspectRatio={summary.aspectRatio} />
          ))}
        </section>
      ) : (
        <div class="preview">
          <p class="muted">{t(opened ? "pdfLocked" : opened === null ? "pdfFailed" : "loadingPart")}</p>
        </div>
      )}
      <div class="toolbar">
        <span class="muted">
          {count > 0 && t("pdfPages", { count })}
          {(isIncomplete.value || count > PAGES_MAX) && ` · ${t("pdfIncomplete")}`}
        </span>
        <span class="space" />
        <span class="muted pdf-size">{formatSize(part.size)}</span>
        <IconButton icon="download" label={t("download", { name })} onClick={() => startSavingPart(app, part, name)} />
      </div>
    </Dialog>
  );
}
