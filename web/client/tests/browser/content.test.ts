/** Nothing of a message is hidden from its reader, and what is sent is what the writer sees. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Email, Mailbox } from "../../src/jmap/types.ts";
import { DOT } from "../server/mail.ts";
import { typeSequence } from "./key-sequence.ts";
import { address, page, server, signInBeforeEach } from "./signed-in.ts";
import { until } from "./until.ts";

signInBeforeEach({ context: { serviceWorkers: "allow" } });

async function open(subject: string, text: string, type = "text/html"): Promise<void> {
  server.jmap.deliver(subject, text, type);
  await page.locator(".row a", { hasText: subject }).click();
  await page.getByRole("heading", { name: subject }).waitFor();
  if (type === "text/html") await page.frameLocator("iframe").locator("html[class]").waitFor();
  else await page.locator(".plain-text").waitFor();
}

async function answer(kind: "Reply" | "Forward"): Promise<void> {
  await page.locator(".answers").getByText(kind).click();
  await page.locator(kind === "Forward" ? ".editor [data-quote]" : ".editor").waitFor();
  if (kind === "Forward") await page.getByLabel("To", { exact: true }).fill("clara@example.org");
}

async function send(): Promise<{ email: Email; text: string; html: string }> {
  const { jmap } = server;
  const count = jmap.sent.length;
  await page.locator(".composer progress").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await until(() => jmap.sent.length > count);
  const email = jmap.email(jmap.sent.at(-1) ?? "") as Email;
  const { text, html } = email.bodyValues;
  return { email, text: text?.value.replaceAll("\r\n", "\n") ?? "", html: html?.value ?? "" };
}

async function pastePicture(): Promise<void> {
  const count = await page.locator(".editor img").count();
  await page.locator(".editor").evaluate(
    (editor, bytes) => {
      const clipboardData = new DataTransfer();
      clipboardData.items.add(new File([new Uint8Array(bytes)], "dot.png", { type: "image/png" }));
      editor.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
    },
    [...DOT],
  );
  await page.locator(".editor img").nth(count).waitFor();
}

const saved = () => page.locator(".save-note", { hasText: /^(Draft s|S)aved/ }).waitFor();

test("a deleted picture is not sent; one that is back by undo is", async () => {
  await open("Picture", "Hello", "text/plain");
  for (const isRestored of [false, true]) {
    await answer("Reply");
    await pastePicture();
    await saved();
    await page.keyboard.press("Backspace");
    await page.locator(".editor img").waitFor({ state: "detached" });
    if (isRestored) {
      await saved();
      await page.keyboard.press("Control+z");
      await page.locator(".editor img").waitFor();
    }
    const { email, html } = await send();
    const contents = email.attachments.map(({ blobId }) => [...(server.jmap.blobs.get(blobId ?? "") ?? [])]);
    assert.deepEqual(contents, isRestored ? [[...DOT]] : []);
    assert.equal(/src="cid:([^"]+)"/.exec(html)?.[1], email.attachments[0]?.cid);
    // The reply has become the latest message.
    await page.reload();
  }
});

test("a key acts on the selected picture alone, and Ctrl+Enter sends", async () => {
  await open("Pictures", "Hello", "text/plain");
  await answer("Reply");
  for (const text of ["See ", " and "]) {
    await page.keyboard.type(text);
    await pastePicture();
  }
  await page.keyboard.type(" thanks");
  await page.locator(".composer progress").first().waitFor({ state: "detached" });
  const pictures = page.locator(".editor img");
  const line = async () =>
    (await page.locator(".editor > div").first().innerHTML())
      .replace(/<img.*?>/g, "#")
      .replace(/<br>|\u200b/g, "")
      .replaceAll("&nbsp;", " ");
  for (const [key, index, expected] of [
    ["Delete", 0, "See  and # thanks"],
    ["Backspace", 1, "See # and  thanks"],
    ["e", 0, "See e and # thanks"],
  ] as const) {
    await pictures.nth(index).click();
    await page.keyboard.press(key);
    assert.equal(await line(), expected);
    await page.keyboard.press("Control+z");
    assert.equal(await line(), "See # and # thanks");
  }
  // No key has acted as a shortcut.
  assert.equal(await page.locator(".row a", { hasText: "Pictures" }).count(), 1);
  await saved();
  await pictures.first().click();
  await page.keyboard.press("Control+Enter");
  await until(() => server.jmap.sent.length > 0);
  const email = server.jmap.email(server.jmap.sent[0] ?? "") as Email;
  assert.equal(email.attachments.length, 2);
  assert.doesNotMatch(email.bodyValues.html?.value ?? "", /tabindex|squire/);
});

test("a forward keeps the effect of style sheets, and its text part marks what changes the meaning", async () => {
  const sheet = `body{color:#fff;background:#000} .h{display:none} #shown{display:block} .v{visibility:hidden}
    .old{text-decoration:line-through} @media print{p{display:none}} @media (min-width:1px){.m{display:none}}`;
  const hidden = '<p class="h">Unseen</p><p class="v">Unseen</p><p class="m">Unseen</p>';
  const prices = '<div class="h" id="shown"><span class="old">90 EUR</span> 70, <s>100</s> 80</div>';
  const scripts = "<div>10<sup>3</sup> 2<sup>n+1</sup> H<sub>2</sub>O A<sup>®</sup></div>";
  await open("Sale", `<style>${sheet}</style>${hidden}${prices}${scripts}<details><summary>S</summary>T</details>`);
  await answer("Forward");
  const { html, text } = await send();
  assert.doesNotMatch(html + text, /Unseen|<style/);
  assert.match(html, /line-through[^>]*>90 EUR/);
  assert.match(html, /color: rgb\(255, 255, 255\); background-color: rgb\(0, 0, 0\)/);
  assert.ok(text.endsWith("~~90 EUR~~ 70, ~~100~~ 80\n10^3 2^(n+1) H_2O A®\nS\nT\n"), text);
});

test("a file that is gone from the server is named; a picture is uploaded again", async () => {
  await open("Gone", "Hello", "text/plain");
  await answer("Forward");
  await page.locator(".editor > div").first().click();
  await pastePicture();
  await page
    .locator(".composer input[type=file]")
    .setInputFiles({ name: "a.txt", mimeType: "text/plain", buffer: Buffer.from("a") });
  await page.locator(".composer .file small").waitFor();
  await saved();
  server.jmap.blobs.clear();
  await page.getByLabel("Subject", { exact: true }).fill("Changed");
  await page.getByRole("button", { name: "Send", exact: true }).click();
  await page.getByText("Not sent: a.txt: no longer on the server").waitFor();
  await page.getByRole("button", { name: "Remove a.txt" }).click();
  await saved();
  server.jmap.blobs.clear();
  await page.getByLabel("Subject", { exact: true }).fill("Changed again");
  const { email } = await send();
  assert.deepEqual(
    email.attachments.map(({ blobId }) => [...(server.jmap.blobs.get(blobId ?? "") ?? [])]),
    [[...DOT]],
  );
});

test("a forward keeps images from the web without loading them, and drops hidden text", async () => {
  const url = `${address.replace("localhost", "127.0.0.1")}logo.png?a=1`;
  await open("Letter", `<p>Hello</p><img src="${url}"><p style="display:none">Unseen</p>`);
  await answer("Forward");
  assert.ok(await page.locator(".editor img").isVisible());
  const { html, text } = await send();
  assert.ok(html.includes(`<img src="${url}">`), html);
  assert.doesNotMatch(html + text, /Unseen/);
  assert.deepEqual([server.leaks, server.images], [[], []]);
});

test("the text part has the lines, cells, numbers and indentation that the writer sees", async () => {
  const patch = "if (a) {\n\treturn  1;\n\n    b \t c\n \n}\n-- \nBen";
  await open("Patch", patch, "text/plain");
  await answer("Reply");
  await page.keyboard.type("one\ntwo\n\n  three");
  const reply = await send();
  assert.ok(reply.text.startsWith("one\ntwo\n\n  three\n"), reply.text);
  assert.ok(reply.text.endsWith(`wrote:\n${patch.replace(/^/gm, "> ").replace("\n> \n", "\n>\n")}\n`), reply.text);
  assert.match(reply.html, /white-space:pre">\t<\/span>return&nbsp; 1;/);

  const table = "<table><tr><th>Bolts</th> <td>10</td><td></td><td><b>250</b></td></tr><tr><td>Nuts</table>";
  const list = '<ol start="2"><li>two<ul><li>inner</ul><li>three</ol>';
  const link = '<a href="https://a.example/b">Offer</a>';
  await open("Parts list", `<p>A\n<i>short</i> note</p><p>${link}<br>next</p>${table}${list}<pre>a\n  b</pre>`);
  await answer("Forward");
  const { text } = await send();
  const lines = ["A short note", "", "Offer <https://a.example/b>", "next", "", "Bolts\t10\t\t250", "Nuts"];
  assert.equal(
    text.slice(text.indexOf("anna@example.org>\n") + 19),
    [...lines, "2. two", "   • inner", "3. three", "a", "  b", ""].join("\n"),
  );
});

test("a template that fills the window is shown whole, and its frame keeps its height", async () => {
  const lines = `${"<p>Line</p>".repeat(40)}<p>End</p>`;
  const templates = [
    `<style>html,body{height:100%}</style>${lines}`,
    `<style>html,body{height:100% !important;overflow:hidden}</style><table height="100%"><td>${lines}</table>`,
    '<div style="min-height:100vh;background:#eee">Top</div><p>End</p>',
    `<div style="position:absolute;height:100%">${lines}</div>`,
  ];
  for (const [index, template] of templates.entries()) {
    await open(`Template ${index}`, template);
    const frame = await page.locator("iframe").boundingBox();
    const end = await page.frameLocator("iframe").getByText("End").boundingBox();
    assert.ok(frame && end && end.y + end.height <= frame.y + frame.height, template);
    await page.evaluate(async () => {
      for (let count = 0; count < 10; count += 1) await new Promise(requestAnimationFrame);
    });
    assert.deepEqual(await page.locator("iframe").boundingBox(), frame, template);
  }
});

test("comments hide neither a paragraph nor a style sheet, and a wide image keeps its proportions", async () => {
  const sheet = "<style><!-- p.MsoNormal {margin:0} --></style>";
  const paragraph = '<p class="MsoNormal">Hi, <!-- -->Ann &lt;ann@example.org&gt;<!-- --> asks</p>';
  const image = `<img style="width:12.5in;height:8.33in" src="data:image/png;base64,${Buffer.from(DOT).toString("base64")}">`;
  await open("Comments", sheet + paragraph + image);
  const shown = await page
    .frameLocator("iframe")
    .locator("body")
    .evaluate((body) => ({
      paragraphs: [...body.querySelectorAll("p")].map((p) => [p.textContent, getComputedStyle(p).marginTop]),
      ratios: [...body.querySelectorAll("img")].map(({ width, height }) => (width / height).toFixed(1)),
    }));
  assert.deepEqual(shown, { paragraphs: [["Hi, Ann <ann@example.org> asks", "0px"]], ratios: ["1.5"] });
});

test("the direction of a message's root element applies to its text", async () => {
  for (const [index, attribute] of ["dir=rtl", "style=direction:rtl"].entries()) {
    await open(`Root ${index}`, `<html ${attribute}><body><p>iPhone ${index} החדש הגיע</p>`);
    const line = page.frameLocator("iframe").getByText(`iPhone ${index}`);
    assert.equal(await line.evaluate((line) => getComputedStyle(line).direction), "rtl");
  }
});

test("a template from a reply has neither its recipient nor its folded quotation", async () => {
  await open("Delivery 4711", `<p>Private</p><img src="data:image/png;base64,${Buffer.from(DOT).toString("base64")}">`);
  await answer("Reply");
  await page.keyboard.type("Thanks");
  await page.getByRole("button", { name: "Save as template" }).click();
  await page.getByText("Saved to Templates").waitFor();
  const folder = server.jmap.mailboxes.find(({ name }) => name === "Templates") as Mailbox;
  const template = [...server.jmap.emails.values()].find(({ mailboxIds }) => folder.id in mailboxIds) as Email;
  assert.match(JSON.stringify(template.bodyValues), /^(?!.*Private).*Thanks/);
  assert.deepEqual([template.to, template.attachments], [null, []]);
});

test("the side bar tells namesakes apart, and keeps each name beside its icon", async () => {
  const { mailboxes } = server.jmap;
  for (const [index, name] of ["Vorlagen", "Templates", "שלום"].entries()) {
    mailboxes.push({ ...(mailboxes[0] as Mailbox), id: `own${index}`, name, role: null });
  }
  await page.addInitScript(() => Object.defineProperty(navigator, "languages", { value: ["de"] }));
  await page.reload();
  const names = page.locator(".folder-name");
  for (const name of ["Entwürfe", "שלום"]) await names.getByText(name).waitFor();
  assert.match((await names.allTextContents()).join(), /Entwürfe,Templates,.*Vorlagen/);
  assert.equal(await names.getByText("שלום").evaluate((name) => getComputedStyle(name).textAlign), "left");
});

test("a pasted checklist keeps its marks, and a lost drawing is reported", async () => {
  await page.keyboard.press("c");
  await page.locator(".editor").evaluate((editor) => {
    const clipboardData = new DataTransfer();
    const list = "<ul><li><input type=checkbox checked>done<li><input type=checkbox>open<input type=radio hidden></ul>";
    clipboardData.setData("text/html", `${list}<svg><circle r="9"/></svg>`);
    editor.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
  });
  assert.deepEqual(await page.locator(".editor li").allTextContents(), ["☑ done", "☐ open"]);
  await page.getByText("could not be copied").waitFor();
});

test("a table pasted from Excel keeps its borders, fills and bold text", async () => {
  const html = `<html><head><style><!--.xl65 {font-weight:700; border:1px solid red; background:yellow; position:fixed}
    td {font-weight:400; border:none; mso-pattern:auto} --></style></head><body><table><!--StartFragment--><tr>
    <td class=xl65 style="border-left:none">Total</td><td><!-- -->&lt;none&gt;</td></tr><!--EndFragment--></table></body></html>`;
  await open("Figures", "Hello", "text/plain");
  await answer("Reply");
  await page.locator(".editor").evaluate((editor, html) => {
    const clipboardData = new DataTransfer();
    clipboardData.setData("text/html", html);
    editor.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
  }, html);
  const style = await page
    .locator(".editor td", { hasText: "Total" })
    .evaluate(({ style }) => [
      style.fontWeight,
      style.backgroundColor,
      style.borderTop,
      style.borderLeftStyle,
      style.position,
    ]);
  assert.deepEqual(style, ["700", "yellow", "1px solid red", "none", ""]);
  const sent = await send();
  assert.match(sent.html, /yellow.*&lt;none&gt;/s);
  assert.doesNotMatch(sent.html, /xl65|<style/);
});

test("a long message is printed whole and alone", async () => {
  const lines = Array.from({ length: 200 }, (_, line) => `Line ${line + 1}`);
  for (const type of ["text/plain", "text/html"]) {
    await open(`Long ${type}`, lines.join(type === "text/html" ? "<br>" : "\n"), type);
    const pages = String(await page.pdf()).match(/\/Type \/Page\b/g)?.length ?? 0;
    assert.ok(pages === 5, `${type}: ${pages} pages`);
    await page.emulateMedia({ media: "print" });
    assert.equal(await page.locator(".row:visible, .side:visible, .toolbar:visible").count(), 0);
    await page.emulateMedia({ media: null });
  }
});

test("only the old text of a reply is folded", async () => {
  const gmail = (inner: string) => `See below<div class="gmail_quote">${inner}</div>`;
  const cite = (inner: string) => `<blockquote type="cite">${inner}</blockquote>`;
  const old = "<div>Ben wrote:</div><blockquote>Old</blockquote>";
  const outlook = (own: string, from: string, text: string) =>
    `<div class=WordSection1><p>${own}</p><p>&nbsp;</p><div><div style="border:none;border-top:solid #E1E1E1 1.0pt">
    <p><b>${from}:</b> Ben<br><b>Sent:</b> Monday<br><b>Subject:</b> Plan</p></div></div><p>${text}</p><p>Old</p></div>`;
  const web = '<hr><div id="divRplyFwdMsg"><b>Von:</b> Ben</div><div>Old</div><div>Old</div>';
  const cases: [prefix: string, html: string, isFolded: boolean][] = [
    ["RE", outlook("New", "Feladó", `Old${cite("Old")}`), true],
    ["AW", `<div>New</div>${web}`, true],
    ["RE", "New<br>-----Original Message-----<br>From: Ben<br><br>Old", true],
    ["RE", outlook("", "From", "New"), false],
    ["RE", outlook("Thanks", "From", "Old <b><i>[Anna]</i></b> New"), false],
    ["Re", gmail(old), true],
    ["AW", `Yes${cite("Old")}Clara`, true],
    ["Re", gmail(`${old}<div>New</div><blockquote>Old</blockquote>`), false],
    ["Re", gmail("<div>Ben wrote:</div><div>New</div><blockquote>Old</blockquote>"), false],
    ["Re", `Hello${cite("Old")}New${cite("Old")}New`, false],
    ["Re", gmail("<div>---------- Message transféré ---------</div>New"), false],
    ["Re", `Look<br>Begin forwarded message:${cite("New")}`, false],
    ["Fwd", `Look${cite("New")}`, false],
    ["WG", 'Look<div id="divRplyFwdMsg">Von: Ben</div><div>New</div>', false],
  ];
  for (const [index, [prefix, html, isFolded]] of cases.entries()) {
    await open(`${prefix}: Quote ${index}`, html);
    assert.equal(await page.frameLocator("iframe").locator("details").count(), Number(isFolded), html);
    const shown = await page.frameLocator("iframe").locator("body").innerText();
    assert.ok(shown.includes("New") === html.includes("New") && !(isFolded && /Old|Ben/.test(shown)), shown);
  }
  await open("Fwd: Plain", `Look\n${"> New\n".repeat(5)}`, "text/plain");
  assert.equal(await page.locator(".quote-fold").count(), 0);
});

test("a selection takes the rows that were never loaded", async () => {
  const { jmap } = server;
  const total = (role: string) => {
    const [response] = jmap.execute(JSON.stringify({ methodCalls: [["Mailbox/get", {}, "c"]] })).methodResponses;
    return ((response?.[1].list ?? []) as Mailbox[]).find((mailbox) => mailbox.role === role)?.totalEmails ?? 0;
  };
  await page.goto("about:blank");
  // Some conversations have two messages.
  for (let number = 0; number < 3_000; number += 1) jmap.deliver(`Bulk ${number % 2_400}`, "Hello");
  const [inbox, archive, trash] = [total("inbox"), total("archive"), total("trash")];
  await page.goto(address);
  await page.locator(".row").first().hover();
  await page.locator(".row input").first().click();
  await page.locator(".list-scroller").evaluate((list) => list.scrollTo(0, list.scrollHeight));
  const rows = await page.locator(".list-scroller > ul").evaluate((list) => list.clientHeight / 84);
  await page.locator(`.row[aria-posinset="${rows}"] input`).click({ modifiers: ["Shift"] });
  await page.getByText(`${rows.toLocaleString("en-GB")} selected`).waitFor();
  await page.keyboard.press("e");
  await until(() => total("inbox") === 0);
  assert.equal(total("archive"), archive + inbox);

  await page.getByRole("link", { name: "Archive" }).click();
  await page.locator(".row time").first().waitFor();
  await typeSequence(page, "*a");
  await page.getByText(/^2,\d+ selected/).waitFor();
  await page.keyboard.press("#");
  await until(() => total("archive") === 0);
  assert.equal(total("trash"), trash + archive + inbox);
});
