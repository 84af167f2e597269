/** Splits a TNEF stream (MS-OXTNEF) into the MAPI properties of its message and of each attachment. */
import { ByteReader, type Bytes } from "./byte-reader.ts";
import { decoderOf, WESTERN } from "./code-pages.ts";
import { FILES_MAX } from "./messages.ts";

const SIGNATURE = 0x223e9f78;

/** Ids of the properties that the webmail reads (MS-OXPROPS). */
export const PROPERTY = {
  messageClass: 0x001a,
  subject: 0x0037,
  submitTime: 0x0039,
  senderName: 0x0c1a,
  senderAddress: 0x0c1f,
  body: 0x1000,
  compressedRtf: 0x1009,
  html: 0x1013,
  displayName: 0x3001,
  data: 0x3701,
  shortFileName: 0x3704,
  longFileName: 0x3707,
  mediaType: 0x370e,
  contentId: 0x3712,
  htmlCodePage: 0x3fde,
  senderSmtpAddress: 0x5d01,
};

export const TYPE = { object: 0x000d, string8: 0x001e, unicode: 0x001f, binary: 0x0102 };
const MULTIPLE = 0x1000;

/** Sizes of the other types, with their padding. */
const FIXED_SIZES: Record<number, number> = { 2: 4, 3: 4, 4: 4, 5: 8, 6: 8, 7: 8, 10: 4, 11: 4, 20: 8, 64: 8, 72: 16 };

const FIRST_NAMED_ID = 0x8000;

/** Attributes are known by the low half of their id; the high half is a type. */
const ATTRIBUTE = {
  subject: 0x8004,
  messageClass: 0x8008,
  body: 0x800c,
  data: 0x800f,
  title: 0x8010,
  attachmentStart: 0x9002,
  messageProperties: 0x9003,
  attachmentProperties: 0x9005,
  codePage: 0x9007,
};

/** Older attributes, as the id and type of the property that replaces each. */
const LEGACY: Record<number, [number, number]> = {
  [ATTRIBUTE.subject]: [PROPERTY.subject, TYPE.string8],
  [ATTRIBUTE.messageClass]: [PROPERTY.messageClass, TYPE.string8],
  [ATTRIBUTE.body]: [PROPERTY.body, TYPE.string8],
  [ATTRIBUTE.data]: [PROPERTY.data, TYPE.binary],
  [ATTRIBUTE.title]: [PROPERTY.shortFileName, TYPE.string8],
};

const MESSAGE_LEVEL = 1;

/** Level, id and length. */
const ATTRIBUTE_HEADER_BYTES = 9;

export type Properties = Map<number, { type: number; bytes: Bytes }>;

const READ_IDS = new Set(Object.values(PROPERTY));

function takePadded(reader: ByteReader): Bytes {
  const bytes = reader.take(reader.u32());
  reader.take(Math.min(-bytes.length & 3, reader.left));
  return bytes;
}

function readProperties(reader: ByteReader, properties: Properties): void {
  for (let count = reader.u32(); count > 0; count--) {
    const [flaggedType, id] = [reader.u16(), reader.u16()];
    if (id >= FIRST_NAMED_ID) {
      // A GUID, and then a number or a name.
      reader.take(16);
      if (reader.u32() === 0) reader.u32();
      else takePadded(reader);
    }
    const type = flaggedType & ~MULTIPLE;
    const size = FIXED_SIZES[type];
    if (!size && !Object.values(TYPE).includes(type)) throw new TypeError("unknown property type");
    for (let values = size && type === flaggedType ? 1 : reader.u32(); values > 0; values--) {
      const bytes = size ? reader.take(size) : takePadded(reader);
      if (READ_IDS.has(id)) properties.set(id, { type, bytes });
    }
  }
}

export function isTnef(bytes: Bytes): boolean {
  return bytes.length >= 6 && new ByteReader(bytes).u32() === SIGNATURE;
}

/** Holds all that could be read, even of a damaged stream. */
export class TnefStream {
  readonly message: Properties = new Map();
  /** Has one more than {@link FILES_MAX} if there are too many. */
  readonly attachments: Properties[] = [];
  codePage = WESTERN;
  isDamaged = false;

  constructor(bytes: Bytes) {
    const reader = new ByteReader(bytes);
    this.attempt(() => {
      if (!isTnef(reader.take(6))) throw new TypeError("not TNEF");
      while (reader.left >= ATTRIBUTE_HEADER_BYTES && this.attachments.length <= FILES_MAX) this.readAttribute(reader);
      // Gateways append line ends.
      const rest = reader.left < ATTRIBUTE_HEADER_BYTES ? reader.take(reader.left) : [];
      if (rest.some((byte) => byte !== 0 && byte !== 10 && byte !== 13)) this.isDamaged = true;
    });
  }

  /** Runs `read`, and marks the stream as damaged if that throws. */
  attempt<T>(read: () => T): T | undefined {
    try {
      return read();
    } catch {
      this.isDamaged = true;
      return undefined;
    }
  }

  /** Empty if the property is absent. */
  text(properties: Properties, id: number, codePage = this.codePage): string {
    const value = properties.get(id);
    const decoder = value?.type === TYPE.unicode ? new TextDecoder("utf-16le") : decoderOf(codePage);
    return decoder.decode(value?.bytes ?? new Uint8Array()).replaceAll("\0", "");
  }

  private readAttribute(reader: ByteReader): void {
    const [level, id] = [reader.u8(), reader.u32() & 0xffff];
    const bytes = reader.take(reader.u32());
    const checksum = bytes.reduce((sum, byte) => (sum + byte) & 0xffff, 0);
    // Old writers get the checksum of the message class wrong.
    if (reader.u16() !== checksum && id !== ATTRIBUTE.messageClass) this.isDamaged = true;
    if (id === ATTRIBUTE.attachmentStart) this.attachments.push(new Map());
    const properties = level === MESSAGE_LEVEL ? this.message : this.attachments.at(-1);
    const legacy = LEGACY[id];
    if (!properties) this.isDamaged = true;
    else if (id === ATTRIBUTE.codePage) this.codePage = new ByteReader(bytes).u32();
    else if (id === ATTRIBUTE.messageProperties || id === ATTRIBUTE.attachmentProperties) {
      this.attempt(() => readProperties(new ByteReader(bytes), properties));
    } else if (legacy && !properties.has(legacy[0])) properties.set(legacy[0], { type: legacy[1], bytes });
  }
}
