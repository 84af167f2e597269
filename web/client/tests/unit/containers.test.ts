import assert from "node:assert/strict";
import { test } from "node:test";
import { FILES_MAX, type Unpacked } from "../../src/parsers/messages.ts";
import { readRtf } from "../../src/parsers/rtf.ts";
import { unpack } from "../../src/parsers/unpack.ts";
import { attribute, property, rtfProperty, smime, tnef, tnefFile, tnefMessage } from "../server/containers.ts";

const ENCAPSULATED = String.raw`{\rtf1\ansi\ansicpg1251\fromhtml1\deff0{\fonttbl{\f0\fswiss Arial;}{\f1\fcharset128 Gothic;}}
{\colortbl\red0\green0\blue0;}{\*\htmltag64 <p style="a:\{\}">}\htmlrtf {\b only RTF\par\htmlrtf0 \'c4\'e0 {\f1 \'93\'fa\'96\{}
\u8364?\u-10179?\u-8704? 1<2\htmlrtf }\htmlrtf0 {\*\mhtmltag84 <img src="a.png">}{\*\htmltag84 <img src="cid:a">}{\*\htmltag72 </p>}}`;

const ENTITY = `Content-Type: multipart/mixed; boundary=b

--b
Content-Type: text/plain; charset=utf-8

Grüße ${"and more ".repeat(1_000)}
--b
Content-Type: text/csv
Content-Disposition: attachment; filename*=utf-8''%E8%A1%A8.csv
Content-Transfer-Encoding: base64

YTti
--b--
`.replaceAll("\n", "\r\n");

const filesOf = ({ files }: Unpacked) => Promise.all(files.map(async (file) => [file.name, await file.content.text()]));

test("winmail.dat gives its HTML, and its files under their best names", async () => {
  const long = `${"Годовой отчёт ".repeat(12)}報告.txt`;
  const files = [
    tnefFile("REPORT~1.TXT", "one", property(0x3707, long)),
    tnefFile("\xd1\xf7\xe5\xf2.txt", "two"),
    tnefFile("X", "", property(0x3707, "C:\\temp\\empty.txt"), property(0x3712, "id@x")),
  ];
  const html = [property(0x1013, Buffer.from("<p>Grüße</p>")), property(0x3fde, 65001), property(0x1000, "Plain")];
  const unpacked = await unpack("tnef", Buffer.concat([tnef(html, files, 1251), Buffer.from("\r\n")]));
  assert.deepEqual([unpacked.state, unpacked.body], ["whole", { type: "text/html", text: "<p>Grüße</p>" }]);
  assert.deepEqual(await filesOf(unpacked), [
    [long, "one"],
    ["Счет.txt", "two"],
    ["empty.txt", ""],
  ]);
  assert.equal(unpacked.files[2]?.cid, "id@x");
});

test("compressed RTF gives the HTML that it encapsulates", async () => {
  const { body, files } = await unpack("tnef", tnef([rtfProperty(ENCAPSULATED)]));
  assert.deepEqual([body?.text, files], ['<p style="a:{}">Да 日本€😀 1&lt;2<img src="cid:a"></p>', []]);
});

test("rich text is shown as text, and kept as a file", async () => {
  const lines = Array.from({ length: 900 }, (_, line) => `Line ${line}`);
  const rtf = String.raw`{\rtf1{\info{\title No}}{\pict\bin2 }{}{\v no}a\cell b\row ${lines.join("\\par ")}}`;
  const unpacked = await unpack("tnef", tnef([rtfProperty(rtf)]));
  assert.deepEqual(unpacked.body, { type: "text/plain", text: `a\tb\n${lines.join("\n")}` });
  assert.deepEqual(await filesOf(unpacked), [["message.rtf", rtf]]);
  const plain = await unpack("tnef", tnef([], [attribute(1, 0x2800c, Buffer.from("Old \xe4\0", "latin1"))]));
  assert.equal(plain.body?.text, "Old ä");
});

test("an embedded Outlook message becomes an attached message", async () => {
  const inner = tnef([property(0x37, "План\r\nBcc: x"), property(0xc1a, 'B "O"'), property(0x5d01, "b@a.example")]);
  const [file] = (await unpack("tnef", tnef([], [tnefMessage(inner)]))).files;
  assert.equal(file?.type, "message/rfc822");
  const { header, files } = await unpack("mime", new Uint8Array(await file.content.arrayBuffer()));
  assert.deepEqual([header?.subject, header?.from], ["План  Bcc: x", [{ name: 'B "O"', email: "b@a.example" }]]);
  assert.deepEqual(Buffer.from((await files[0]?.content.arrayBuffer()) ?? new ArrayBuffer(0)), inner);
});

test("a winmail.dat that is not read in full says so, and gives what is intact", async () => {
  const whole = tnef([property(0x1000, "Text")], [tnefFile("a", "first"), tnefFile("b", "second")]);
  const cut = await unpack("tnef", whole.subarray(0, whole.indexOf("second") + 3));
  assert.deepEqual([cut.state, cut.body?.text, await filesOf(cut)], ["damaged", "Text", [["a", "first"]]]);
  const stateOf = async (bytes: Buffer<ArrayBuffer>) => (await unpack("tnef", bytes)).state;
  assert.equal(await stateOf(Buffer.from(whole.toString("latin1").replace("first", "worst"), "latin1")), "damaged");
  assert.equal(await stateOf(tnef([rtfProperty("{\\rtf1 no end")])), "damaged");
  assert.equal(await stateOf(Buffer.alloc(0)), "damaged");
  assert.equal(await stateOf(tnef([property(0x1a, "IPM.Schedule.Meeting.Request")])), "partial");
  assert.equal(await stateOf(tnef([], [attribute(2, 0x69002, Buffer.alloc(14))])), "partial");
  const many = await unpack("tnef", tnef([], Array(FILES_MAX + 50).fill(tnefFile("a", "x"))));
  assert.deepEqual([many.state, many.files.length], ["partial", FILES_MAX]);
});

test("signed S/MIME gives its text and files, with definite and indefinite lengths", async () => {
  for (const options of [[], ["-stream"]]) {
    const signed = smime(ENTITY, "-sign", ...options);
    assert.equal(signed[1] === 0x80, options.length > 0);
    const unpacked = await unpack("smime", signed);
    assert.deepEqual([unpacked.state, await filesOf(unpacked)], ["whole", [["表.csv", "a;b"]]]);
    assert.equal(unpacked.body?.text.trim(), `Grüße ${"and more ".repeat(1_000)}`.trim());
    assert.equal((await unpack("smime", signed.subarray(0, 5_000))).state, "damaged");
  }
  assert.equal((await unpack("smime", smime("No header\r\n", "-sign"))).body?.text.trim(), "No header");
});

test("encrypted S/MIME is recognised", async () => {
  for (const options of [["-aes-128-cbc"], ["-aes-128-gcm", "-stream"]]) {
    assert.equal((await unpack("smime", smime(ENTITY, "-encrypt", ...options))).state, "encrypted");
  }
});

test("endless nesting is refused", async () => {
  assert.equal((await unpack("smime", Buffer.alloc(1_000_000, "3080", "hex"))).state, "damaged");
  assert.throws(() => readRtf(Buffer.from(`{\\rtf1${"{".repeat(1_000_000)}`)), /nested too deeply/);
});

test("a changed byte in winmail.dat is noticed or harmless, and never inflates it", async () => {
  const original = tnef([rtfProperty(ENCAPSULATED)], [tnefFile("a", "content", property(0x3707, "a.txt"))]);
  const expected = await unpack("tnef", original);
  let damaged = 0;
  for (let at = 0; at < original.length; at++) {
    for (const mask of [0x01, 0x80, 0xff]) {
      const bytes = Buffer.from(original);
      bytes.writeUInt8(bytes.readUInt8(at) ^ mask, at);
      const { state, body, files } = await unpack("tnef", bytes);
      assert.ok((body?.text.length ?? 0) + files.reduce((sum, file) => sum + file.content.size, 0) < 10 * bytes.length);
      if (state === "damaged") damaged += 1;
      // An attribute's id has no checksum, so a changed one hides the attribute.
      else if (body) assert.deepEqual(body, expected.body, `byte ${at}`);
    }
  }
  assert.ok(damaged > original.length * 2.5, `${damaged} of ${original.length * 3}`);
});
