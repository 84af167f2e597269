//! Table `[search]`.

use serde::Serialize;

use super::{declaration::settings, value::boolean};

settings! {
    /// Search in JMAP and the webmail.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SearchConfig for Plain("search") {
        /// Keeps an index of words on disk. Without it, searches read the messages.
        index: bool = true, boolean;
        /// Adds the text of attached documents and archives to the index.
        attachments: bool = true, boolean;
    }
}
