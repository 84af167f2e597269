//! Rule for attachments that can run code.

use mailrook_mime::{decode_header, is_invisible};
use mailrook_types::{BodyPart, PartContent};

use super::Matches;
use crate::SpamScore;

/// Score for a program or web page that poses as a document: `invoice.pdf.exe`.
const DISGUISED: SpamScore = SpamScore(45);

/// Score for a program or disk image.
const PROGRAM: SpamScore = SpamScore(35);

/// Score for a web page. Reports and encrypted messages come in this form too.
const PAGE: SpamScore = SpamScore(25);

/// Omits `com`, which is more often the end of a domain name.
const PROGRAMS: &[&str] = &[
    "apk", "bat", "chm", "cmd", "cpl", "exe", "hta", "img", "iso", "jar", "jse", "lnk", "msc",
    "msi", "pif", "ps1", "reg", "scr", "vbe", "vbs", "vhd", "vhdx", "wsf", "xll",
];

/// Web pages, their scripts, and documents with macros.
const PAGES: &[&str] =
    &["docm", "htm", "html", "js", "mht", "mhtml", "shtm", "shtml", "svg", "xhtml", "xlsm"];

const DOCUMENTS: &[&str] = &[
    "doc", "docx", "gif", "jpeg", "jpg", "mp3", "mp4", "pdf", "png", "ppt", "pptx", "rtf", "txt",
    "wav", "xls", "xlsx", "zip",
];

/// Scores the file names of a part and its descendants.
pub(super) fn score(part: &BodyPart, matches: &mut Matches) {
    let fields = &part.fields;
    let disposition = fields.disposition.as_ref();
    let is_attached = disposition.is_some_and(|(kind, _)| kind.eq_ignore_ascii_case("attachment"));
    let is_logo = fields.id.is_some() && fields.media_type.eq_ignore_ascii_case("image");
    let of_disposition = disposition.into_iter().flat_map(|(_, parameters)| parameters);
    for (name, value) in fields.parameters.iter().chain(of_disposition) {
        let name = name.trim_end_matches('*');
        if (name.eq_ignore_ascii_case("name") || name.eq_ignore_ascii_case("filename"))
            && let Some(points) = file_score(&decode_header(value))
            && (points > PAGE || is_attached || !is_logo)
        {
            matches.add("RISKY_ATTACHMENT", points);
        }
    }
    match &part.content {
        PartContent::Multipart(multipart) => {
            for part in &multipart.parts {
                score(part, matches);
            }
        }
        PartContent::Message { body, .. } => score(body, matches),
        PartContent::Text(_) | PartContent::Basic => {}
    }
}

fn file_score(name: &str) -> Option<SpamScore> {
    let name = name.replace(is_invisible, "").to_lowercase();
    // Windows ignores trailing dots and spaces.
    let (stem, extension) = name.trim_end_matches(['.', ' ']).rsplit_once('.')?;
    let points = if PROGRAMS.contains(&extension) {
        PROGRAM
    } else if PAGES.contains(&extension) && !stem.starts_with("att0") {
        // Exchange turns the text after an attachment into `ATT00001.htm`.
        PAGE
    } else {
        return None;
    };
    let inner = stem.trim_end_matches(['.', ' ', '_']).rsplit_once('.');
    let is_disguised = inner.is_some_and(|(_, inner)| DOCUMENTS.contains(&inner));
    Some(if is_disguised { DISGUISED } else { points })
}
