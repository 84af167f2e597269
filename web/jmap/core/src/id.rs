//! Ids of objects (RFC 8620 §1.2), and references to objects that the same request creates (§5.3).

use std::{borrow::Borrow, collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum length of a creation id. The client aerc uses a new mailbox's name as its creation id.
const CREATION_ID_BYTES_MAX: usize = 1_024;

/// Object id: 1 to 255 letters, digits, `-` and `_`. Also holds creation ids, which may be any
/// string because they are only echoed to the client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Id(Box<str>);

/// The string is not a valid id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("an id must have 1 to 255 characters from A-Z, a-z, 0-9, \"-\" and \"_\"")]
pub struct InvalidId;

impl Id {
    /// Validates an id.
    ///
    /// # Errors
    /// [`InvalidId`] if it is empty, too long, or has other characters.
    pub fn parse(text: &str) -> Result<Id, InvalidId> {
        let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        match (1..=255).contains(&text.len()) && text.bytes().all(is_safe) {
            true => Ok(Id(text.into())),
            false => Err(InvalidId),
        }
    }

    /// Validates a creation id.
    ///
    /// # Errors
    /// [`InvalidId`] if it is empty or too long.
    pub fn parse_creation(text: &str) -> Result<Id, InvalidId> {
        match (1..=CREATION_ID_BYTES_MAX).contains(&text.len()) {
            true => Ok(Id(text.into())),
            false => Err(InvalidId),
        }
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Validates the keys of a map as creation ids.
pub(crate) fn by_creation_id<T>(map: BTreeMap<String, T>) -> Result<BTreeMap<Id, T>, String> {
    let entries = map.into_iter();
    let entries = entries.map(|(key, value)| Ok((Id::parse_creation(&key)?, value)));
    entries
        .collect::<Result<_, InvalidId>>()
        .map_err(|_| format!("a creation id must be 1 to {CREATION_ID_BYTES_MAX} bytes long"))
}

impl FromStr for Id {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Id, InvalidId> {
        Id::parse(text)
    }
}

impl TryFrom<String> for Id {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Id, InvalidId> {
        Id::parse(&text)
    }
}

impl From<Id> for String {
    fn from(id: Id) -> String {
        id.0.into()
    }
}

impl Borrow<str> for Id {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Id of an object, or `#` and the creation id of one that the same request creates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum IdReference {
    /// Reference to an existing object by its id.
    Id(Id),
    /// Reference by creation id to an object created in the same request.
    Created(Id),
}

impl IdReference {
    /// Parses an id or a creation reference.
    ///
    /// # Errors
    /// [`InvalidId`] if the text is neither.
    pub fn parse(text: &str) -> Result<IdReference, InvalidId> {
        match text.strip_prefix('#') {
            Some(creation) => Id::parse_creation(creation).map(IdReference::Created),
            None => Id::parse(text).map(IdReference::Id),
        }
    }

    /// Converts the reference to an id. A creation reference keeps its `#`, so it matches no
    /// object.
    pub(crate) fn into_id(self) -> Id {
        match self {
            IdReference::Id(id) => id,
            created @ IdReference::Created(_) => Id(created.to_string().into()),
        }
    }
}

impl TryFrom<String> for IdReference {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<IdReference, InvalidId> {
        IdReference::parse(&text)
    }
}

impl From<IdReference> for String {
    fn from(reference: IdReference) -> String {
        reference.to_string()
    }
}

impl fmt::Display for IdReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdReference::Id(id) => write!(f, "{id}"),
            IdReference::Created(id) => write!(f, "#{id}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_safe_in_urls_and_file_names() {
        assert_eq!(Id::parse("M12-2_1").unwrap().as_str(), "M12-2_1");
        let long = "x".repeat(256);
        for wrong in ["", "a b", "ä", "a/b", "#a", "a.b", &long] {
            assert_eq!(Id::parse(wrong), Err(InvalidId), "{wrong}");
        }
        assert!(Id::parse(&long[1..]).is_ok());
    }

    #[test]
    fn references_name_a_creation() {
        let creation = IdReference::Created(Id::parse("new1").unwrap());
        assert_eq!(IdReference::parse("#new1"), Ok(creation.clone()));
        assert_eq!(creation.to_string(), "#new1");
        assert_eq!(IdReference::parse("#"), Err(InvalidId));
    }
}
