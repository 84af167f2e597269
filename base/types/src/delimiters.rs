//! Characters that separate a user from a detail in a subaddress (RFC 5233 §1).

use crate::{Address, LocalPart};

/// Characters that may be delimiters. None of them routes mail, or needs quoting.
const ALLOWED: &str = "+-_=.~#^";

/// Maximum number of places at which one address is split. Each costs a lookup.
const SPLITS_MAX: usize = 8;

/// Set of recipient delimiters, like Postfix's `recipient_delimiter`; `+` by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecipientDelimiters {
    /// One bit for each character of [`ALLOWED`].
    bits: u8,
}

impl RecipientDelimiters {
    /// Name of the directory's setting that holds the characters.
    pub const SETTING: &str = "recipient-delimiters";

    /// Every character that may be a delimiter.
    pub const ALL: RecipientDelimiters = RecipientDelimiters { bits: u8::MAX };

    /// Parses characters such as `+-`. Empty text turns subaddresses off.
    ///
    /// # Errors
    /// Returns a message that lists the allowed characters.
    pub fn parse(text: &str) -> Result<RecipientDelimiters, String> {
        let mut bits = 0_u8;
        for c in text.chars() {
            let invalid = || format!("{c:?} cannot be a recipient delimiter: use any of {ALLOWED}");
            bits |= 1_u8 << ALLOWED.find(c).ok_or_else(invalid)?;
        }
        Ok(RecipientDelimiters { bits })
    }

    /// Decodes the value of [`Self::SETTING`].
    pub fn from_stored(stored: Option<&[u8]>) -> RecipientDelimiters {
        let text = stored.and_then(|bytes| str::from_utf8(bytes).ok());
        text.and_then(|text| Self::parse(text).ok()).unwrap_or_default()
    }

    /// The delimiters, with `+` first.
    pub fn chars(self) -> impl Iterator<Item = char> {
        ALLOWED.chars().filter(move |c| self.contains(*c))
    }

    /// True if `c` is a delimiter.
    pub fn contains(self, c: char) -> bool {
        ALLOWED.find(c).is_some_and(|at| (self.bits >> at) & 1 == 1)
    }

    /// Delimiter for building a subaddress.
    pub fn preferred(self) -> Option<char> {
        self.chars().next()
    }

    /// Delimiters that apply in a domain. The users of a back end are unknown here, and `ann-marie`
    /// may be one of them, so only `+` is safe in its domains.
    #[must_use]
    pub fn in_domain(self, has_backend: bool) -> RecipientDelimiters {
        match has_backend {
            true => RecipientDelimiters { bits: self.bits & Self::default().bits },
            false => self,
        }
    }

    /// Lists the readings of an address as user and detail, the longest user first: a user's name
    /// may contain any delimiter but `+`. Neither half is empty.
    pub fn splits(self, address: &Address) -> Vec<(Address, &str)> {
        let (local, mut found) = (&address.local, Vec::new());
        let places = local.as_str().char_indices();
        for (at, c) in places.filter(|(_, c)| self.contains(*c)).take(SPLITS_MAX) {
            if (c != '-' || !is_administrative(local))
                && let Some((local, detail)) = local.split_around(at)
            {
                let domain = address.domain.clone();
                found.push((Address { local, domain }, detail));
            }
            if c == '+' {
                break;
            }
        }
        found.reverse();
        found
    }

    /// Like [`Self::splits`], without the details.
    pub fn users(self, address: &Address) -> Vec<Address> {
        self.splits(address).into_iter().map(|(user, _)| user).collect()
    }
}

impl Default for RecipientDelimiters {
    fn default() -> Self {
        RecipientDelimiters { bits: 1 }
    }
}

/// True for the names that Postfix does not split at `-`: mail for `list-request` (RFC 2142 §6) must
/// not reach the list.
fn is_administrative(local: &LocalPart) -> bool {
    let name = local.as_str().to_ascii_lowercase();
    name.starts_with("owner-") || name.ends_with("-request") || name == "mailer-daemon"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_split_at_each_delimiter_up_to_the_first_plus() {
        for (stored, local, expected) in [
            ("+", "a-b+c+d", "a-b/c+d"),
            ("+", "+a+b", ""),
            ("-", "a+b", ""),
            ("-", "ä-b-", "ä/b-"),
            ("-", "List-Request", ""),
            ("+-", "a-b+c-d", "a-b/c-d a/b+c-d"),
            ("", "a+b", ""),
        ] {
            let address = Address::parse(&format!("{local}@a.test")).unwrap();
            let splits = RecipientDelimiters::from_stored(Some(stored.as_bytes())).splits(&address);
            let texts = splits.iter().map(|(user, detail)| format!("{}/{detail}", user.local));
            assert_eq!(Vec::from_iter(texts).join(" "), expected, "{local}");
        }
    }
}
