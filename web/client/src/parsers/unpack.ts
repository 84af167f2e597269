/** Reads one container. Containers inside it are returned as files. */
import type { Bytes } from "./byte-reader.ts";
import { nothingUnpacked, type Unpacked, type UnpackRequest } from "./messages.ts";
import { readMime } from "./mime.ts";
import { signedContent } from "./smime.ts";
import { readTnef } from "./tnef.ts";

/** Never throws: unreadable input is `damaged`. */
export async function unpack(format: UnpackRequest["format"], bytes: Bytes): Promise<Unpacked> {
  try {
    if (format === "tnef") return readTnef(bytes);
    const content = format === "smime" ? signedContent(bytes) : bytes;
    return typeof content === "string" ? nothingUnpacked(content) : await readMime(content);
  } catch {
    return nothingUnpacked("damaged");
  }
}
