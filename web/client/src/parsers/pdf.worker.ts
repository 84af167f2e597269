/**
 * Draws the pages of one PDF with pdf.js. The build contains neither pdf.js's script engine nor its viewer, so the
 * document's scripts, actions and links have no effect.
 */
// With this module loaded, pdf.js parses in the same thread and starts no worker of its own.
import "pdfjs-dist/legacy/build/pdf.worker.mjs";
import { getDocument, type PDFDocumentProxy, VerbosityLevel } from "pdfjs-dist/legacy/build/pdf.mjs";
import dingbats from "pdfjs-dist/standard_fonts/FoxitDingbats.pfb";
import symbols from "pdfjs-dist/standard_fonts/FoxitSymbol.pfb";
import jbig2 from "pdfjs-dist/wasm/jbig2.wasm";
import openjpeg from "pdfjs-dist/wasm/openjpeg.wasm";
import type { PdfPage, PdfPageRequest, PdfSummary } from "./messages.ts";
import { serve } from "./serve.ts";

/** Below the largest canvas that iOS allows. */
const PAGE_PIXELS_MAX = 12_000_000;
const PAGE_HEIGHT_PX_MAX = 16_000;

/** Larger images are left out. An A3 scan at 600 dpi has 70 million pixels. */
const IMAGE_PIXELS_MAX = 100_000_000;

const PAGE_TEXT_LENGTH_MAX = 100_000;

/** Decoders for scans, and the two standard fonts that no system font replaces. */
const RESOURCES = new Map([
  ["jbig2.wasm", jbig2],
  ["openjpeg.wasm", openjpeg],
  ["FoxitDingbats.pfb", dingbats],
  ["FoxitSymbol.pfb", symbols],
]);

let pdf: PDFDocumentProxy;
let isIncomplete = false;

class BuiltInResources {
  async fetch({ filename }: { filename: string }): Promise<Uint8Array> {
    const bytes = RESOURCES.get(filename);
    if (bytes) return bytes.slice();
    isIncomplete = true;
    throw new Error(`${filename} is not built in`);
  }
}

/** SVG filters need a DOM. Without them, pdf.js computes masks and transfer functions itself. */
class NoFilters {
  addFilter = () => "none";
  addAlphaFilter = () => "none";
  addLuminosityFilter = () => "none";
  addKnockoutFilter = () => "none";
  destroy = () => {};
}

/** The parts of a page's DOM that pdf.js draws with. */
const ownerDocument = {
  fonts: (globalThis as unknown as Document).fonts,
  createElement: () => new OffscreenCanvas(1, 1),
};
Object.assign(globalThis, {
  window: {
    requestAnimationFrame: (draw: () => void) => setTimeout(draw),
    cancelAnimationFrame: (timer: number) => clearTimeout(timer),
  },
});

async function open(content: Blob): Promise<PdfSummary> {
  try {
    pdf = await getDocument({
      data: await content.arrayBuffer(),
      ownerDocument: ownerDocument as unknown as Document,
      BinaryDataFactory: BuiltInResources,
      FilterFactory: NoFilters,
      useWorkerFetch: false,
      enableXfa: false,
      maxImageSize: IMAGE_PIXELS_MAX,
      verbosity: VerbosityLevel.ERRORS,
    }).promise;
  } catch (error) {
    if ((error as Error).name === "PasswordException") return null;
    throw error;
  }
  const { width, height } = (await pdf.getPage(1)).getViewport({ scale: 1 });
  return { pageCount: pdf.numPages, aspectRatio: width / height };
}

async function draw({ page: number, widthPx }: PdfPageRequest): Promise<PdfPage> {
  const page = await pdf.getPage(number);
  const { width, height } = page.getViewport({ scale: 1 });
  const scale = Math.min(widthPx / width, PAGE_HEIGHT_PX_MAX / height, Math.sqrt(PAGE_PIXELS_MAX / (width * height)));
  const viewport = page.getViewport({ scale });
  const canvas = new OffscreenCanvas(Math.ceil(viewport.width), Math.ceil(viewport.height));
  await page.render({ canvas: canvas as unknown as HTMLCanvasElement, viewport }).promise;
  const { items } = await page.getTextContent().catch(() => ({ items: [] }));
  const text = items.map((item) => ("str" in item ? item.str + (item.hasEOL ? "\n" : "") : "")).join("");
  page.cleanup();
  return { picture: canvas.transferToImageBitmap(), text: text.slice(0, PAGE_TEXT_LENGTH_MAX), isIncomplete };
}

serve((request: Blob | PdfPageRequest) => (request instanceof Blob ? open(request) : draw(request)));
