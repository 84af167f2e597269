/** Plain-text form of the HTML in the editor: one line for each line that the writer sees. */
import { listStyleOf, markerOf } from "./list-markers.ts";
import { isHidden } from "./sanitized-html.ts";

const BLOCKS =
  /^(address|article|aside|caption|center|d[dlt]|div|figcaption|figure|footer|header|li|pre|section|t[dh]|table)$/;

const PARAGRAPHS = /^(p|h[1-6])$/;

/** True if the element's own markup preserves white space; `inherited` if it does not specify. */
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

/** True if the node or one of its ancestors is struck through. */
function isStruck(node: Node): boolean {
  for (let element = node.parentElement; element; element = element.parentElement) {
    const line = element.style.textDecorationLine;
    if (line ? line.includes("line-through") : /^(s|strike|del)$/.test(element.localName)) return true;
  }
  return false;
}

/** `^` for a superscript and `_` for a subscript. Signs such as ® need none. */
function scriptMark(element: HTMLElement): string {
  const position = element.style.verticalAlign || element.localName;
  const mark = /^sup(er)?$/.test(position) ? "^" : position === "sub" ? "_" : "";
  return mark && /[\p{L}\p{N}]/u.test(element.textContent ?? "") ? mark : "";
}

function integerOf(element: Element, attribute: string): number | null {
  const value = Number.parseInt(element.getAttribute(attribute) ?? "", 10);
  return Number.isSafeInteger(value) ? value : null;
}

const STRIKE_MARK = "~~";

class LineWriter {
  readonly lines: string[] = [];
  private line = "";
  /** Collapsible white space, which counts only if more text follows on the line. */
  private hasSpace = false;
  /** A paragraph has begun or ended: an empty line precedes the next text. */
  private hasGap = false;
  /** The line ends within struck text, whose closing mark is still to come. */
  private isStriking = false;

  addChildren(parent: Node, isPreserved: boolean): void {
    for (const node of parent.childNodes) {
      if (node instanceof Text) this.addText(node.data.replaceAll("\u200b", ""), isPreserved, isStruck(node));
      else if (node instanceof HTMLElement && !isHidden(node)) this.addElement(node, preservesSpace(node, isPreserved));
    }
  }

  endBlock(): void {
    if (this.line) this.endLine();
  }

  private endLine(): void {
    if (this.isStriking) this.line += STRIKE_MARK;
    this.isStriking = false;
    if (this.hasGap && this.line.trim() && this.lines.at(-1)?.trim()) this.lines.push("");
    this.lines.push(this.line);
    this.line = "";
    this.hasSpace = false;
    this.hasGap = false;
  }

  private append(text: string, isStruck = false): void {
    if (!text) return;
    if (this.isStriking && !isStruck) this.line += STRIKE_MARK;
    if (this.hasSpace && this.line) this.line += " ";
    if (!this.isStriking && isStruck) this.line += STRIKE_MARK;
    this.line += text;
    this.isStriking = isStruck;
    this.hasSpace = false;
  }

  private addText(text: string, isPreserved: boolean, isStruck = false): void {
    for (const [index, piece] of text.split(isPreserved ? /\r?\n/ : /[ \t\r\n]+/).entries()) {
      if (index > 0 && isPreserved) this.endLine();
      else if (index > 0) this.hasSpace = true;
      this.append(piece, isStruck);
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
    } else if (scriptMark(element)) this.addScript(element, isPreserved);
    else {
      this.addChildren(element, isPreserved);
      if (element instanceof HTMLAnchorElement) this.addText(linkSuffix(element), false);
    }
  }

  private addScript(script: HTMLElement, isPreserved: boolean): void {
    const text = script.textContent ?? "";
    const isCompound = !/^\s*[-+−]?[\p{L}\p{N}]+\s*$/u.test(text);
    this.append(scriptMark(script) + (isCompound ? "(" : ""), isStruck(script));
    this.addChildren(script, isPreserved);
    if (isCompound) this.append(")", isStruck(script));
  }

  private addQuote(quote: HTMLElement, isPreserved: boolean): void {
    const lines = withoutOuterBlanks(linesOf(quote, isPreserved));
    this.addLines(lines.map((line) => (line === "" || line.startsWith(">") ? `>${line}` : `> ${line}`)));
  }

  private addList(list: HTMLElement, isPreserved: boolean): void {
    const listStyle = listStyleOf(list) || (list.localName === "ol" ? "decimal" : "disc");
    const step = list.hasAttribute("reversed") ? -1 : 1;
    let number = integerOf(list, "start") ?? (step < 0 ? list.querySelectorAll(":scope > li").length : 1);
    for (const child of list.childNodes) {
      const item = new LineWriter();
      if (child instanceof HTMLElement && !isHidden(child)) item.addElement(child, preservesSpace(child, isPreserved));
      else if (child instanceof Text) item.addText(child.data, false);
      item.endBlock();
      // The editor nests a list as a sibling of the items, not inside one.
      let marker = "  ";
      if (child instanceof HTMLLIElement && !isHidden(child)) {
        number = integerOf(child, "value") ?? number;
        marker = `${markerOf(number, listStyleOf(child) || listStyle)} `.trimStart();
        number += step;
      }
      this.addLines(item.lines.map((line, index) => (index === 0 ? marker : " ".repeat(marker.length)) + line));
    }
  }

  /** Single-line cells are separated by tabs. Multi-line cells are treated as layout, and output in sequence. */
  private addRow(row: HTMLTableRowElement, isPreserved: boolean): void {
    const shown = [...row.cells].filter((cell) => !isHidden(cell));
    const cells = shown.map((cell) => withoutOuterBlanks(linesOf(cell, preservesSpace(cell, isPreserved))));
    if (cells.some((lines) => lines.length > 1)) this.addLines(cells.flat());
    else if (cells.flat().length > 0) this.addLines([cells.map(([line = ""]) => line).join("\t")]);
  }
}
