/** Extracts the text of RTF, or the HTML or plain text that it encapsulates (MS-OXRTFEX). */
import { type Bytes, binaryString } from "./byte-reader.ts";
import { decoderOf, WESTERN } from "./code-pages.ts";

export interface RtfContent {
  /** `rtf`: the message was written as rich text, whose formatting and pictures `text` lacks. */
  source: "html" | "text" | "rtf";
  text: string;
}

/** A control word with its parameter, a byte in hexadecimal, a control symbol, a brace, text, or line ends. */
const TOKEN = /\\([a-zA-Z]{1,32})(-?\d{1,10})? ?|\\'([\da-fA-F]{2})|\\(.)|([{}])|([^\\{}\r\n\0]{1,4096})|[\r\n\0]/gs;

const DEPTH_MAX = 1_000;
const FONTS_MAX = 10_000;

const CHARACTERS = new Map(
  Object.entries({
    par: "\n",
    line: "\n",
    row: "\n",
    sect: "\n",
    page: "\n",
    "\n": "\n",
    "\r": "\n",
    tab: "\t",
    cell: "\t",
    lquote: "‘",
    rquote: "’",
    ldblquote: "“",
    rdblquote: "”",
    bullet: "•",
    endash: "–",
    emdash: "—",
    enspace: " ",
    emspace: " ",
    "~": "\u00a0",
    _: "\u2011",
  }),
);

/** Groups that hold no text of the message, and are not marked with `\*`. */
const SKIPPED = /^(colortbl|stylesheet|info|pict|fldinst|listtable|revtbl|nonshppict|(header|footer)[lrf]?)$/;

/** Code pages by the `\fcharset` of a font. */
const CODE_PAGES: Record<number, number> = {
  0: WESTERN,
  2: WESTERN,
  77: 10000,
  128: 932,
  129: 949,
  134: 936,
  136: 950,
  161: 1253,
  162: 1254,
  163: 1258,
  177: 1255,
  178: 1256,
  186: 1257,
  204: 1251,
  222: 874,
  238: 1250,
};

/** State that a group inherits, and that ends with it. */
interface Group {
  destination: "text" | "tag" | "fonts" | "skipped";
  /** Set for hidden text, and for what only RTF readers show of encapsulated HTML. */
  isHidden: boolean;
  font: number | null;
  /** Number of characters after `\u` that stand in for it in older readers. */
  fallbackLength: number;
}

class RtfReader {
  private source: RtfContent["source"] = "rtf";
  private text = "";
  private group: Group = { destination: "text", isHidden: false, font: null, fallbackLength: 1 };
  private readonly outer: Group[] = [];
  private readonly fonts = new Map<number, number>();
  private codePage = WESTERN;
  private defaultFont = 0;
  private fallbackLeft = 0;
  private isAfterStar = false;
  /** Bytes that await decoding: a character of several bytes spans several tokens. */
  private pending = "";
  private decoding = { codePage: WESTERN, decoder: decoderOf(WESTERN) };

  read(rtf: string): RtfContent {
    const tokens = new RegExp(TOKEN);
    for (let token = tokens.exec(rtf); token; token = tokens.exec(rtf)) {
      const [, word, parameter, hex, symbol, brace, text] = token;
      if (word === "bin") tokens.lastIndex += Math.max(0, Number(parameter ?? 0));
      else if (hex) this.addBytes(String.fromCharCode(Number.parseInt(hex, 16)));
      else if (text) this.addBytes(text);
      else if (symbol && "\\{}".includes(symbol)) this.addBytes(symbol);
      else if (word || symbol) this.control(word ?? symbol ?? "", Number(parameter ?? 1));
      else if (brace && !this.nest(brace)) return { source: this.source, text: this.text };
    }
    throw new RangeError("unexpected end of RTF");
  }

  /** Returns false at the end of the document. */
  private nest(brace: string): boolean {
    this.flush();
    this.fallbackLeft = 0;
    if (brace === "}") this.group = this.outer.pop() ?? this.group;
    else if (this.outer.push({ ...this.group }) > DEPTH_MAX) throw new RangeError("nested too deeply");
    return this.outer.length > 0;
  }

  private control(word: string, value: number): void {
    this.flush();
    const { group, isAfterStar } = this;
    this.isAfterStar = word === "*";
    if (group.destination === "skipped") return;
    if (word === "htmltag" && this.source === "html") group.destination = "tag";
    else if (isAfterStar || SKIPPED.test(word)) group.destination = "skipped";
    else if (word === "u") {
      this.addText(String.fromCharCode(value));
      this.fallbackLeft = group.fallbackLength;
    } else if (!CHARACTERS.has(word)) this.setProperty(word, value);
    else if (this.fallbackLeft > 0) this.fallbackLeft -= 1;
    else this.addText(CHARACTERS.get(word) ?? "");
  }

  private setProperty(word: string, value: number): void {
    const { group } = this;
    if (word === "fromhtml") this.source = "html";
    else if (word === "fromtext") this.source = "text";
    else if (word === "ansicpg") this.codePage = value;
    else if (word === "deff") this.defaultFont = value;
    else if (word === "fonttbl") group.destination = "fonts";
    else if (word === "f") group.font = value;
    else if (word === "uc") group.fallbackLength = Math.max(0, value);
    else if (word === (this.source === "html" ? "htmlrtf" : "v")) group.isHidden = value !== 0;
    else if (word === "plain") Object.assign(group, { font: null, isHidden: group.isHidden && this.source === "html" });
    else if (word === "fcharset" && group.font !== null && this.fonts.size < FONTS_MAX) {
      this.fonts.set(group.font, CODE_PAGES[value] ?? this.codePage);
    }
  }

  private get isShown(): boolean {
    return this.group.destination === "tag" || (this.group.destination === "text" && !this.group.isHidden);
  }

  private addBytes(bytes: string): void {
    if (this.isShown) this.pending += bytes.slice(this.fallbackLeft);
    this.fallbackLeft = Math.max(0, this.fallbackLeft - bytes.length);
  }

  private addText(text: string): void {
    if (!this.isShown) return;
    const isHtmlText = this.source === "html" && this.group.destination === "text";
    this.text += isHtmlText ? text.replaceAll("<", "&lt;") : text;
  }

  private flush(): void {
    if (!this.pending) return;
    const { destination, font } = this.group;
    const codePage = (destination === "text" && this.fonts.get(font ?? this.defaultFont)) || this.codePage;
    if (codePage !== this.decoding.codePage) this.decoding = { codePage, decoder: decoderOf(codePage) };
    const bytes = new Uint8Array(this.pending.length).map((_, index) => this.pending.charCodeAt(index));
    this.pending = "";
    this.addText(this.decoding.decoder.decode(bytes));
  }
}

/** Throws if the document is damaged. */
export function readRtf(bytes: Bytes): RtfContent {
  const rtf = binaryString(bytes);
  if (!rtf.startsWith("{\\rtf")) throw new TypeError("not RTF");
  return new RtfReader().read(rtf);
}
