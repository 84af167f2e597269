/** Extracts the content of CMS signed data (RFC 5652 §5) from its BER encoding. The signature is not checked. */
import { ByteReader, type Bytes } from "./byte-reader.ts";

const TAG = { end: 0x00, octetString: 0x04, objectId: 0x06, sequence: 0x30, explicit0: 0xa0 };
const CONSTRUCTED = 0x20;

/** Content types, as the hexadecimal content of their object identifiers. */
const SIGNED_DATA = "2a864886f70d010702";
const ENVELOPED_DATA = "2a864886f70d010703";
const AUTH_ENVELOPED_DATA = "2a864886f70d0109100117";

/** Signatures with time stamps nest about 20 levels deep. */
const DEPTH_MAX = 64;

interface Element {
  tag: number;
  content: Bytes;
}

/** Null stands for an indefinite length. */
function readLength(reader: ByteReader): number | null {
  const first = reader.u8();
  if (first === 0x80) return null;
  return first < 0x80 ? first : reader.take(first - 0x80).reduce((length, byte) => length * 0x100 + byte, 0);
}

function readElement(reader: ByteReader, depth = 0): Element {
  if (depth > DEPTH_MAX) throw new RangeError("nested too deeply");
  const tag = reader.u8();
  const length = readLength(reader);
  if (length !== null) return { tag, content: reader.take(length) };
  const start = reader.position;
  let end = start;
  while (readElement(reader, depth + 1).tag !== TAG.end) end = reader.position;
  return { tag, content: reader.bytes.subarray(start, end) };
}

/** A reader for the content of the next element, which must have this tag. */
function enter(reader: ByteReader, tag: number): ByteReader {
  const element = readElement(reader);
  if (element.tag !== tag) throw new TypeError("unexpected element");
  return new ByteReader(element.content);
}

/** Joins an octet string, which streaming signers write in pieces. */
function readOctets(reader: ByteReader): Bytes {
  const joined = new Uint8Array(reader.left);
  let length = 0;
  const append = (pieces: ByteReader, depth: number) => {
    while (pieces.left > 0) {
      const { tag, content } = readElement(pieces, depth);
      if (tag === (TAG.octetString | CONSTRUCTED)) {
        append(new ByteReader(content), depth + 1);
        continue;
      }
      if (tag !== TAG.octetString) throw new TypeError("unexpected element");
      joined.set(content, length);
      length += content.length;
    }
  };
  append(reader, 0);
  return joined.subarray(0, length);
}

/** The signed MIME entity, or the reason why there is none. Throws if the data is damaged. */
export function signedContent(bytes: Bytes): Bytes | "encrypted" | "partial" {
  const contentInfo = enter(new ByteReader(bytes), TAG.sequence);
  const typeBytes = enter(contentInfo, TAG.objectId).bytes.subarray(0, 16);
  const type = Array.from(typeBytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  if (type === ENVELOPED_DATA || type === AUTH_ENVELOPED_DATA) return "encrypted";
  if (type !== SIGNED_DATA) return "partial";
  const signedData = enter(enter(contentInfo, TAG.explicit0), TAG.sequence);
  // The version and the digest algorithms come first.
  readElement(signedData);
  readElement(signedData);
  const encapsulated = enter(signedData, TAG.sequence);
  enter(encapsulated, TAG.objectId);
  // A detached signature or a list of certificates has no content.
  return encapsulated.left === 0 ? "partial" : readOctets(enter(encapsulated, TAG.explicit0));
}
