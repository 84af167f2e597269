//! A person or a group, with the text that searches compare.

use mailrook_jmap::Id;
use mailrook_mime::fold_char;
use mailrook_types::{AccountId, Address};
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

use crate::{account_principal_id, group_principal_id};

/// Maximum length of a display name; longer ones are truncated.
const NAME_BYTES_MAX: usize = 256;

/// Principal with an address (RFC 9670 §2).
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub(crate) id: Id,
    /// Account of an individual; `None` for a group.
    pub(crate) account: Option<AccountId>,
    pub(crate) email: Box<str>,
    display_name: Option<Box<str>>,
    pub(crate) folded_email: Box<str>,
    folded_display_name: Option<Box<str>>,
}

impl Principal {
    pub(crate) fn individual(account: AccountId, address: &Address) -> Principal {
        Principal {
            account: Some(account),
            ..Principal::new(account_principal_id(account, address), address)
        }
    }

    pub(crate) fn group(address: &Address) -> Principal {
        Principal::new(group_principal_id(address), address)
    }

    fn new(id: Id, address: &Address) -> Principal {
        let email = address.to_string();
        Principal {
            id,
            account: None,
            folded_email: fold(&email).into(),
            email: email.into(),
            display_name: None,
            folded_display_name: None,
        }
    }

    /// Sets the display name, on one line. A blank name counts as none.
    pub(crate) fn named(mut self, name: Option<&str>) -> Principal {
        let is_separator = |character: char| character.is_whitespace() || character.is_control();
        let words = name.unwrap_or_default().split(is_separator);
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        let mut name = words.join(" ");
        name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
        self.display_name = (!name.is_empty()).then(|| name.into());
        self.folded_display_name = self.display_name.as_deref().map(|name| fold(name).into());
        self
    }

    /// Display name, or else the address.
    pub(crate) fn name(&self) -> &str {
        self.display_name.as_deref().unwrap_or(&self.email)
    }

    pub(crate) fn folded_name(&self) -> &str {
        let name = self.folded_display_name.as_deref();
        name.unwrap_or(&self.folded_email)
    }

    /// Value of the property `type`.
    pub(crate) fn kind(&self) -> &'static str {
        match self.account {
            Some(_) => "individual",
            None => "group",
        }
    }
}

/// Removes case and accents, so that `muller` finds `Müller`.
pub(crate) fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let letters = text
        .nfkd()
        .filter(|character| !is_combining_mark(*character));
    letters.flat_map(fold_char).collect()
}
