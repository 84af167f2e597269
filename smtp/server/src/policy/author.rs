//! Checks the authors of a submitted message. RFC 6409 §6.1 allows a submission server to require
//! that `From` and `Sender` are the user's own addresses, since these are the only sender details
//! that readers see. The replies are shown to the user in the mail client.
//!
//! A user may resend another author's message unchanged if `Resent-From` names the user
//! (RFC 5322 §3.6.6). Messages from another local user are excluded, because the local domain would
//! sign them.

use mailrook_mailauth::{PossibleAddress, find_possible_addresses};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{AccountDirectory, meta::RecipientResolution};
use mailrook_types::{Address, Domain, HeaderAddress, LocalPart};

use super::{sender::is_own, store_unreachable};

/// Maximum length of a quoted local part: 64 octets (RFC 5321 §4.5.3.1.1), each escaped, plus the
/// quotes.
const LOCAL_PART_MAX: usize = 130;

/// Maximum number of author domains in a resent message. Each needs a lookup.
const REDIRECTED_DOMAINS_MAX: usize = 8;

/// Placeholders that the envelope parser uses for a missing local part or domain.
const MISSING_DOMAIN: &[u8] = b"MISSING_DOMAIN";
const MISSING_MAILBOX: &[u8] = b"MISSING_MAILBOX";

/// Checks the author fields of a submitted message. `own` lists the user's addresses.
pub(crate) fn check_authors(header: &[u8], own: &[Address]) -> Result<(), SmtpReply> {
    // RFC 5322 §3.6 allows only one of each field, and mail clients differ in which duplicate they
    // display.
    for name in ["From", "Sender"] {
        let several =
            mailrook_mime::parse_header_fields(header).filter(|field| field.has_name(name)).nth(1);
        if several.is_some() {
            return Err(author_refusal(format!("the message has more than one {name} field")));
        }
    }
    let envelope = mailrook_mime::parse_structure(header).0;
    let has_from = mailrook_mime::parse_header_fields(header).any(|field| field.has_name("From"));
    if has_from && !envelope.from.iter().any(is_mailbox) {
        let text = format!("the From field contains no address{}", advice(own));
        return Err(author_refusal(text));
    }
    let is_redirected = is_redirected(header, own);
    for (name, authors) in [("From", &envelope.from), ("Sender", &envelope.sender)] {
        for author in authors.iter().filter(|author| is_mailbox(author)) {
            let is_of_others =
                |address: &Address| own.iter().all(|own| own.domain != address.domain);
            let is_permitted =
                |author: &Address| is_own(author, own) || (is_redirected && is_of_others(author));
            if !envelope_address(author).is_some_and(|author| is_permitted(&author)) {
                return Err(wrong_author_reply(name, author, authors, own));
            }
        }
        for field in mailrook_mime::parse_header_fields(header).filter(|field| field.has_name(name))
        {
            if let Some(named) = find_colleague(field.value, own) {
                return Err(not_own_address(name, &named));
            }
        }
    }
    Ok(())
}

/// Checks the authors of a resent message after [`check_authors`]: an author in any other local
/// domain is also rejected.
pub(crate) async fn check_redirected(
    directory: &dyn AccountDirectory,
    header: &[u8],
    own: &[Address],
) -> Result<(), SmtpReply> {
    if !is_redirected(header, own) {
        return Ok(());
    }
    let envelope = mailrook_mime::parse_structure(header).0;
    let mut elsewhere: Vec<Domain> = Vec::new();
    for (name, authors) in [("From", &envelope.from), ("Sender", &envelope.sender)] {
        let authors: Vec<Address> = authors.iter().filter_map(envelope_address).collect();
        for author in authors {
            if is_own(&author, own) || elsewhere.contains(&author.domain) {
                continue;
            }
            if elsewhere.len() == REDIRECTED_DOMAINS_MAX {
                return Err(author_refusal(format!(
                    "the {name} field contains too many addresses"
                )));
            }
            let found = directory.resolve(&author).await;
            match found {
                Ok(RecipientResolution::NotLocal) => elsewhere.push(author.domain),
                Ok(_) => return Err(not_own_address(name, &author.to_string())),
                Err(error) => return Err(store_unreachable(&error)),
            }
        }
    }
    Ok(())
}

/// True if the header says that the user resends a message of another author.
fn is_redirected(header: &[u8], own: &[Address]) -> bool {
    let mut resent = mailrook_mime::parse_header_fields(header)
        .filter(|field| field.has_name("Resent-From"))
        .flat_map(|field| mailrook_mime::parse_address_list(field.value))
        .filter(is_mailbox)
        .peekable();
    resent.peek().is_some()
        && resent.all(|by| envelope_address(&by).is_some_and(|address| is_own(&address, own)))
}

/// Builds the rejection for an invalid author address.
fn wrong_author_reply(
    field: &str,
    author: &HeaderAddress,
    authors: &[HeaderAddress],
    own: &[Address],
) -> SmtpReply {
    let [mailbox, host] = [&author.mailbox, &author.host].map(|part| text(part.as_deref()));
    if author.mailbox.as_deref() == Some(MISSING_MAILBOX) {
        let text = format!("the {field} field contains an incomplete address{}", advice(own));
        return author_refusal(text);
    }
    if author.host.as_deref() != Some(MISSING_DOMAIN) {
        return not_own_address(field, &format!("{mailbox}@{host}"));
    }
    let has_address = |author: &HeaderAddress| envelope_address(author).is_some();
    author_refusal(match authors.iter().any(has_address) {
        // "Kock, Arne <arne@example.org>" is read as two authors (RFC 5322 §3.4).
        true => format!(
            "a display name with a comma in the {field} field must be quoted: \"{mailbox}, ...\" <address>"
        ),
        false => {
            format!("the {field} field contains {mailbox}, which is not an address{}", advice(own))
        }
    })
}

/// Returns a hint for the rejection text that suggests one of the user's own addresses.
fn advice(own: &[Address]) -> String {
    let first = own.first();
    first.map_or_else(String::new, |own| format!(": use one of your addresses, such as {own}"))
}

/// Finds another user's address in one of the user's domains anywhere in a field, even in a comment
/// or after the author. The domain's signature must not appear to vouch for such an address.
fn find_colleague(value: &[u8], own: &[Address]) -> Option<String> {
    find_possible_addresses(value).find_map(|PossibleAddress { before, host }| {
        let domain = Domain::parse(host).ok()?;
        let local = local_part(before);
        if local.is_empty() || !own.iter().any(|own| own.domain == domain) {
            return None;
        }
        let named = format!("{}@{domain}", text(Some(local)));
        let is_own = Address::parse(&named).is_ok_and(|address| is_own(&address, own));
        (!is_own).then_some(named)
    })
}

/// Extracts the local part that precedes an `@`. Empty after a space, as in "Shop @ Home".
fn local_part(before: &[u8]) -> &[u8] {
    let before = &before[before.len().saturating_sub(LOCAL_PART_MAX)..];
    let start = match before.strip_suffix(b"\"") {
        Some(quoted) => quoted.iter().rposition(|byte| *byte == b'"'),
        None => {
            let is_outside =
                |byte: &u8| byte.is_ascii_whitespace() || b"<>(),;:\"@[]\\".contains(byte);
            before.iter().rposition(is_outside).map(|at| at + 1)
        }
    };
    &before[start.unwrap_or_default()..]
}

/// Returns the addresses in the fields that say who wrote, sent or resent a message.
pub(crate) fn claimed_addresses(header: &[u8]) -> impl Iterator<Item = Address> {
    const NAMES: [&str; 3] = ["From", "Sender", "Resent-From"];
    mailrook_mime::parse_header_fields(header)
        .filter(|field| NAMES.iter().any(|name| field.has_name(name)))
        .flat_map(|field| mailrook_mime::parse_address_list(field.value))
        .filter_map(|named| envelope_address(&named))
}

/// First author of a message. Its domain signs the message.
pub(crate) fn first_author(header: &[u8]) -> Option<Address> {
    let envelope = mailrook_mime::parse_structure(header).0;
    envelope.from.iter().find_map(envelope_address)
}

/// False if the address list entry only marks the start or end of a group.
fn is_mailbox(address: &HeaderAddress) -> bool {
    address.host.is_some()
}

fn text(part: Option<&[u8]>) -> String {
    String::from_utf8_lossy(part.unwrap_or_default()).into_owned()
}

/// Address of an author. In a parsed envelope, local parts are without quotes.
pub(crate) fn envelope_address(author: &HeaderAddress) -> Option<Address> {
    let (mailbox, host) = (author.mailbox.as_deref()?, author.host.as_deref()?);
    if mailbox == MISSING_MAILBOX || host == MISSING_DOMAIN {
        return None;
    }
    let local = std::str::from_utf8(mailbox).ok()?;
    let host = std::str::from_utf8(host).ok()?;
    let quoted = || local.replace('\\', "\\\\").replace('"', "\\\"");
    let local = LocalPart::parse_lenient(local)
        .or_else(|_| LocalPart::parse_lenient(&format!("\"{}\"", quoted())));
    Some(Address { local: local.ok()?, domain: Domain::parse_lenient(host).ok()? })
}

fn not_own_address(field: &str, named: &str) -> SmtpReply {
    author_refusal(format!(
        "the {field} field contains {named}, which is not one of your addresses"
    ))
}

fn author_refusal(text: String) -> SmtpReply {
    SmtpReply::new(ReplyCode::MailboxUnavailable550, EnhancedCode::NOT_AUTHORISED, text)
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::MetaCommand;
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    fn judged(header: &str) -> Result<(), String> {
        let own = ["user1@example.test", "\"a b\"@example.test"];
        let own = own.map(|own| Address::parse(own).unwrap());
        check_authors(header.as_bytes(), &own).map_err(|reply| reply.text.into_owned())
    }

    #[test]
    fn authors_are_the_users_own() {
        for header in [
            "From: user1@example.test\r\n",
            "from: The Boss <User1+x@Example.test>\r\nSender: user1@example.test\r\n",
            "From: \"a b\"@example.test\r\n",
            "From: us: user1@example.test;\r\n",
            "From: \"user1@example.test\" <user1@example.test>\r\n",
            "From: user1@example.test <user1@example.test>\r\n",
            "From: \"Boss @ example.test, boss@home.test\" <user1@example.test>\r\n",
            "Subject: none at all\r\n",
            "Resent-From: user1@example.test\r\nFrom: A <a@elsewhere.test>\r\nSender: b@elsewhere.test\r\n",
            "Resent-From: user1@example.test\r\nFrom: a..b@mail_out.elsewhere.test\r\n",
        ] {
            assert_eq!(judged(header), Ok(()), "{header}");
        }
        for header in [
            "From: boss@example.test\r\n",
            "From: user1@example.test, boss@example.test\r\n",
            "From: user1@example.test\r\nSender: boss@example.test\r\n",
            "From: user1@example.test\r\nFrom: boss@example.test\r\n",
            "From: user1@example.test <boss@example.test>\r\n",
            "From: <user1@example.test> <boss@example.test>\r\n",
            "From: <user1@example.test> <\"the boss\"@example.test>\r\n",
            "From: boss@example.test <user1@example.test>\r\n",
            "From: \"<boss@example.test>\" <user1@example.test>\r\n",
            "From: user1@example.test (boss@EXAMPLE.test.)\r\n",
            "From: user1@example.test\r\nSender: user1@example.test <boss@ example.test>\r\n",
            "From: nobody:;\r\n",
            "From:\r\n",
            "From: user1\r\n",
            "From: \"user1@example.test\"@elsewhere.test\r\n",
            "From: a@elsewhere.test\r\n",
            "Resent-From: boss@example.test\r\nFrom: a@elsewhere.test\r\n",
            "Resent-From: user1@example.test, x@elsewhere.test\r\nFrom: a@elsewhere.test\r\n",
            "Resent-From: user1@example.test\r\nFrom: boss@example.test\r\n",
            "Resent-From:\r\nFrom: a@elsewhere.test\r\n",
        ] {
            assert!(judged(header).is_err(), "{header}");
        }
        assert_eq!(
            judged("From: Boss <boss@example.test>\r\n").unwrap_err(),
            "the From field contains boss@example.test, which is not one of your addresses"
        );
        for (header, told) in [
            (
                "From: Kock, Arne <user1@example.test>\r\n",
                "a display name with a comma in the From field must be quoted: \"Kock, ...\" <address>",
            ),
            (
                "From: scanner\r\n",
                "the From field contains scanner, which is not an address: use one of your addresses, such as user1@example.test",
            ),
            (
                "From:\r\n",
                "the From field contains no address: use one of your addresses, such as user1@example.test",
            ),
        ] {
            assert_eq!(judged(header).unwrap_err(), told, "{header}");
        }
    }

    #[tokio::test]
    async fn nobody_here_is_redirected_by_others() {
        let store = MemoryCluster::new();
        let other = Domain::parse("other.test").unwrap();
        store.command(MetaCommand::AddDomain(other)).await.unwrap();
        let own = [Address::parse("user1@example.test").unwrap()];
        for (author, is_passed) in [("a@elsewhere.test", true), ("boss@other.test", false)] {
            let header = format!("Resent-From: user1@example.test\r\nFrom: {author}\r\n");
            let judged = check_redirected(&store, header.as_bytes(), &own).await;
            assert_eq!(judged.is_ok(), is_passed, "{author}");
        }
    }

    #[test]
    fn the_first_author_signs() {
        let first = |header: &str| first_author(header.as_bytes()).map(|author| author.to_string());
        let two = "From: A <a@one.test>, b@two.test\r\n";
        assert_eq!(first(two).as_deref(), Some("a@one.test"));
        assert_eq!(first("Subject: x\r\n"), None);
    }
}
