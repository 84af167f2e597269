/** Encodings for exported and removed messages. A binary string has one character for each byte, as from `atob`. */

export function toBytes(binary: string): Uint8Array<ArrayBuffer> {
  return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
}

/** Encodes a binary string as an entry of an mboxrd file (qmail's mbox(5)). */
export function mboxEntry(received: string, binary: string): Uint8Array<ArrayBuffer> {
  const [weekday, day = "", month, year, time] = new Date(received).toUTCString().split(/,? /);
  const separator = `From MAILER-DAEMON ${weekday} ${month} ${day.replace(/^0/, " ")} ${time} ${year}`;
  const content = binary.replaceAll("\r\n", "\n").replace(/(^|\n)(>*From )/g, "$1>$2");
  return toBytes(`${separator}\n${content}${content.endsWith("\n") ? "" : "\n"}\n`);
}

/** Returns sorted ranges that are never adjacent, as the API requires. */
export function uidRanges(uids: number[]): [number, number][] {
  const ranges: [number, number][] = [];
  for (const uid of uids.toSorted((a, b) => a - b)) {
    const last = ranges.at(-1);
    if (last && uid <= last[1] + 1) last[1] = uid;
    else ranges.push([uid, uid]);
  }
  return ranges;
}
