//! Fields to which a search can be restricted.

use serde::{Deserialize, Serialize};

/// Origin of a text in a message. Terms store it in three bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Field {
    /// Names and addresses in `From`.
    From,
    /// Names and addresses in `To`.
    To,
    /// Names and addresses in `Cc`.
    Cc,
    /// Names and addresses in `Bcc`.
    Bcc,
    /// Decoded `Subject`.
    Subject,
    /// Visible text of the body.
    Body,
    /// File name of a part.
    FileName,
    /// Text of an attached file or message.
    Attachment,
}

/// Set of [`Field`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fields(u8);

impl Fields {
    /// Every field.
    pub const ALL: Fields = Fields(u8::MAX);
    /// The body and the attachments.
    pub const BODY: Fields = Fields((1 << Field::Body as u8) | (1 << Field::Attachment as u8));
    /// Sender and recipients.
    pub(crate) const ADDRESSES: Fields = Fields((1 << Field::Subject as u8) - 1);

    /// True if the set has `field`.
    pub fn contains(self, field: Field) -> bool {
        self.contains_number(field as u8)
    }

    /// True if the sets have a field in common.
    pub fn intersects(self, other: Fields) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn contains_number(self, field: u8) -> bool {
        self.0 & (1 << field) != 0
    }

    pub(crate) fn is_subset(self, other: Fields) -> bool {
        self.0 & !other.0 == 0
    }
}

impl From<Field> for Fields {
    fn from(field: Field) -> Fields {
        Fields(1 << field as u8)
    }
}
