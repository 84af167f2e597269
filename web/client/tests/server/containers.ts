/** Writers of `winmail.dat`, S/MIME and PDF files for tests. */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

function u32(...values: number[]): Buffer {
  return Buffer.from(new Uint32Array(values).buffer);
}

const padded = (bytes: Buffer) => Buffer.concat([u32(bytes.length), bytes, Buffer.alloc(-bytes.length & 3)]);

/** A MAPI property: Unicode text, a number, or bytes of the given type. */
export function property(id: number, value: string | number | Buffer, type = 0x102): Buffer {
  if (typeof value === "number") return u32(id * 0x10000 + 3, value);
  if (typeof value === "string") return property(id, Buffer.from(`${value}\0`, "utf16le"), 0x1f);
  return Buffer.concat([u32(id * 0x10000 + type, 1), padded(value)]);
}

export function attribute(level: 1 | 2, id: number, data: Buffer): Buffer {
  const checksum = u32(data.reduce((sum, byte) => sum + byte, 0)).subarray(0, 2);
  return Buffer.concat([Buffer.of(level), u32(id, data.length), data, checksum]);
}

/** Outlook puts many named properties, here a list of two strings, before those that matter. */
const NAMED = Buffer.concat([
  u32(0x8001101f, 1, 2, 3, 4, 1),
  padded(Buffer.from("Keywords\0", "utf16le")),
  u32(2),
  padded(Buffer.from("a\0", "utf16le")),
  padded(Buffer.from("bc\0", "utf16le")),
]);

const propertyList = (properties: Buffer[]) => Buffer.concat([u32(properties.length + 1), NAMED, ...properties]);

/** An attachment with a short name in the stream's code page. `properties` can give it a long one. */
export function tnefFile(shortName: string, content: Uint8Array | string, ...properties: Buffer[]): Buffer {
  return Buffer.concat([
    attribute(2, 0x69002, Buffer.alloc(14)),
    attribute(2, 0x18010, Buffer.from(`${shortName}\0`, "latin1")),
    attribute(2, 0x6800f, Buffer.from(content)),
    attribute(2, 0x69005, propertyList(properties)),
  ]);
}

export function tnef(properties: Buffer[], files: Buffer[] = [], codePage = 1252): Buffer<ArrayBuffer> {
  const head = [u32(0x223e9f78), Buffer.of(1, 0), attribute(1, 0x69007, u32(codePage, 0))];
  return Buffer.concat([...head, attribute(1, 0x69003, propertyList(properties)), ...files]);
}

/** An embedded Outlook message, as an attachment. */
export function tnefMessage(message: Buffer): Buffer {
  return tnefFile("Untitled", "", property(0x3701, Buffer.concat([Buffer.alloc(16), message]), 0x0d));
}

/** The property for an RTF body, compressed with references to the preset's start and to earlier text. */
export function rtfProperty(rtf: string): Buffer {
  const PRESET_BYTES = 207;
  const reference = (offset: number, length: number) => [(offset % 4096) >> 4, ((offset & 15) << 4) | (length - 2)];
  const tokens = [reference(0, "{\\rtf1".length)];
  for (let at = "{\\rtf1".length; at < rtf.length;) {
    const earlier = at + 5 <= rtf.length ? rtf.lastIndexOf(rtf.slice(at, at + 5), at - 1) : -1;
    const isNear = earlier >= 0 && at - earlier < 4000;
    tokens.push(isNear ? reference(PRESET_BYTES + earlier, 5) : [rtf.charCodeAt(at)]);
    at += isNear ? 5 : 1;
  }
  tokens.push(reference(PRESET_BYTES + rtf.length, 2));
  const bytes: number[] = [];
  for (let at = 0; at < tokens.length; at += 8) {
    const run = tokens.slice(at, at + 8);
    const flags = run.reduce((all, token, bit) => all | ((token.length - 1) << bit), 0);
    bytes.push(flags, ...run.flat());
  }
  return property(0x1009, Buffer.concat([u32(bytes.length + 12, rtf.length, 0x75465a4c, 0), Buffer.from(bytes)]));
}

/** Has OpenSSL sign or encrypt a MIME entity with a new key. `-stream` gives indefinite lengths. */
export function smime(entity: string, operation: "-sign" | "-encrypt", ...options: string[]): Buffer<ArrayBuffer> {
  const cwd = mkdtempSync(join(tmpdir(), "mailrook-smime-"));
  try {
    const key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=Ben".split(" ");
    execFileSync("openssl", ["req", "-x509", ...key], { cwd, stdio: "ignore" });
    const keys = operation === "-sign" ? ["-nodetach", "-signer", "cert", "-inkey", "key"] : ["-recip", "cert"];
    const args = ["cms", operation, "-binary", "-outform", "DER", ...keys, ...options];
    return Buffer.from(execFileSync("openssl", args, { cwd, input: entity }));
  } finally {
    rmSync(cwd, { recursive: true });
  }
}

/** A PDF of A4 pages with these content streams. Font `/F` is Helvetica. The other arguments add dictionary entries. */
export function pdf(pages: string[], { catalog = "", page = "", fonts = "" } = {}): Buffer {
  const resources = `/Resources << /Font << /F << /Type /Font /Subtype /Type1 /BaseFont /Helvetica >> ${fonts} >> >>`;
  const objects = [
    `<< /Type /Catalog /Pages 2 0 R ${catalog} >>`,
    `<< /Type /Pages /Count ${pages.length} /Kids [${pages.map((_, at) => `${3 + 2 * at} 0 R`).join(" ")}] >>`,
    ...pages.flatMap((content, at) => [
      `<< /Type /Page /Parent 2 0 R /MediaBox [0 0 595 842] /Contents ${4 + 2 * at} 0 R ${resources} ${page} >>`,
      `<< /Length ${content.length} >>\nstream\n${content}\nendstream`,
    ]),
  ];
  let file = "%PDF-1.7\n";
  let table = `xref\n0 ${objects.length + 1}\n0000000000 65535 f \n`;
  for (const [at, object] of objects.entries()) {
    table += `${String(file.length).padStart(10, "0")} 00000 n \n`;
    file += `${at + 1} 0 obj\n${object}\nendobj\n`;
  }
  const trailer = `trailer\n<< /Size ${objects.length + 1} /Root 1 0 R >>\nstartxref\n${file.length}\n%%EOF\n`;
  return Buffer.from(file + table + trailer, "latin1");
}
