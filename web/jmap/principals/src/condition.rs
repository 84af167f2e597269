//! Filter conditions of `Principal/query` (RFC 9670 §2.4.1).

use std::collections::HashMap;

use mailrook_directory::display_name::fold;
use mailrook_jmap::{CallContext, Filter, Id};
use mailrook_types::{AccountId, Address};
use serde::Deserialize;

use crate::principal::Principal;

/// Condition of a filter. All its properties must match.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Condition {
    account_ids: Option<Vec<String>>,
    email: Option<SearchText>,
    name: Option<SearchText>,
    text: Option<SearchText>,
    #[serde(rename = "type")]
    kind: Option<String>,
    time_zone: Option<String>,
}

/// Text that a user has typed.
#[derive(Deserialize)]
#[serde(from = "String")]
struct SearchText {
    /// Search words with case and accents folded, all of which must occur.
    words: Vec<String>,
    /// The text as an address, if it is a complete one.
    address: Option<Address>,
}

impl From<String> for SearchText {
    fn from(text: String) -> SearchText {
        let folded = fold(&text);
        let words = folded.split(|character: char| character.is_whitespace() || character == ',');
        let words = words.filter(|word| !word.is_empty());
        SearchText {
            // One word too many is enough to refuse the filter.
            words: words.take(TERMS_MAX + 1).map(str::to_owned).collect(),
            address: Address::parse(text.trim()).ok(),
        }
    }
}

/// Maximum number of operators, conditions and words in a filter. Each is evaluated for every
/// principal in the domain.
pub(crate) const TERMS_MAX: usize = 32;

/// User and directory data that conditions depend on.
pub(crate) struct Resolved {
    /// Accounts that the user can access and that the filter names, by their JMAP ids.
    accounts: Vec<(Id, AccountId)>,
    /// Accounts of the complete addresses in the filter, which may be in alias domains.
    pub(crate) addresses: HashMap<Address, AccountId>,
}

impl Resolved {
    /// Resolves the account ids of the conditions. Addresses are resolved later.
    pub(crate) fn new(conditions: &[&Condition], context: &CallContext) -> Resolved {
        let named = || conditions.iter().flat_map(|one| &one.account_ids).flatten();
        let own = context.accounts.iter().map(|one| (&one.id, one.account));
        let shared = context.shared_accounts.iter();
        let accessible = own.chain(shared.map(|one| (&one.id, one.account)));
        let wanted = accessible.filter(|(id, _)| named().any(|one| one == id.as_str()));
        Resolved {
            accounts: wanted.map(|(id, account)| (id.clone(), account)).collect(),
            addresses: HashMap::new(),
        }
    }
}

/// Collects the conditions of a filter, and returns its number of terms.
pub(crate) fn flatten<'a>(filter: &'a Filter<Condition>, into: &mut Vec<&'a Condition>) -> usize {
    match filter {
        Filter::Condition(condition) => {
            into.push(condition);
            1 + condition.words().count()
        }
        Filter::Operator(_, parts) => {
            1 + parts.iter().map(|part| flatten(part, into)).sum::<usize>()
        }
    }
}

impl Condition {
    /// Words of all search texts in the condition, with case and accents folded.
    pub(crate) fn words(&self) -> impl Iterator<Item = &str> {
        let texts = [&self.text, &self.name, &self.email].into_iter().flatten();
        texts.flat_map(|text| &text.words).map(String::as_str)
    }

    /// Complete addresses that the condition asks for.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        let texts = [&self.text, &self.email].into_iter().flatten();
        texts.filter_map(|text| text.address.as_ref())
    }

    /// Number of account ids that the condition specifies.
    pub(crate) fn account_count(&self) -> usize {
        self.account_ids.as_ref().map_or(0, Vec::len)
    }

    pub(crate) fn holds(&self, principal: &Principal, resolved: &Resolved) -> bool {
        let (name, email) = (principal.folded_name(), &*principal.folded_email);
        let is_in = |text: &SearchText, fields: &[&str]| {
            let occurs = |word: &String| fields.iter().any(|field| field.contains(word.as_str()));
            text.words.iter().all(occurs)
        };
        let is_named = |text: &SearchText| {
            let found = text.address.as_ref().and_then(|of| resolved.addresses.get(of));
            found.is_some() && found == principal.account.as_ref()
        };
        let owns_any = |ids: &Vec<String>| {
            let mut accounts = resolved.accounts.iter();
            let owned = accounts.find(|(_, account)| principal.account == Some(*account));
            owned.is_some_and(|(owned, _)| ids.iter().any(|id| id == owned.as_str()))
        };
        // No principal has a time zone.
        self.time_zone.is_none()
            && (self.kind.as_ref()).is_none_or(|kind| kind == principal.kind())
            && (self.name.as_ref()).is_none_or(|text| is_in(text, &[name]))
            && (self.email.as_ref()).is_none_or(|text| is_in(text, &[email]) || is_named(text))
            && (self.text.as_ref()).is_none_or(|text| is_in(text, &[name, email]) || is_named(text))
            && self.account_ids.as_ref().is_none_or(owns_any)
    }
}
