/** Messages of any MIME structure, generated from a seed. The content of each leaf has a marker, `leaf-N;`. */

export interface Leaf {
  marker: string;
  content: Buffer;
  /** False for text that has an alternative. */
  isRequired: boolean;
}

const GIF = Buffer.from("R0lGODlhIAAgAIAAAAtufwAAACwAAAAAAQABAAACAkQBADs=", "base64");
const BMP = Buffer.from("Qk0eAAAAAAAAABoAAAAMAAAAAQABAAEAGAAAAP8A", "base64");
const NOTHING = Buffer.alloc(0);

const IMAGES: [type: string, start: Buffer][] = [
  ["image/gif", GIF],
  ["image/gif", GIF],
  ["image/bmp", BMP],
  ["image/jpeg", GIF],
  ["application/octet-stream", GIF],
  ["image/tiff", NOTHING],
  ["image/svg+xml", Buffer.from('<svg xmlns="http://www.w3.org/2000/svg"/>')],
];

const FILES = ["application/pdf", "audio/mpeg", "video/mp4", "text/csv", "text/calendar", "message/rfc822"];

const DEPTH_MAX = 3;

export function markersIn(text: string): string[] {
  return text.match(/leaf-\d+;/g) ?? [];
}

export class MimeTree {
  readonly leaves: Leaf[] = [];
  readonly source: string;
  private state: number;
  private boundaries = 0;

  constructor(seed: number) {
    this.state = seed;
    this.source = `From: ben@example.org\r\nSubject: Tree ${seed}\r\nMIME-Version: 1.0\r\n${this.container(0)}`;
  }

  /** An integer below `bound`. */
  below(bound: number): number {
    this.state = (this.state + 0x9e3779b9) | 0;
    const mixed = Math.imul(this.state ^ (this.state >>> 16), 0x85ebca6b);
    return (Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35) >>> 16) % bound;
  }

  private pick<T>(choices: T[]): T {
    return choices[this.below(choices.length)] as T;
  }

  private some<T>(min: number, max: number, make: () => T): T[] {
    return Array.from({ length: min + this.below(max - min + 1) }, make);
  }

  private multipart(subtype: string, parts: string[]): string {
    const boundary = `=${++this.boundaries}=`;
    const body = parts.map((part) => `--${boundary}\r\n${part}\r\n`).join("");
    return `Content-Type: multipart/${subtype}; boundary="${boundary}"\r\n\r\n${body}--${boundary}--\r\n`;
  }

  private leaf(type: string, fields: string[], write: (marker: string) => Buffer, isRequired = true): string {
    const marker = `leaf-${this.leaves.length};`;
    const content = write(marker);
    this.leaves.push({ marker, content, isRequired });
    const isEncoded = type !== "message/rfc822";
    const header = [`Content-Type: ${type}`, ...fields, isEncoded ? "Content-Transfer-Encoding: base64" : ""];
    const body = isEncoded ? content.toString("base64").replace(/.{76}/g, "$&\r\n") : content;
    return `${header.filter(Boolean).join("\r\n")}\r\n\r\n${body}`;
  }

  private disposition(): string {
    const name = `; filename=file${this.leaves.length}`;
    const value = this.pick(["", "inline", `inline${name}`, "attachment", `attachment${name}`]);
    return value && `Content-Disposition: ${value}`;
  }

  private plain(isRequired = true): string {
    return this.leaf("text/plain", [], (marker) => Buffer.from(`${marker}\r\n`), isRequired);
  }

  private html(cids: string[] = []): string {
    const images = cids.map((cid) => {
      const image = `<img src="${this.pick(["cid", "CID"])}:${this.pick([cid, encodeURIComponent(cid)])}">`;
      return this.pick([image, image, image, `<!-- ${image} -->`, `<div style="display:none">${image}</div>`]);
    });
    const end = this.pick(["", "</body></html>", "<!-- unclosed", "<div hidden>"]);
    return this.leaf("text/html", [], (marker) => Buffer.from(`<p>${marker}</p>${images.join("")}${end}`));
  }

  private image(cid = this.pick(["", "", "shared@x", `stray${this.leaves.length}@x`])): string {
    const [type, start] = this.pick(IMAGES);
    const fields = [this.disposition(), cid && `Content-ID: <${cid}>`];
    return this.leaf(type, fields, (marker) => Buffer.concat([start, Buffer.from(marker)]));
  }

  private file(): string {
    const fields = [
      this.disposition(),
      this.pick(["", "Content-ID: <shared@x>", `Content-ID: <f${this.leaves.length}@x>`]),
    ];
    return this.leaf(this.pick(FILES), fields, (marker) => Buffer.from(`Subject: ${marker}\r\n\r\nfile`));
  }

  private htmlWithImages(): string {
    const cids = this.some(1, 2, () => this.pick(["shared@x", `i${this.leaves.length}.${this.below(9)}@x`]));
    const parts = [this.html(cids), ...cids.map((cid) => this.image(cid)), ...this.some(0, 1, () => this.file())];
    return this.multipart(this.pick(["related", "related", "mixed"]), parts);
  }

  private alternative(): string {
    const plain = this.pick([
      () => [],
      () => [this.plain(false)],
      () => [this.multipart("mixed", [this.plain(false), this.image(), this.plain(false)])],
    ])();
    const html = this.pick([
      () => this.html(),
      () => this.htmlWithImages(),
      () => this.multipart("mixed", [this.html(), this.image(), this.html()]),
      () => this.multipart("mixed", [this.html(), this.plain()]),
    ])();
    return this.multipart("alternative", [...plain, html, ...this.some(0, 1, () => this.file())]);
  }

  private container(depth: number): string {
    const mixed = (subtype: string) => () =>
      this.multipart(
        subtype,
        this.some(2, 4, () => this.part(depth + 1)),
      );
    const odd = mixed(this.pick(["related", "signed", "report", "x-unknown"]));
    return this.pick([mixed("mixed"), mixed("mixed"), odd, () => this.alternative(), () => this.htmlWithImages()])();
  }

  private part(depth: number): string {
    const textFile = () => this.leaf("text/plain", [this.disposition()], (marker) => Buffer.from(marker));
    const leaves = [() => this.plain(), () => this.html(), () => this.image(), () => this.file(), textFile];
    return depth < DEPTH_MAX && this.below(4) === 0 ? this.container(depth) : this.pick(leaves)();
  }
}
