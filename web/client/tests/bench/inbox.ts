/** Fills an inbox by IMAP: small messages of 200 senders, a third of them HTML, and conversations among them. */
import { once } from "node:events";
import { createInterface } from "node:readline";
import { connect } from "node:tls";
import type { Account } from "../server/cluster.ts";

const AT_ONCE = 500;
const WORDS = "garden report meeting invoice travel summer budget concert draft recipe order ticket lesson".split(" ");
const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");

/** Messages of the conversation that is the newest in the inbox. */
export const CONVERSATION_LENGTH = 20;

/** Word that one message in a thousand has in its text. */
export const RARE_WORD = "quince";

function message(number: number, count: number, to: string): string {
  const word = (step: number) => WORDS[(number * 7 + step * step) % WORDS.length];
  const first = count - CONVERSATION_LENGTH;
  const isHtml = number % 3 === 0;
  const lines = Array.from(
    { length: 12 },
    (_, line) => `About the ${word(line)} and the ${word(line + 5)}, once more.`,
  );
  if (number % 1_000 === 0) lines.push(RARE_WORD);
  const subject = number < first ? `The ${word(1)}, number ${number}` : "The long conversation";
  return [
    `From: Sender ${number % 200} <sender${number % 200}@example.net>`,
    `To: ${to}`,
    `Subject: ${number > first ? "Re: " : ""}${subject}`,
    `Message-ID: <${number}@example.net>`,
    ...(number > first ? [`References: <${first}@example.net> <${number - 1}@example.net>`] : []),
    `Content-Type: text/${isHtml ? "html" : "plain"}; charset=utf-8`,
    "",
    ...[`Text ${number}.`, ...lines].map((line) => (isHtml ? `<p>${line}</p>` : line)),
    "",
  ].join("\r\n");
}

function imapDate(ms: number): string {
  const [, year, month, day, time] = /(\d+)-(\d+)-(\d+)T([\d:]+)/.exec(new Date(ms).toISOString()) ?? [];
  return `${day}-${MONTHS[Number(month) - 1]}-${year} ${time} +0000`;
}

export async function fillInbox(port: number, { user, password }: Account, count: number): Promise<void> {
  const socket = connect({ port, host: "127.0.0.1", rejectUnauthorized: false });
  const lines = createInterface(socket)[Symbol.asyncIterator]();
  const ask = async (command: string) => {
    socket.write(`a ${command}\r\n`);
    for (let line = await lines.next(); !line.done; line = await lines.next()) {
      if (line.value.startsWith("a OK")) return;
      if (line.value.startsWith("a ")) throw new Error(line.value);
    }
    throw new Error("the server has ended the connection");
  };
  await lines.next();
  await ask(`LOGIN "${user}" "${password}"`);
  const begin = Date.now() - (count + 60) * 60_000;
  for (let first = 0; first < count; first += AT_ONCE) {
    const literals = Array.from({ length: Math.min(AT_ONCE, count - first) }, (_, next) => {
      const text = message(first + next, count, user);
      return ` (\\Seen) "${imapDate(begin + (first + next) * 60_000)}" {${text.length}+}\r\n${text}`;
    });
    await ask(`APPEND INBOX${literals.join("")}`);
  }
  await ask("LOGOUT");
  if (!socket.closed) await once(socket.end(), "close");
}
