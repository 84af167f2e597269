//! Author of a message, told apart from a list or service that lends its address to many people.

use mailrook_mime::{decode_header, parse_address_list, parse_header_fields};
use mailrook_types::{AccountId, Address};

use crate::rule::content::{is_free_provider, is_via_name};

/// Author as the header claims it. All texts are in lower case.
#[derive(Default)]
pub(super) struct Author {
    /// `None` unless `From` has exactly one valid address.
    pub(super) address: Option<Address>,
    /// Display name, if several people write from the address.
    shared_by: Option<String>,
    /// True if `From` names a discussion list and no person, as in a digest.
    pub(super) is_list_itself: bool,
    /// True for a post to a discussion list (RFC 2369 §3.4), as opposed to a newsletter.
    pub(super) is_post: bool,
    list: Option<String>,
    is_reply: bool,
}

/// Hashed form of an [`Author`], for one account.
pub(super) struct AuthorKeys {
    pub(super) address: Option<u64>,
    /// Equals `address`, unless several people write from it.
    pub(super) person: Option<u64>,
    pub(super) list: Option<u64>,
    pub(super) is_reply: bool,
}

impl Author {
    pub(super) fn of(message: &[u8]) -> Author {
        let lowercase = |value: &[u8]| String::from_utf8_lossy(value).trim().to_lowercase();
        let mut author = Author::default();
        let (mut from, mut from_fields, mut to, mut post) = (&b""[..], 0, &b""[..], None);
        for field in parse_header_fields(message) {
            if field.has_name("From") {
                from = field.value;
                from_fields += 1;
            } else if field.has_name("To") {
                to = field.value;
            } else if field.has_name("List-Id") {
                author.list = Some(lowercase(field.value));
            } else if field.has_name("List-Post") {
                post = Some(lowercase(field.value)).filter(|post| post.contains('<'));
            } else if field.has_name("In-Reply-To") {
                author.is_reply = true;
            }
        }
        author.is_post = post.is_some();
        author.list = author.list.take().or_else(|| post.clone());
        let Some((address, name)) = sole_mailbox(from).filter(|_| from_fields == 1) else {
            return author;
        };
        let text = address.to_string();
        // Lists that rewrite `From` for DMARC, and sharing services, write "Alice via Name".
        let is_via = is_via_name(&name);
        let is_of_list =
            |post: String| post.contains(&format!(":{}", text.replace("-request@", "@")));
        author.is_list_itself = !is_via && post.is_some_and(is_of_list);
        let may_be_list = author.list.as_ref().is_some_and(|list| {
            list.contains(&text.replace('@', ".")) || lowercase(to).contains(&text)
        });
        author.shared_by = (is_via || author.is_list_itself || may_be_list).then_some(name);
        author.address = Some(address);
        author
    }

    /// Hashes the author's domain, unless anybody can get an address there.
    pub(super) fn domain_key(&self, account: AccountId) -> Option<u64> {
        let domain = self.address.as_ref()?.domain.as_str();
        (!is_free_provider(domain)).then(|| key(account, domain))
    }

    /// Address of the author, unless everybody who posts to a list has it.
    pub(super) fn own_address(&self) -> Option<&Address> {
        let is_shared = self.is_post && self.shared_by.is_some();
        self.address.as_ref().filter(|_| !is_shared)
    }

    pub(super) fn keys(&self, account: AccountId) -> AuthorKeys {
        let address = self.own_address().map(|own| address_key(account, own));
        let shared = self.address.as_ref().zip(self.shared_by.as_ref());
        let person = shared.map(|(address, name)| key(account, &format!("{address} {name}")));
        AuthorKeys {
            address,
            person: person.or(address),
            list: self.list.as_ref().map(|list| key(account, list)),
            is_reply: self.is_reply,
        }
    }
}

/// Hashes an address, ignoring case.
pub(super) fn address_key(account: AccountId, address: &Address) -> u64 {
    key(account, &address.to_lowercase().to_string())
}

/// Hashes a text. The account is the salt, so that users' rows cannot be compared.
fn key(account: AccountId, text: &str) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&account.0.to_be_bytes());
    hasher.update(text.as_bytes());
    truncate(hasher.finalize().as_bytes())
}

/// Returns the first 64 bits of a digest.
pub(super) fn truncate(digest: &[u8; 32]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *digest;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// Returns the address and the display name of a field that has one mailbox.
fn sole_mailbox(value: &[u8]) -> Option<(Address, String)> {
    let mailboxes = parse_address_list(value);
    let [only] = mailboxes.as_slice() else {
        return None;
    };
    let local = std::str::from_utf8(only.mailbox.as_deref()?).ok()?;
    let host = std::str::from_utf8(only.host.as_deref()?).ok()?;
    let address = Address::parse_lenient(&format!("{local}@{host}")).ok()?;
    let name = only.name.as_deref().map(decode_header).unwrap_or_default();
    Some((address.to_lowercase(), name.to_lowercase()))
}
