//! ZIP archives (PKWARE's APPNOTE.TXT) that are not Office or OpenDocument files.

use mailrook_mime::decode_or_guess_charset;
use rawzip::{CompressionMethod, ZipSliceArchive};

use super::{MEMBERS_MAX, Member, MemberKind, read_members};
use crate::output::{ReadError, ReadResult, TextOutput};

/// Writes the names of all files, and the text of those that are stored or deflated without a
/// password.
pub(crate) fn read(archive: &ZipSliceArchive<&[u8]>, output: &mut TextOutput<'_>) -> ReadResult {
    if output.is_in_step() {
        return Err(ReadError::Unsupported);
    }
    let (mut names, mut members) = (Vec::new(), Vec::new());
    for header in archive.entries().map_while(Result::ok).take(MEMBERS_MAX) {
        let name = decode_name(header.file_path().as_ref());
        // Finder adds a file of metadata for each file.
        if header.is_dir() || name.starts_with("__MACOSX/") {
            continue;
        }
        names.push(name.clone());
        let is_deflated = header.compression_method() == CompressionMethod::DEFLATE;
        if (is_deflated || header.compression_method() == CompressionMethod::STORE)
            && !header.flags().is_encrypted()
            && let Ok(entry) = archive.get_entry(header.wayfinder())
        {
            let (kind, size) =
                (MemberKind::File { name, is_deflated }, header.uncompressed_size_hint());
            members.push(Member { kind, size, content: Box::new(entry.data()) });
        }
    }
    output.step(false, |output| names.iter().try_for_each(|name| output.line(name)));
    read_members(members, None, output);
    Ok(())
}

/// Decodes a name. Windows writes it in an unnamed DOS code page, of which 850 has the letters of
/// the standard's 437 (appendix D) and those of the rest of western Europe.
fn decode_name(name: &[u8]) -> String {
    let label = if str::from_utf8(name).is_ok() { "utf-8" } else { "cp850" };
    decode_or_guess_charset(label, name)
}
