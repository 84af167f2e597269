/** Invented mail of many kinds, the same at every start. */
import type { EmailAddress } from "../../src/jmap/types.ts";

export interface InventedEmail {
  from: EmailAddress;
  to: EmailAddress[];
  cc?: EmailAddress[];
  subject: string;
  /** Messages of one conversation share it. */
  conversation: string;
  mailbox: string;
  minutesAgo: number;
  text?: string;
  html?: string;
  isUnread?: boolean;
  isFlagged?: boolean;
  attachments?: { name: string; type: string; content: string | Uint8Array; cid?: string }[];
}

export const ME: EmailAddress = { name: "Anna Winter", email: "anna@example.org" };

const person = (name: string, email: string): EmailAddress => ({ name, email });
const BEN = person("Ben Okafor", "ben@example.org");
const CLARA = person("Clara Lindqvist", "clara@example.org");
const DMITRI = person("Дмитрий Орлов", "dmitri@example.net");
const LAYLA = person("ليلى حداد", "layla@example.net");

const NEWSLETTER = `<html><head><style>.lead{font-size:18px;color:#345}</style></head><body bgcolor="#f3efe6" style="margin:0">
<table width="640" align="center" cellpadding="24" style="background:#fffdf8;font-family:Georgia,serif"><tr><td>
<img src="https://images.example.com/masthead.png" width="592" height="80" alt="The Slow Gardener">
<h1 style="color:#3c5a3a">Ten things to do before the frost</h1>
<p class="lead">The first cold nights are near. Lift the dahlias, wrap the figs, and leave the seed heads for the finches.</p>
<p>Most of the work of winter is waiting, and most of the rest is compost. This week we look at both.</p>
<p><a href="https://garden.example.com/frost" style="background:#3c5a3a;color:#fff;padding:10px 18px;text-decoration:none">Read the list</a></p>
<img src="https://track.example.com/open.gif?id=4711" width="1" height="1">
<p style="font-size:12px;color:#888">You get this letter because you asked for it. <a href="https://garden.example.com/leave">Leave</a></p>
</td></tr></table><script>document.title = "script ran"</script></body></html>`;

export const DOT = Uint8Array.from(
  atob("iVBORw0KGgoAAAANSUhEUgAAAAoAAAAKCAYAAACNMs+9AAAAFUlEQVR42mNk+M9Qz0AEYBxVSF+FABJADveWkH6oAAAAAElFTkSuQmCC"),
  (character) => character.charCodeAt(0),
);

const RECEIPT = `<div style="font-family:sans-serif"><p>Hello Anna,</p><p>thank you for your order. It leaves our house tomorrow.</p>
<table><tr><td>2 × Ceramic mug, blue</td><td align="right">€ 24.00</td></tr><tr><td>Shipping</td><td align="right">€ 4.90</td></tr>
<tr><td><b>Total</b></td><td align="right"><b>€ 28.90</b></td></tr></table><p><img src="cid:logo@shop" width="40" height="40" alt="Shop"></p></div>`;

const OFFSITE = "Offsite in March: where and when?";

const INVITATION = [
  "BEGIN:VCALENDAR",
  "METHOD:REQUEST",
  "BEGIN:VTIMEZONE",
  "TZID:W. Europe Standard Time",
  "BEGIN:STANDARD",
  "DTSTART:16010101T030000",
  "TZOFFSETFROM:+0200",
  "TZOFFSETTO:+0100",
  "RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10",
  "END:STANDARD",
  "BEGIN:DAYLIGHT",
  "DTSTART:16010101T020000",
  "TZOFFSETFROM:+0100",
  "TZOFFSETTO:+0200",
  "RRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=3",
  "END:DAYLIGHT",
  "END:VTIMEZONE",
  "BEGIN:VEVENT",
  "UID:7f21@example.org",
  "SEQUENCE:1",
  "SUMMARY:Offsite\\, first planning",
  "LOCATION:Room Heron",
  "DTSTART;TZID=W. Europe Standard Time:20270112T140000",
  "DTEND;TZID=W. Europe Standard Time:20270112T150000",
  "ORGANIZER;CN=Clara Lindqvist:mailto:clara@example.org",
  'ATTENDEE;CN="Winter, Anna";PARTSTAT=NEEDS-ACTION;RSVP=',
  " TRUE:mailto:anna@example.org",
  "END:VEVENT",
  "END:VCALENDAR",
].join("\r\n");

const SPECIAL: InventedEmail[] = [
  {
    from: CLARA,
    to: [ME],
    subject: "Invitation: Offsite, first planning",
    conversation: "planning",
    mailbox: "inbox",
    minutesAgo: 95,
    text: "Please come with one idea each.",
    attachments: [{ name: "invite.ics", type: "text/calendar", content: INVITATION }],
  },
  {
    from: BEN,
    to: [ME, CLARA],
    subject: OFFSITE,
    conversation: "offsite",
    mailbox: "inbox",
    minutesAgo: 4300,
    text: "Hi both,\n\nthe dates we have so far:\n\n  * 9-11 March (Porto)\n  * 16-18 March (Ghent)\n\nPorto is warmer, Ghent is a train ride. Thoughts?\n\nBen\n-- \nBen Okafor · Design\n+44 20 7946 0123",
  },
  {
    from: ME,
    to: [BEN],
    cc: [CLARA],
    subject: `Re: ${OFFSITE}`,
    conversation: "offsite",
    mailbox: "sent",
    minutesAgo: 4100,
    text: "Ghent for me: no flight, and the venue has a garden.\n\nOn Monday, Ben Okafor wrote:\n> the dates we have so far:\n>\n>   * 9-11 March (Porto)\n>   * 16-18 March (Ghent)\n>\n> Porto is warmer, Ghent is a train ride. Thoughts?",
  },
  {
    from: CLARA,
    to: [ME, BEN],
    subject: `Re: ${OFFSITE}`,
    conversation: "offsite",
    mailbox: "inbox",
    minutesAgo: 12,
    isUnread: true,
    html: `<div>Ghent it is! The venue's offer is attached. Could one of you check the rooms by Thursday?</div><div><br></div><div>Clara</div><br><div class="gmail_quote"><div>On Tue, Anna Winter &lt;anna@example.org&gt; wrote:</div><blockquote>Ghent for me: no flight, and the venue has a garden.</blockquote></div>`,
    attachments: [
      { name: "Offer Ghent, 16–18 March.pdf", type: "application/pdf", content: "%PDF-1.4 invented" },
      { name: "rooms.xlsx", type: "application/vnd.ms-excel", content: "invented".repeat(9000) },
    ],
  },
  {
    from: person("The Slow Gardener", "letters@garden.example.com"),
    to: [ME],
    subject: "Ten things to do before the frost",
    conversation: "garden",
    mailbox: "inbox",
    minutesAgo: 55,
    isUnread: true,
    html: NEWSLETTER,
  },
  {
    from: DMITRI,
    to: [ME],
    subject: "Фотографии с озера",
    conversation: "lake",
    mailbox: "inbox",
    minutesAgo: 190,
    isFlagged: true,
    text: "Привет, Анна!\n\nКак и обещал, выложил фотографии с озера: https://photos.example.net/озеро-2026.\nТе, где ты падаешь с лодки, я пока придержал. 🙂\n\nДо встречи в субботу,\nДима",
  },
  {
    from: LAYLA,
    to: [ME],
    subject: "دعوة لحفل العشاء يوم الجمعة",
    conversation: "dinner",
    mailbox: "inbox",
    minutesAgo: 420,
    isUnread: true,
    text: "مرحباً آنا،\n\nيسعدنا أن تنضمي إلينا على العشاء يوم الجمعة في الساعة السابعة مساءً.\nالعنوان: شارع الورد 12، الطابق الثالث.\n\nمع أطيب التحيات،\nليلى",
  },
  {
    from: person("Blue Kiln", "orders@kiln.example.com"),
    to: [ME],
    subject: "Your order 20261224 is on its way",
    conversation: "order",
    mailbox: "inbox",
    minutesAgo: 1500,
    html: RECEIPT,
    attachments: [{ name: "logo.png", type: "image/png", content: DOT, cid: "logo@shop" }],
  },
  {
    from: person("Build robot", "ci@example.org"),
    to: [ME],
    subject: "[main] 1412 tests passed in 8m 12s",
    conversation: "ci",
    mailbox: "inbox",
    minutesAgo: 1700,
    text: "All checks have passed.\n\n  lint      ok    0m 41s\n  unit      ok    2m 03s\n  cluster   ok    5m 28s\n\nhttps://ci.example.org/runs/88123\n",
  },
  {
    from: person("Oma Hilde", "hilde@example.net"),
    to: [ME],
    subject: "Plätzchen",
    conversation: "cookies",
    mailbox: "inbox",
    minutesAgo: 2900,
    text: "Liebe Anna,\n\nhier das Rezept für die Zimtsterne. Die Eier bitte NICHT aus dem Kühlschrank nehmen, sonst wird der Schnee nichts.\n\n500 g Mandeln\n5 Eiweiß\n450 g Puderzucker\n2 TL Zimt\n\nBis bald, und zieh dich warm an!\nDeine Oma",
  },
  {
    from: person("", "no-reply@bank.example.com"),
    to: [ME],
    subject: "",
    conversation: "statement",
    mailbox: "inbox",
    minutesAgo: 6100,
    html: "<p>Your statement for November is ready.</p><form action='https://evil.example'><input name=pin></form><p onclick='alert(1)'>Log in to read it.</p>",
  },
  {
    from: ME,
    to: [person("Paul", "paul@example.net")],
    subject: "Keys",
    conversation: "keys",
    mailbox: "drafts",
    minutesAgo: 30,
    text: "Hi Paul,\n\nthe keys are",
  },
  {
    from: person("WINNER DEPT", "win@lottery.example"),
    to: [ME],
    subject: "You have WON!!! Claim in 24h",
    conversation: "spam",
    mailbox: "junk",
    minutesAgo: 300,
    isUnread: true,
    html: "<h1>Congratulations</h1><p>Send us your bank details.</p>",
  },
];

const SUBJECTS = [
  "Minutes of Tuesday's meeting",
  "Lunch on Thursday?",
  "Invoice 2026-114",
  "Draft of the annual report",
  "Your parcel was delivered",
  "Re: broken radiator on the second floor",
  "Photos from the weekend",
  "Reminder: dentist at 9:30",
  "Weekly numbers",
  "Question about the schema",
];
const TEXTS = [
  "As promised, here are the notes. Two points are still open, and both are yours.",
  "The usual place at half past twelve? I can be there a little earlier and keep a table.",
  "Please find the details below. Payment is due within 30 days.",
  "I have marked what I am unsure about. Pages 4 to 7 need a second pair of eyes.",
];
const GIVEN = ["Mara", "Jonas", "Ines", "Tom", "Yuki", "Sofia", "Emeka", "Lars", "Nadia", "Pierre"];
const FAMILY = ["Keller", "Novak", "Silva", "Tanaka", "Moreau", "Berg", "Adeyemi", "Rossi"];

function pick<T>(items: T[], number: number): T {
  return items[number % items.length] as T;
}

/** All invented mail, the latest first; `count` is how many the inbox holds. */
export function* inventedMail(count: number): Generator<InventedEmail> {
  yield* SPECIAL;
  for (let number = SPECIAL.length; number < count; number += 1) {
    const [given, family] = [pick(GIVEN, number * 7), pick(FAMILY, number * 3)];
    yield {
      from: person(`${given} ${family}`, `${given}.${family}@example.com`.toLowerCase()),
      to: [ME],
      subject: pick(SUBJECTS, number * 13),
      conversation: `number-${number}`,
      mailbox: "inbox",
      minutesAgo: 6000 + number * 37,
      text: `Hello Anna,\n\n${pick(TEXTS, number)}\n\nBest,\n${given}`,
      isUnread: number % 29 === 0,
    };
  }
}
