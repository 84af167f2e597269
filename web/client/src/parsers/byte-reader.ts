export type Bytes = Uint8Array<ArrayBuffer>;

/** Cursor over bytes. Reading past the end throws. */
export class ByteReader {
  position = 0;

  constructor(readonly bytes: Bytes) {}

  get left(): number {
    return this.bytes.length - this.position;
  }

  take(length: number): Bytes {
    if (length > this.left) throw new RangeError("unexpected end of data");
    this.position += length;
    return this.bytes.subarray(this.position - length, this.position);
  }

  u8(): number {
    const byte = this.bytes[this.position++];
    if (byte === undefined) throw new RangeError("unexpected end of data");
    return byte;
  }

  /** Little-endian, as is {@link u32}. */
  u16(): number {
    return this.u8() + this.u8() * 0x100;
  }

  u32(): number {
    return this.u16() + this.u16() * 0x10000;
  }
}

/** One character for each byte. `TextDecoder` has no such encoding. */
export function binaryString(bytes: Uint8Array): string {
  const CHUNK = 0x2000;
  let text = "";
  for (let at = 0; at < bytes.length; at += CHUNK) {
    text += Reflect.apply(String.fromCharCode, null, bytes.subarray(at, at + CHUNK));
  }
  return text;
}
