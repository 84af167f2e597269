/** Names for the files in a ZIP archive, which must unpack into one folder on any system. */

/** Leaves room for a number and the extension within the 255 bytes that file systems allow. */
const STEM_BYTES_MAX = 200;

const WINDOWS_DEVICE = /^(con|prn|aux|nul|com\d|lpt\d) *(\.|$)/i;

/** Returns a function that makes each name harmless, and different from those before it in more than case. */
export function archiveNamer(): (name: string) => string {
  const taken = new Set<string>();
  return (name) => {
    const [stem, extension] = safeParts(name);
    let unique = stem + extension;
    for (let number = 2; taken.has(unique.toUpperCase()); number++) unique = `${stem} (${number})${extension}`;
    taken.add(unique.toUpperCase());
    return unique;
  };
}

function safeParts(name: string): [stem: string, extension: string] {
  const flat = name.normalize().replace(/[\\/:*?"<>|\p{Cc}\p{Bidi_Control}]/gu, "_");
  const extension = /\.\w{1,16}$/.exec(flat)?.[0] ?? "";
  const whole = flat.slice(0, flat.length - extension.length);
  const { read } = new TextEncoder().encodeInto(whole, new Uint8Array(STEM_BYTES_MAX));
  // A leading dot hides a file, and Windows drops trailing dots and spaces.
  const stem = whole.slice(0, read).replace(/^[. ]+|[. ]+$/g, "");
  return [!stem || WINDOWS_DEVICE.test(stem) ? `_${stem}` : stem, extension];
}
