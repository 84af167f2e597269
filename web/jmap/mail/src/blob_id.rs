//! Ids of blobs: messages, their parts, and uploads.
//!
//! `e12` is a raw message, and `e12-2_1` is its part 2.1 with the transfer encoding removed. If
//! that part is itself a message, `e12-2_1-3` is its part 3. `U…` is an upload, which may also have
//! parts. Ids are resolved within one account, so guessing them gives no access to other accounts.

use std::fmt;

use mailrook_jmap::Id;
use mailrook_types::MessageId;

/// Origin of a blob's bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobSource {
    /// Message of the account.
    Message(MessageId),
    /// An uploaded file, identified by the full id returned for the upload.
    Upload(Id),
}

/// Id of a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobId {
    /// Message or upload.
    pub source: BlobSource,
    /// Part numbers, one list for each level of nested message. Empty for the entire source.
    pub parts: Vec<Vec<u32>>,
}

impl BlobId {
    /// Id of a whole message.
    pub fn message(message: MessageId) -> BlobId {
        BlobId { source: BlobSource::Message(message), parts: Vec::new() }
    }

    /// Parses a blob id; `None` if it is malformed.
    pub fn parse(id: &Id) -> Option<BlobId> {
        let mut pieces = id.as_str().split('-');
        let source = pieces.next()?;
        let source = match (MessageId::parse(source), source.strip_prefix('U')) {
            (Some(message), _) => BlobSource::Message(message),
            (None, Some(_)) => BlobSource::Upload(Id::parse(source).ok()?),
            (None, None) => return None,
        };
        let parts = pieces.map(parse_part_numbers).collect::<Option<_>>()?;
        Some(BlobId { source, parts })
    }

    /// Blob id of a part of this message; `None` if deep nesting would make the id too long.
    pub(crate) fn part(&self, part_id: &str) -> Option<Id> {
        Id::parse(&format!("{self}-{}", part_id.replace('.', "_"))).ok()
    }
}

fn parse_part_numbers(text: &str) -> Option<Vec<u32>> {
    let number = |text: &str| {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0');
        text.parse().ok().filter(|_| is_plain)
    };
    text.split('_').map(number).collect()
}

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            BlobSource::Message(message) => write!(f, "{message}")?,
            BlobSource::Upload(id) => write!(f, "{id}")?,
        }
        for part in &self.parts {
            let mut separator = '-';
            for number in part {
                write!(f, "{separator}{number}")?;
                separator = '_';
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_they_are_written() {
        let parse = |text: &str| BlobId::parse(&Id::parse(text).unwrap());
        for text in ["e12", "e12-1", "e12-2_1-3", "Uab_c-1_12"] {
            assert_eq!(parse(text).unwrap().to_string(), text);
        }
        let part = BlobId::message(MessageId(7)).part("2.1").unwrap();
        assert_eq!(part.as_str(), "e7-2_1");
        for wrong in [
            "12",
            "m12",
            "e12-",
            "e12-0",
            "e12-01",
            "e12-1__2",
            "e12-x",
            "e12_1",
            "e12-99999999999",
        ] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
