/** HTML in the forms that office programs and mail clients write, with invented text. */
import { randomNumbers } from "./hostile-html.ts";

/** A GIF that its width identifies. */
export function picture(width: number): Buffer {
  const gif = Buffer.from("R0lGODlhIAAgAIAAAAtufwAAACwAAAAAAQABAAACAkQBADs=", "base64");
  gif.writeUInt16LE(width, 6);
  return gif;
}

export function wordItem(marker: string, text: string, level = 1, isRtl = false): string {
  const indent = level > 1 || isRtl ? `margin-${isRtl ? "right" : "left"}:${level * 36}.0pt;` : "";
  return `<p class=MsoListParagraph ${isRtl ? "dir=RTL" : ""} style='${indent}text-indent:-18.0pt;mso-list:
l0 level${level} lfo1'><![if !supportLists]><span><span
style='mso-list:Ignore'>${marker}<span style='font:7.0pt "Times New Roman"'>&nbsp;&nbsp;
</span></span></span><![endif]>${text}<o:p></o:p></p>\n\n`;
}

const SHEET = `@list l0:level1 {mso-level-tab-stop:none}
p.MsoNormal, li.MsoNormal {margin:0cm} p.MsoListParagraph {margin:0cm; margin-left:36.0pt}
.xl65 {font-weight:700; border:.5pt solid windowtext; background:yellow} td {font-weight:400; mso-pattern:auto}
:root {--brand:#004080} #offer p {color:var(--brand)} p.note.note {color:red} .hidden {display:none}
.offer > p + p {font-style:italic !important} :is(.old, .gone) {text-decoration:line-through}
.steps {list-style:upper-roman} .hebrew {direction:rtl} @media print {p {display:none}}
@media (prefers-color-scheme:dark) {.offer {background:#111}}`;

export function documentOf(content: string): string {
  return `<html xmlns:o="urn:schemas-microsoft-com:office:office"><head><style><!--${SHEET}--></style></head>
<body lang=EN-GB><!--StartFragment-->${content}<!--EndFragment--></body></html>`;
}

export const TYPICAL = {
  word: [
    wordItem("1.", "Agenda"),
    wordItem("a.", "Budget", 2),
    wordItem("i.", "Travel", 3),
    wordItem("b.", "<b>Staff</b>", 2),
    wordItem("2.", "Minutes"),
    "<p class=MsoNormal>Break</p>",
    wordItem("3.", "Continued"),
    wordItem("o", "Hollow", 2),
    wordItem("3.1", "Clause"),
  ].join(""),
  outlook: `<ol start=4 type=A><li class=MsoListParagraph style='margin-left:-38pt;mso-list:l1 level1 lfo2'>Fourth</li>
    <ul type=square><li>Square</li></ul><li>Fifth</li></ol><p style="text-indent:-2cm;margin-left:-1cm">Outdented</p>`,
  libreOffice: `<ol type=i start=3><li><p><font color=green><font size=2 style="font-weight:bold">Green</font></font></p>
    <li value=9><p>Ninth</p><li><p>Tenth</p></ol><p dir=rtl align=right>Mostly English text</p>`,
  googleDocs: `<b style="font-weight:normal" id="docs-internal-guid-1"><ol style="padding-inline-start:48px" start=2>
    <li dir=rtl style="list-style-type:lower-alpha;white-space:pre"><p dir=rtl role=presentation><span
    style="font-weight:700;white-space:pre-wrap">שלום</span></p></li></ol></b>`,
  excel: `<table style="border-collapse:collapse"><col width=64 span=2><tr><td class=xl65>Total<td align=right>12
    <tr style="display:none"><td>Filtered<tr><td colspan=2>Merged</table><table dir=rtl><tr><td>ימין<td>Left</table>`,
  newsletter: `<div id=offer class=offer><p class=note>Brand</p><p style="font-style:normal">Forced <span class=old>90</span>
    <mark>70</mark> only</p><p class=hidden>Preheader</p></div><ol class=steps reversed><li>Two<li>One</ol>
    <ol style="padding:0"><li>Flush</ol><ul style="list-style:none"><li>Bare</ul><b><p>Wrapped</p></b>
    <section class=hebrew>Zoom call<br>Second line</section><p><span dir=rtl style="font-size:12px">מחר!</span></p>
    <table bgcolor=003366><tr><td style="color:#fff">Button</table>`,
  picture: `<p><img src="data:image/*;base64,${picture(21).toString("base64")}"></p>`,
};

const SEQUENCES = [
  "1. 2. 3. 4.",
  "8. 9. 10. 11.",
  "a. b. c. d.",
  "g. h. i. j.",
  "y. z. aa. bb.",
  "i. ii. iii. iv.",
  "IV. V. VI. VII.",
  "B. C. D. E.",
  "· · · ·",
  "§ § § §",
  "1) 2) 3) 4)",
  "(a) (b) (c) (d)",
  "1.1. 1.2. 1.3. 1.4.",
  "01. 02. 03. 04.",
];

/** Word lists that change their level, kind and direction, are interrupted, and skip numbers. */
export function generated(seed: number): string {
  const random = randomNumbers(seed);
  const below = (limit: number) => Math.floor(random() * limit);
  const interruptions = Object.values(TYPICAL);
  const markers: string[][] = [];
  let [level, isRtl] = [1, false];
  return Array.from({ length: 60 }, (_, index) => {
    if (below(15) === 0) return interruptions[below(interruptions.length)];
    if (below(3) === 0) level = 1 + below(3);
    if (below(10) === 0) isRtl = !isRtl;
    if (!markers[level]?.length) markers[level] = SEQUENCES[below(SEQUENCES.length)]?.split(" ").slice(below(3)) ?? [];
    return wordItem(markers[level]?.shift() ?? "", `${isRtl ? "סעיף" : "Item"}${index}`, level, isRtl);
  }).join("");
}
