//! Detection of raster image formats by their magic bytes, for content whose declared type is not
//! trusted.

/// Media type of a raster image; `None` for anything else, including SVG, which can contain
/// scripts.
///
/// The signatures are those of <https://mimesniff.spec.whatwg.org/#matching-an-image-type-pattern>, and AVIF's brands.
pub fn raster_media_type(content: &[u8]) -> Option<&'static str> {
    let has = |at: usize, mark: &[u8]| content.get(at..at + mark.len()) == Some(mark);
    if has(0, b"\x89PNG\r\n\x1a\n") {
        Some("image/png")
    } else if has(0, b"\xff\xd8\xff") {
        Some("image/jpeg")
    } else if has(0, b"GIF87a") || has(0, b"GIF89a") {
        Some("image/gif")
    } else if has(0, b"RIFF") && has(8, b"WEBPVP") {
        Some("image/webp")
    } else if has(4, b"ftypavif") || has(4, b"ftypavis") {
        Some("image/avif")
    } else {
        None
    }
}
