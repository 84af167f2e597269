//! GETMETADATA and SETMETADATA (RFC 5464).

use std::fmt;

/// Annotation name in the client's spelling. Names are case-insensitive (RFC 5464 §3.2).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct MetadataEntryName(Box<str>);

impl MetadataEntryName {
    /// Maximum length in bytes; the same as for mailbox names.
    pub const LEN_MAX: usize = 1_000;

    /// Checks the syntax of RFC 5464 §3.2: a name under `/private` or `/shared`, or one of those
    /// two roots, which stands for all names under it.
    pub fn parse(name: &str) -> Option<MetadataEntryName> {
        let in_name = |b: u8| b == b' ' || (b.is_ascii_graphic() && b != b'*' && b != b'%');
        let scope = name.strip_prefix('/')?.split('/').next()?;
        let is_known =
            scope.eq_ignore_ascii_case("private") || scope.eq_ignore_ascii_case("shared");
        let is_whole = name.split('/').skip(1).all(|part| !part.is_empty());
        let fits = name.len() <= MetadataEntryName::LEN_MAX && name.bytes().all(in_name);
        (is_known && is_whole && fits).then(|| MetadataEntryName(name.into()))
    }

    /// The name in the client's spelling.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name in lower case, as used to compare and store entries.
    pub fn to_lowercase(&self) -> String {
        self.0.to_ascii_lowercase()
    }

    /// True if the value is hidden from other users (RFC 5464 §3.2).
    pub fn is_private(&self) -> bool {
        self.to_lowercase().starts_with("/private")
    }

    /// True if the name is exactly `/private` or `/shared`, which cannot have a value.
    pub fn is_scope(&self) -> bool {
        self.0.bytes().filter(|b| *b == b'/').count() == 1
    }
}

impl fmt::Debug for MetadataEntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// `GETMETADATA` (RFC 5464 §4.2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetMetadataCommand {
    /// The mailbox name; empty for server annotations.
    pub mailbox: String,
    /// Names of the requested annotations, without duplicates.
    pub entries: Vec<MetadataEntryName>,
    /// Number of levels below the named entries to return.
    pub depth: MetadataDepth,
    /// `MAXSIZE`: longer values are omitted.
    pub max_size: Option<u64>,
}

/// `DEPTH` (RFC 5464 §4.2.2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetadataDepth {
    /// `0`: only the named entries.
    #[default]
    Zero,
    /// `1`: the named entries and their direct children.
    One,
    /// `infinity`: the named entries and all their descendants.
    Infinity,
}

/// `SETMETADATA` (RFC 5464 §4.3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetMetadataCommand {
    /// The mailbox name; empty for server annotations.
    pub mailbox: String,
    /// Annotations with their new values; `None` (`NIL`) removes the annotation.
    pub values: Vec<(MetadataEntryName, Option<Vec<u8>>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_below_private_or_shared() {
        for name in ["/private", "/Shared/Comment", "/private/vendor/kolab/folder-type"] {
            assert_eq!(MetadataEntryName::parse(name).unwrap().as_str(), name);
        }
        let long = format!("/private/{}", "x".repeat(MetadataEntryName::LEN_MAX));
        for name in [
            "",
            "/",
            "comment",
            "/comment",
            "/privates/x",
            "/private/",
            "/private//x",
            "/shared/*",
            "/shared/%",
            "/shared/\u{e4}",
            "/shared/\t",
            &long,
        ] {
            assert_eq!(MetadataEntryName::parse(name), None, "{name}");
        }
    }
}
