/** Plain-text form of the HTML in the editor: one line for each line that the writer sees. */
import { isHidden } from "./sanitized-html.ts";

const BLOCKS =
  /^(address|article|aside|caption|center|d[dlt]|div|figcaption|figure|footer|header|li|pre|section|t[dh]|table)$/;

const PARAGRAPHS = /^(p|h[1-6])$/;

/** True if the element's own markup preserves white space; `inherited` if it says nothing. */
export function preservesSpace(element: HTMLElement, inherited: boolean): boolean {
  const { whiteSpace } = element.style;
  return whiteSpace ? /^(pre|break-spaces)/.test(whiteSpace) : inherited || element.localName === "pre";
}

export function htmlToText(root: Node): string {
  const lines = linesOf(root, false).map((line) => line.replaceAll("\u00a0", " "));
  return `${withoutOuterBlanks(lines).join("\n")}\n`;
}

function withoutOuterBlanks(lines: string[]): string[] {
  const hasText = (line: string) => line.trim() !== "";
  return lines.slice(Math.max(0, lines.findIndex(hasText)), lines.findLastIndex(hasText) + 1);
}

function linesOf(parent: Node, isPreserved: boolean): string[] {
  const writer = new LineWriter();
  writer.addChildren(parent, isPreserved);
  writer.endBlock();
  return writer.lines;
}

/** Target of a link, if its text does not name it already. */
function linkSuffix(link: HTMLAnchorElement): string {
  const href = link.getAttribute("href") ?? "";
  const bare = href.replace(/^(https?:\/\/|mailto:|tel:)|\/$/gi, "");
  return /^\w+:/.test(href) && !link.textContent?.includes(bare) ? ` <${href}>` : "";
}

class LineWriter {
  readonly lines: string[] = [];
  private line = "";
  /** Collapsible white space, which counts only if more text follows on the line. */
  private hasSpace = false;
  /** A paragraph has begun or ended: an empty line precedes the next text. */
  private hasGap = false;

  addChildren(parent: Node, isPreserved: boolean): void {
    for (const node of parent.childNodes) {
      if (node instanceof Text) this.addText(node.data.replaceAll("\u200b", ""), isPreserved);
      else if (node instanceof HTMLElement && !isHidden(node)) this.addElement(node, preservesSpace(node, isPreserved));
    }
  }

  endBlock(): void {
    if (this.line) this.endLine();
  }

  private endLine(): void {
    if (this.hasGap && this.line.trim() && this.lines.at(-1)?.trim()) this.lines.push("");
    this.lines.push(this.line);
    this.line = "";
    this.hasSpace = false;
    this.hasGap = false;
  }

  private append(text: string): void {
    if (!text) return;
    this.line += this.hasSpace && this.line ? ` ${text}` : text;
    this.hasSpace = false;
  }

  private addText(text: string, isPreserved: boolean): void {
    for (const [index, piece] of text.split(isPreserved ? /\r?\n/ : /[ \t\r\n]+/).entries()) {
      if (index > 0 && isPreserved) this.endLine();
      else if (index > 0) this.hasSpace = true;
      this.append(piece);
    }
  }

  private addLines(lines: string[]): void {
    this.endBlock();
    for (const line of lines) {
      this.line = line;
      this.endLine();
    }
  }

  private addElement(element: HTMLElement, isPreserved: boolean): void {
    const name = element.localName;
    if (name === "br") this.endLine();
    else if (name === "hr") this.addLines(["----"]);
    else if (element instanceof HTMLImageElement) this.append(element.alt && `[${element.alt}]`);
    else if (name === "blockquote") this.addQuote(element, isPreserved);
    else if (name === "ul" || name === "ol") this.addList(element, isPreserved);
    else if (element instanceof HTMLTableRowElement) this.addRow(element, isPreserved);
    else if (BLOCKS.test(name) || PARAGRAPHS.test(name)) {
      const hasMargin = PARAGRAPHS.test(name) && Number.parseFloat(element.style.marginBottom) !== 0;
      this.endBlock();
      this.hasGap ||= hasMargin;
      this.addChildren(element, isPreserved);
      this.endBlock();
      this.hasGap ||= hasMargin;
    } else {
      this.addChildren(element, isPreserved);
      if (element instanceof HTMLAnchorElement) this.addText(linkSuffix(element), false);
    }
  }

  private addQuote(quote: HTMLElement, isPreserved: boolean): void {
    const lines = withoutOuterBlanks(linesOf(quote, isPreserved));
    this.addLines(lines.map((line) => (line === "" || line.startsWith(">") ? `>${line}` : `> ${line}`)));
  }

  private addList(list: HTMLElement, isPreserved: boolean): void {
    let number = list instanceof HTMLOListElement ? list.start : null;
    for (const child of list.childNodes) {
      const item = new LineWriter();
      if (child instanceof HTMLElement && !isHidden(child)) item.addElement(child, preservesSpace(child, isPreserved));
      else if (child instanceof Text) item.addText(child.data, false);
      item.endBlock();
      if (item.lines.length === 0) continue;
      // The editor nests a list beside the items, not in one.
      const marker = child.nodeName !== "LI" ? "  " : number === null ? "• " : `${number++}. `;
      this.addLines(item.lines.map((line, index) => (index === 0 ? marker : " ".repeat(marker.length)) + line));
    }
  }

  /** Cells of one line each are separated by tabs. Longer ones are layout, and follow each other. */
  private addRow(row: HTMLTableRowElement, isPreserved: boolean): void {
    const shown = [...row.cells].filter((cell) => !isHidden(cell));
    const cells = shown.map((cell) => withoutOuterBlanks(linesOf(cell, preservesSpace(cell, isPreserved))));
    if (cells.some((lines) => lines.length > 1)) this.addLines(cells.flat());
    else if (cells.flat().length > 0) this.addLines([cells.map(([line = ""]) => line).join("\t")]);
  }
}
