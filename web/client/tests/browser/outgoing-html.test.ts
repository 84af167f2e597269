/** Sent HTML, rendered on its own, shows what the composer showed, and the composer shows what the source showed. */
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import type { Page } from "playwright-core";
import type { Email } from "../../src/jmap/types.ts";
import { hostileHtml } from "./hostile-html.ts";
import { documentOf, generated, picture, TYPICAL, wordItem } from "./office-html.ts";
import { renderedWords, type Word } from "./rendering.ts";
import { browser, button, page, server, signInBeforeEach } from "./signed-in.ts";
import { until } from "./until.ts";

const FIRST_SEED = Number(process.env.MAILROOK_HTML_SEED ?? 1);

/** A mail client without styles of its own. */
let recipient: Page | undefined;

signInBeforeEach({ prepare: () => setSignature("") });
afterEach(() => assert.deepEqual(server.images, []));

const editor = () => page.locator(".editor");
const texts = (words: Word[]) => words.map(({ text }) => text).join(" ");
const described = (words: Word[]) => words.map(({ text, direction, look }) => `${text} ${direction} ${look}`);
const strangerUrl = () => `http://127.0.0.1:${new URL(page.url()).port}/`;

function setSignature(htmlSignature: string): void {
  server.jmap.identities = server.jmap.identities.map((own) => ({ ...own, htmlSignature, textSignature: "" }));
}

async function render(html: string): Promise<Word[]> {
  recipient ??= await browser.newPage({ offline: true });
  await recipient.setContent(`<!doctype html>${html}`);
  return renderedWords(recipient, "html");
}

async function compose(): Promise<void> {
  await page.locator("button.compose").click();
  await page.getByLabel("To", { exact: true }).fill("clara@example.org");
  await page.getByLabel("Subject", { exact: true }).fill("Sample");
  await editor().focus();
}

/** `files` has the widths of pictures, by file name. */
async function transfer(html: string, { isDrop = false, rtf = "", files = {} as Record<string, number> } = {}) {
  const contents = Object.entries(files).map(([name, width]) => ({ name, bytes: [...picture(width)] }));
  await editor().evaluate(
    (root, { html, isDrop, rtf, contents }) => {
      const data = new DataTransfer();
      data.setData("text/html", html);
      data.setData("text/plain", "Unformatted");
      if (rtf) data.setData("text/rtf", rtf);
      for (const { name, bytes } of contents)
        data.items.add(new File([new Uint8Array(bytes)], name, { type: "image/gif" }));
      const { x, y } = root.getBoundingClientRect();
      const drop = new DragEvent("drop", { dataTransfer: data, clientX: x + 20, clientY: y + 20 });
      root.dispatchEvent(isDrop ? drop : new ClipboardEvent("paste", { clipboardData: data }));
      // The editor's own request for the HTML is answered first.
      return new Promise((resolve) => data.items[0]?.getAsString(resolve));
    },
    { html, isDrop, rtf, contents },
  );
}

async function paste(...args: Parameters<typeof transfer>): Promise<void> {
  await compose();
  await transfer(...args);
}

async function answer(html: string, kind: "Reply" | "Forward"): Promise<void> {
  server.jmap.deliver("Sample", html, "text/html");
  await page.locator(".row a", { hasText: "Sample" }).click();
  await page.locator(".answers").getByText(kind).click();
  await (kind === "Reply" ? button("Show quoted text") : editor().locator("[data-quote]")).waitFor();
  if (kind === "Forward") await page.getByLabel("To", { exact: true }).fill("clara@example.org");
}

/** Closes the composer, and opens the server's copy of its message, whose pictures are now `cid:` parts. */
async function reopenFrom(folder: string): Promise<void> {
  await page.locator(".composer").getByText("Saved", { exact: true }).waitFor();
  await page.locator(".composer").getByRole("button", { name: "Close" }).click();
  await page.getByRole("link", { name: folder }).click();
  await page.locator(".row a", { hasText: "Sample" }).click();
}

/** Sends the message, and checks it against the composer. */
async function send(): Promise<{ words: Word[]; html: string; text: string }> {
  const { jmap } = server;
  const shown = await renderedWords(page, ".editor");
  const isFolded = await button("Show quoted text").isVisible();
  await button("Send").click();
  await until(() => jmap.sent.length > 0);
  const { bodyValues, attachments } = jmap.email(jmap.sent[0] ?? "") as Email;
  const html = bodyValues.html?.value ?? "";
  assert.doesNotMatch(html, /<style|class=|mso-|var\(|url\(|<img(?![^>]* src="(cid|https?):)/);
  assert.doesNotMatch(html, /<(div|p|li|ol|ul|td|table|blockquote)\b(?![^>]* dir="(ltr|rtl)")/i);
  const withParts = attachments.reduce((html, { cid, type, blobId }) => {
    assert.ok(html.includes(`cid:${cid}`), "a part is unused, or sent twice");
    return html.replaceAll(
      `cid:${cid}`,
      `data:${type};base64,${Buffer.from(jmap.blobs.get(blobId ?? "") ?? []).toString("base64")}`,
    );
  }, html);
  const words = await render(withParts);
  assert.deepEqual(described(isFolded ? words.slice(0, shown.length) : words), described(shown));
  assert.equal(texts([...shown, ...words].filter(({ isOnPage }) => !isOnPage)), "");
  return { words, html, text: bodyValues.text?.value.replaceAll("\r", "") ?? "" };
}

const WAYS: Record<string, (html: string) => Promise<void>> = {
  paste,
  drop: (html) => paste(html, { isDrop: true }),
  "paste after text": async (html) => {
    await compose();
    await page.keyboard.type("See:");
    await transfer(html);
  },
  "folded quotation": (html) => answer(html, "Reply"),
  "unfolded quotation": async (html) => {
    await answer(html, "Reply");
    await button("Show quoted text").click();
  },
  forward: (html) => answer(html, "Forward"),
  "signature from another client": async (html) => {
    setSignature(html);
    await page.reload();
    await compose();
  },
  "pasted signature": async (html) => {
    await page.goto(new URL("#/settings", page.url()).href);
    await editor().click();
    await transfer(html);
    await button("Save").click();
    await button("Save").waitFor({ state: "detached" });
    await page.getByRole("link", { name: "Inbox" }).click();
    await compose();
  },
  "reopened draft": async (html) => {
    await paste(html);
    await reopenFrom("Drafts");
  },
  template: async (html) => {
    await paste(html);
    await button("Save as template").click();
    await reopenFrom("Templates");
    await button("Use template").click();
  },
};

for (const [index, [way, enter]] of Object.entries(WAYS).entries()) {
  test(`${way}: text, numbers, pictures and direction arrive (seed ${FIRST_SEED + index})`, async () => {
    const html = documentOf(Object.values(TYPICAL).join("") + generated(FIRST_SEED + index));
    const source = await render(way.includes("quotation") ? `<div style="border-left:solid">${html}` : html);
    assert.match(texts(source), /^1\. Agenda .* D\. Fourth .* \[21\]/);
    await enter(html);
    const { words, text } = await send();
    assert.deepEqual(described(words.slice(-source.length)), described(source));
    const expected = source.map((word) => word.text).filter((word) => !word.startsWith("["));
    assert.deepEqual(
      text
        .replace(/^>|~~|\[.*?\]/gm, "")
        .match(/\S+/g)
        ?.slice(-expected.length),
      expected,
    );
  });
}

test("a Word list becomes a nested list that can be continued", async () => {
  await paste(documentOf(wordItem("1.", "One") + wordItem("h.", "Eight", 2) + wordItem("i.", "Nine", 2)));
  await page.keyboard.type("\nTen");
  await transfer(documentOf(wordItem("7.", "Seven")));
  assert.equal((await send()).text, "1. One\n  h. Eight\n  i. Nine\n  j. Ten\n7. Seven\n");
});

test("typed paragraphs, lists and quotes each have their own direction", async () => {
  await compose();
  for (const line of ["שלום, הפגישה ב-Zoom מחר!", "Hello", "Zoom זה טוב!", "12:30"]) {
    await page.keyboard.insertText(line);
    await page.keyboard.press("Enter");
  }
  await button("Numbered list").click();
  await page.keyboard.type("One\n\nمرحبا");
  await button("Quote").click();
  const { words } = await send();
  assert.equal(texts(words.filter(({ direction }) => direction === "ltr")), "Hello 1. One");
  assert.match(words.at(-1)?.look ?? "", /solid/);
});

test("pictures are taken from the clipboard's RTF, files and blobs", async () => {
  const local = (name: string) => `<img src="file:///C:/Temp/${name}">`;
  const inRtf = (width: number) =>
    `{\\*\\shppict{\\pict{\\*\\picprop{\\sp{\\sn fFlipH}{\\sv 0}}}\\picw21\\pngblip{\\*\\blipuid 0a1b}\r\n${picture(width).toString("hex")}}}{\\nonshppict{\\pict\\wmetafile8 0100}}`;
  const rtf = `{\\rtf1{\\header${inRtf(9)}}\\{${inRtf(11)}${inRtf(12)}}`;
  await paste(`<p>Word ${local("1.gif")}${local("2.gif")}</p>`, { rtf, files: { "image.png": 9 } });
  await transfer('<!--[if gte vml 1]><v:shape><v:imagedata src="file:///3.gif"/></v:shape><![endif]-->', {
    rtf: inRtf(13),
  });
  await transfer(`File ${local("a%20b.gif")}`, { files: { "other.gif": 9, "a b.gif": 14 } });
  const blob = await page.evaluate((bytes) => URL.createObjectURL(new Blob([new Uint8Array(bytes)])), [...picture(15)]);
  await transfer(`Blob <img src="${blob}">`);
  await editor().locator("img[src]").nth(4).waitFor();
  await page.getByText("will not be sent").waitFor({ state: "detached" });
  assert.equal(texts((await send()).words), "Word [11] [12] [13] File [14] Blob [15]");
});

test("a picture beyond the limit of concurrent uploads waits for its turn", async () => {
  const json = { type: "urn:ietf:params:jmap:error:limit", limit: "maxConcurrentUpload" };
  await page.route("**/jmap/upload/**", (route) => route.fulfill({ status: 400, json }), { times: 2 });
  await paste(TYPICAL.picture);
  assert.equal(texts((await send()).words), "[21]");
});

test("the writer is told of pictures that are not sent as parts", async () => {
  const sources = [
    "file:///1.png",
    `blob:${strangerUrl()}1`,
    "cid:gone",
    "a.png",
    "data:image/png;base64,?",
    strangerUrl(),
  ];
  await paste(`Text ${sources.map((source) => `<img src="${source}">`).join("")}`, { files: { "image.png": 9 } });
  await page.getByRole("alert").getByText("will not be sent").waitFor();
  await page.getByText("are sent as links").waitFor();
  assert.equal(await editor().locator("img[data-missing]:visible").count(), 5);
  assert.deepEqual((await send()).html.match(/<img.*?>/g), [`<img src="${strangerUrl()}">`]);
});

test("a dark theme's colours are not sent", async () => {
  await page.emulateMedia({ colorScheme: "dark" });
  await paste(`<style>@media (prefers-color-scheme:dark) {p {background:#111}}</style><p>Sheet</p>
    <div style="color:#e4e7ea;background-color:#1b1e21;-webkit-text-stroke-width:0px">Page</div>
    <div style="color:oklch(0.95 0 0)">Pale</div><div style="color:white">White <b style="background:navy">Badge</b></div>`);
  const expected = await render('Sheet Page Pale White <b style="color:white;background:navy">Badge</b>');
  assert.deepEqual((await send()).words, expected);
});

const HIDING_STYLES = `font-size:0 | color:transparent | color:#fff;background:white | visibility:collapse | opacity:0.01
  | opacity:0;animation:unknown | height:0;overflow:hidden | margin-left:-9999px | text-indent:-999em
  | position:absolute;clip:rect(0,0,0,0) | position:absolute;left:-9999px | transform:scale(0) | clip-path:inset(50%)`;

for (const way of ["paste", "folded quotation"]) {
  test(`${way}: hidden content is not sent`, async () => {
    const hidden = HIDING_STYLES.split("|").map((style, index) => `<p style="${style}">Unseen${index}</p>`);
    await WAYS[way]?.(`<style>@keyframes in {to {opacity:1}} .a {display:none} @layer {p.a {display:block}}
      .b {@media screen {display:none}} p::after {content:""} .unused::after {content:"New"}</style>
      <p data-formula=UnseenData>Plain</p>${hidden.join("")}<p popover>UnseenPopover</p><datalist>UnseenList</datalist>
      <p class=a>UnseenLayer</p><p class=b>UnseenNested</p>${TYPICAL.picture.replace("<img", "<img width=1 height=1")}
      <div style="font-size:0"><p style="font-size:14px">Column</p></div><p style="opacity:0;animation:in 1s forwards">Faded</p>
      <div style="background:white"><table bgcolor=00f><td style="color:white">Button</table></div>`);
    assert.equal(await page.locator(".picture-note").count(), 0);
    const { html, text } = await send();
    assert.deepEqual((html + text).match(/Unseen\w+|<img/g), null);
    assert.match(text, /Plain\W+Column\W+Faded\W+Button/);
  });
}

test("a paste leaves out office comments and cropped pictures", async () => {
  await paste(
    `<style>comment {display:none}</style><table><td><comment>Unseen</comment>Price</table><form hidden>Unseen</form>
    <p>Offer<a class=msocomanchor>[A1]</a><img src="file:///1.gif"></p><div style="mso-element:comment-list">Unseen</div>`,
    { rtf: `{\\pict\\piccropl0\\piccropb300\\pngblip ${picture(9).toString("hex")}}` },
  );
  assert.equal(texts((await send()).words), "Price Offer");
});

test("a paste cannot attach a file that the user has just saved", async () => {
  const file = { name: "scan.bin", type: "application/octet-stream", blobId: server.jmap.addBlob(picture(9)) };
  server.jmap.deliver("Scan", "Hello", "text/plain", [{ ...file, disposition: "attachment" }]);
  await page.locator(".row a", { hasText: "Scan" }).click();
  const [download] = await Promise.all([
    page.waitForEvent("download"),
    page.locator(".attachments").getByText(file.name).click(),
  ]);
  await paste(`Text <img src="${download.url()}#a">`);
  // A picture that is being read has an id there.
  assert.equal(await editor().locator("img").getAttribute("data-missing"), "");
});

test("a quotation's styles neither move it over the reply nor load anything", async () => {
  const styles = `transform:translateY(-90px);margin-block-start:calc(1px - 20%);box-shadow:0 0 0 900px white`;
  await answer(
    `<p style="${styles}">One</p><p style="background-image:env(a, u\\72l(/a.png))">Two</p>
    <p style="color:red;behavior:url(a.htc)">Three</p>`,
    "Forward",
  );
  assert.doesNotMatch((await send()).html, /translate|calc|shadow|a\.png/);
});

for (const [way, html, notice] of [
  ["paste", '<table background="a.png"><td>Sale</table>', "Background images"],
  ["forward", '<body style="background:url(a.png)">Sale', "Background images"],
  ["folded quotation", '<style>p::before {content:"No "}</style><p>Sale', "text from style sheets"],
  ["folded quotation", 'Sale <img src="data:image/svg+xml,a">', "will not be sent"],
] as const) {
  test(`${way}: a notice says "${notice}"`, async () => {
    await WAYS[way]?.(html);
    await page.getByRole("alert").getByText(notice).waitFor({ timeout: 10_000 });
  });
}

test("hostile HTML leaves nothing in the editor that runs or loads", async () => {
  await compose();
  for (let seed = 0; seed < 20; seed += 1) await transfer(hostileHtml(seed, strangerUrl()));
  const attributes = await editor()
    .locator("*")
    .evaluateAll((all) =>
      all.flatMap((element) => [...element.attributes].map(({ name, value }) => `${name}=${value}`)),
    );
  assert.ok(attributes.some((attribute) => attribute.startsWith("data-remote-src=")));
  const active = /^(on|srcset=|background=|src=(?!data:image)|href=javascript|style=.*url\()/is;
  assert.deepEqual(
    attributes.filter((attribute) => active.test(attribute)),
    [],
  );
});
