//! Reverse-path and forward-path (RFC 5321 §4.1.2).

use mailrook_types::{Address, AddressError, Domain, LocalPart};

/// Maximum path length. RFC 5321 §4.5.3.1.3 requires at least 256 octets; a command line has at
/// most 512.
const PATH_LEN_MAX: usize = 512;

/// Recipient as given by RCPT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardPath {
    /// `<postmaster>` without a domain, in any case (RFC 5321 §4.1.1.3).
    Postmaster,
    /// `<local-part@domain>`. A source route before it is dropped.
    Address(Address),
    /// `<local-part>` without a domain, as sent by programs on the site's own machines. The driver
    /// appends the domain.
    Local(LocalPart),
}

impl ForwardPath {
    /// Parses a forward-path without its angle brackets.
    ///
    /// # Errors
    /// Fails if the path is neither an address nor a local part.
    pub fn parse(path: &str) -> Result<ForwardPath, AddressError> {
        if path.eq_ignore_ascii_case("postmaster") {
            return Ok(ForwardPath::Postmaster);
        }
        Ok(match parse_mailbox(path)? {
            Mailbox::Address(address) => ForwardPath::Address(address),
            Mailbox::Local(local) => ForwardPath::Local(local),
        })
    }
}

/// Content of a path, with or without a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mailbox {
    /// Address with a domain.
    Address(Address),
    /// Local part without a domain.
    Local(LocalPart),
}

/// Returns the address in a MAIL or RCPT line, even if the parameters after it are invalid.
pub(crate) fn first_address(line: &str) -> Option<Address> {
    let (_, arguments) = line.split_once(':')?;
    let (inside, _) = split_path(arguments)?;
    match parse_mailbox(inside).ok()? {
        Mailbox::Address(address) => Some(address),
        Mailbox::Local(_) => None,
    }
}

/// Splits `<path>` from the rest of the line. The path may contain a quoted `>`. Devices and
/// scripts omit the brackets; such a path ends at the first space.
pub(super) fn split_path(text: &str) -> Option<(&str, &str)> {
    // RFC 5321 §3.3 forbids whitespace before the path, but old clients send it, and it is harmless.
    let text = text.trim_start_matches([' ', '\t']);
    let Some(inside) = text.strip_prefix('<') else {
        let (inside, _) = text.split_once(' ').unwrap_or((text, ""));
        let is_bare = inside.contains('@') && !inside.contains(['<', '>', '"']);
        let is_short = inside.len() <= PATH_LEN_MAX;
        return (is_bare && is_short).then(|| text.split_at(inside.len()));
    };
    let (mut quoted, mut escaped) = (false, false);
    for (at, byte) in inside.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b'>' if !quoted => {
                let rest = &inside[at + 1..];
                let parted = rest.is_empty() || rest.starts_with(' ');
                return (at + 2 <= PATH_LEN_MAX && parted).then(|| (&inside[..at], rest));
            }
            _ => {}
        }
    }
    None
}

/// Parses a path without its angle brackets.
pub(super) fn parse_mailbox(path: &str) -> Result<Mailbox, AddressError> {
    let path = strip_source_route(path)?;
    match Address::parse_lenient(path) {
        Err(AddressError::NoAt) => {
            LocalPart::parse(path).map(Mailbox::Local).map_err(|_| AddressError::NoAt)
        }
        address => address.map(Mailbox::Address),
    }
}

/// Removes a source route (RFC 5321 §4.1.2, appendix C): it must be accepted and is best ignored, so that the mail goes
/// directly to the mailbox.
fn strip_source_route(path: &str) -> Result<&str, AddressError> {
    if !path.starts_with('@') {
        return Ok(path);
    }
    let mut in_brackets = false;
    let colon = path.find(|c| {
        match c {
            '[' => in_brackets = true,
            ']' => in_brackets = false,
            _ => {}
        }
        c == ':' && !in_brackets
    });
    let (route, rest) = path.split_at(colon.ok_or(AddressError::NoAt)?);
    for hop in route.split(',') {
        Domain::parse_lenient(hop.strip_prefix('@').ok_or(AddressError::NoAt)?)?;
    }
    Ok(&rest[1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(path: &str) -> Option<String> {
        match parse_mailbox(path) {
            Ok(Mailbox::Address(address)) => Some(address.to_string()),
            _ => None,
        }
    }

    #[test]
    fn finds_the_closing_bracket() {
        assert_eq!(split_path("<a@b.test> X"), Some(("a@b.test", " X")));
        assert_eq!(split_path("<\"a>b\\\"\"@b.test>"), Some(("\"a>b\\\"\"@b.test", "")));
        assert_eq!(split_path("<>"), Some(("", "")));
        assert_eq!(split_path("a@b.test X"), Some(("a@b.test", " X")));
        for text in
            ["", "a", "a@b.test>", "<a@b.test", "<\"a@b.test>", "<a@b.test>X", "<<a@b.test>>"]
        {
            assert_eq!(
                split_path(text).filter(|(path, _)| address(path).is_some()),
                None,
                "{text}"
            );
        }
        assert_eq!(split_path(&format!("<{}>", "x".repeat(511))), None);
    }

    #[test]
    fn drops_source_routes() {
        for text in
            ["u@b.test", "@r.test:u@b.test", "@r.test,@s.test:u@b.test", "@[IPv6:::1]:u@b.test"]
        {
            assert_eq!(address(text).as_deref(), Some("u@b.test"));
        }
        for text in
            ["@r.test", "@r.test:", "@:u@b.test", "@r.test,s.test:u@b.test", "@r..test:u@b.test"]
        {
            assert!(parse_mailbox(text).is_err(), "{text}");
        }
    }

    #[test]
    fn no_spelling_means_another_host() {
        // Each is a mailbox at b.test with an unusual local part, and nothing else.
        for text in
            ["u%r.test@b.test", "r.test!u@b.test", "\"u@r.test\"@b.test", "\"u%r.test\"@b.test"]
        {
            let address = address(text).unwrap();
            assert!(address.ends_with("@b.test"), "{address}");
        }
        assert!(parse_mailbox("u@r.test@b.test").is_err());
    }

    #[test]
    fn a_name_alone_is_somebody_here() {
        let root = LocalPart::parse("root").unwrap();
        assert_eq!(parse_mailbox("root"), Ok(Mailbox::Local(root)));
        for text in ["", "a b", "a>b", "@r.test:"] {
            assert!(parse_mailbox(text).is_err(), "{text}");
        }
    }
}
