//! mbox files (RFC 4155), and directories of them.

mod ambiguity;
mod boundary;
mod folders;
mod reader;
mod separator;
mod splitter;
mod takeout;
mod writer;

pub use ambiguity::{AmbiguousFrom, Survey};
pub(crate) use boundary::{LOOKAHEAD_BYTES, starts_like_mail};
pub(crate) use folders::find_folders;
pub use folders::folder_path;
pub(crate) use reader::open_file;
pub use reader::read;
pub use separator::starts_with_field;
pub use splitter::{RawMessage, SplitError, Splitter};
pub(crate) use writer::Writer;
pub use writer::write_plain;

use mailrook_types::SystemFlags;

/// Last of the header fields that an export prepends. The message follows unchanged, even if it has
/// fields such as `Status`. The value is the message's details as JSON.
const EXPORT_FIELD: &[u8] = b"X-Mailrook-Export:";

/// Letters in the `X-Status` header field, with their flags.
const X_STATUS_LETTERS: [(char, SystemFlags); 4] = [
    ('A', SystemFlags::ANSWERED),
    ('F', SystemFlags::FLAGGED),
    ('T', SystemFlags::DRAFT),
    ('D', SystemFlags::DELETED),
];

/// True if a line is `From ` after any number of `>`, which mboxrd quotes with one more.
fn needs_quoting(line: &[u8]) -> bool {
    let quotes = line.iter().take_while(|byte| **byte == b'>').count();
    line[quotes..].starts_with(b"From ")
}
