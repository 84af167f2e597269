//! Media types of downloads.

/// Media type for a download: the requested one, unless a browser could execute it in this site's
/// origin.
pub(super) fn safe_media_type(wanted: &str) -> &str {
    const UNKNOWN: &str = "application/octet-stream";
    let is_token = |text: &str| {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
        (1..=127).contains(&text.len()) && text.bytes().all(fits)
    };
    let essence = wanted.split(';').next().unwrap_or_default().trim();
    let Some((kind, subtype)) = essence.split_once('/') else {
        return UNKNOWN;
    };
    if !is_token(kind) || !is_token(subtype) {
        return UNKNOWN;
    }
    let (kind, subtype) = (kind.to_ascii_lowercase(), subtype.to_ascii_lowercase());
    let is_active = ["xml", "html", "xsl", "script", "wasm", "flash", "manifest", "svg"]
        .iter()
        .any(|part| subtype.contains(part));
    let is_known = match kind.as_str() {
        "image" | "audio" | "video" | "font" | "application" => true,
        "text" => ["plain", "csv", "calendar", "vcard", "markdown", "x-patch", "x-diff"]
            .contains(&subtype.as_str()),
        "message" => subtype == "rfc822",
        _ => false,
    };
    match is_known && !is_active {
        true => essence,
        false => UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_types_are_not_served() {
        for harmless in [
            "image/png",
            "application/pdf",
            "text/plain",
            "message/rfc822",
            "application/vnd.ms-excel",
        ] {
            assert_eq!(safe_media_type(harmless), harmless);
        }
        assert_eq!(safe_media_type("text/plain; charset=utf-8"), "text/plain");
        for active in [
            "",
            "text",
            "text/html",
            "TEXT/HTML",
            "text/html ; charset=utf-8",
            "application/xhtml+xml",
            "image/svg+xml",
            "text/xml",
            "application/javascript",
            "text/ecmascript",
            "text/css",
            "text/event-stream",
            "multipart/x-mixed-replace",
            "text/plain\r\nSet-Cookie: a=b",
            "text /html",
        ] {
            assert_eq!(safe_media_type(active), "application/octet-stream", "{active}");
        }
    }
}
