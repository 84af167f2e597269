//! Finds the client from which a gateway received a message, in `Received` (RFC 5321 §4.4).
//!
//! The gateway wrote the topmost field. The field below it is equally reliable only if the one
//! above names another host of the gateway. The sender may have written all the rest, and also the
//! HELO name within a field.

use std::{borrow::Cow, collections::BTreeSet, net::IpAddr};

use mailrook_mime::parse_header_fields;
use mailrook_net::IpNetwork;

/// Maximum length of a field that is parsed. Real ones, with TLS details, stay below 1 KiB.
const FIELD_BYTES_MAX: usize = 8 << 10;

/// Maximum number of possible clients: more than fit into all that a sender can have recorded.
const POSSIBLE_CLIENTS_MAX: usize = 4096;

/// SMTP client of one hop.
#[derive(Debug)]
pub(crate) struct OriginalClient {
    pub(crate) address: IpAddr,
    pub(crate) helo: String,
}

/// True if the topmost field records no connection, as for the gateway's own mail. No sender can
/// cause that: its text only lengthens this field, though it may have written the lower ones.
pub(crate) fn gateway_names_no_client(message: &[u8]) -> bool {
    let topmost = received_fields(message).next().flatten();
    topmost.is_some_and(|text| match from_clause(&text)[..] {
        [] => true,
        [name] => parse_address(name).is_none(),
        _ => false,
    })
}

/// Lists the addresses outside loopback and `own_hops` in the field at which
/// [`OriginalClient::find`] gives up. A sender can add to them, but cannot remove its own.
pub(crate) fn possible_clients(message: &[u8], own_hops: &[IpNetwork]) -> Vec<IpAddr> {
    for field in parse_header_fields(message).filter(|field| field.has_name("Received")) {
        let text = String::from_utf8_lossy(field.value);
        let is_parsed = field.value.len() <= FIELD_BYTES_MAX;
        match is_parsed.then(|| OriginalClient::parse(&text)).flatten() {
            Some(client) if is_own(client.address, own_hops) => {}
            Some(_) => break,
            None => {
                let is_separator = |c: char| !c.is_ascii_alphanumeric() && !".:".contains(c);
                let words =
                    from_clause(&text).into_iter().flat_map(|word| word.split(is_separator));
                let foreign = words.filter_map(parse_address).filter(|one| !is_own(*one, own_hops));
                return Vec::from_iter(BTreeSet::from_iter(foreign.take(POSSIBLE_CLIENTS_MAX)));
            }
        }
    }
    Vec::new()
}

fn is_own(address: IpAddr, own_hops: &[IpNetwork]) -> bool {
    address.is_loopback() || own_hops.iter().any(|own| own.contains(address))
}

/// Returns the text of each `Received` field, or `None` for one that is too long.
fn received_fields(message: &[u8]) -> impl Iterator<Item = Option<Cow<'_, str>>> {
    let fields = parse_header_fields(message).filter(|field| field.has_name("Received"));
    fields.map(|field| {
        (field.value.len() <= FIELD_BYTES_MAX).then(|| String::from_utf8_lossy(field.value))
    })
}

/// Returns the words between an opening "from" and the last "by".
fn from_clause(field: &str) -> Vec<&str> {
    let mut words = field.split_ascii_whitespace();
    if !words.next().is_some_and(|word| word.eq_ignore_ascii_case("from")) {
        return Vec::new();
    }
    let mut words: Vec<&str> = words.collect();
    words.truncate(words.iter().rposition(is_by).unwrap_or(0));
    words
}

fn is_by(word: &&str) -> bool {
    word.eq_ignore_ascii_case("by")
}

impl OriginalClient {
    /// Returns the client in the topmost field.
    pub(crate) fn latest(message: &[u8]) -> Option<OriginalClient> {
        OriginalClient::parse(&received_fields(message).next()??)
    }

    /// Returns the latest client outside loopback and `own_hops`. The search ends at a field that
    /// has no address, or several readings.
    pub(crate) fn find(message: &[u8], own_hops: &[IpNetwork]) -> Option<OriginalClient> {
        let mut clients =
            received_fields(message).map_while(|field| OriginalClient::parse(&field?));
        clients.find(|client| !is_own(client.address, own_hops))
    }

    fn parse(field: &str) -> Option<OriginalClient> {
        let clause = from_clause(field);
        let (name, comments) = clause.split_first()?;
        // The sender can put a second "by" into the HELO name, a certificate or an envelope address.
        let first_by = comments.iter().position(is_by);
        let (certain, doubtful) = comments.split_at(first_by.unwrap_or(comments.len()));
        let has_address = |word: &&str| parse_address(word.trim_matches(['(', ')'])).is_some();
        if doubtful.iter().any(has_address) {
            return None;
        }
        // Exim writes only the address if the client has no host name, and greeted with its address.
        let before_envelope = field.split('<').next().unwrap_or_default();
        if certain.is_empty() && before_envelope.contains("(Exim ") {
            let address = parse_address(name).filter(|_| name.starts_with('['))?;
            return Some(OriginalClient { address, helo: (*name).to_owned() });
        }
        OriginalClient::from_words(name, certain)
    }

    /// Parses the words between "from" and "by"; `None` unless they have exactly one address.
    fn from_words(name: &str, comments: &[&str]) -> Option<OriginalClient> {
        let (mut helo, mut addresses) = (name, Vec::new());
        // For a client without a host name, Exim puts the address where others put the HELO name.
        let is_exim = |word: &&str| {
            ["(helo=", "(port=", "(ident="].into_iter().any(|key| word.starts_with(key))
        };
        if comments.first().is_some_and(is_exim) {
            addresses.extend(parse_address(name));
        }
        let comments = match comments {
            ["(HELO" | "(EHLO", given, rest @ ..] => {
                helo = given.trim_end_matches(')');
                rest
            }
            _ => comments,
        };
        for word in comments.iter().map(|word| word.trim_matches(['(', ')'])) {
            match word.strip_prefix("helo=") {
                Some(given) => helo = given,
                None => addresses.extend(parse_address(word)),
            }
        }
        addresses.dedup();
        match addresses[..] {
            [address] => Some(OriginalClient { address, helo: helo.to_owned() }),
            _ => None,
        }
    }
}

/// Parses a bare address, or a literal (RFC 5321 §4.1.3) that a port may follow.
fn parse_address(word: &str) -> Option<IpAddr> {
    let text = match word.rsplit_once('[') {
        Some((_, literal)) => literal.split_once(']')?.0,
        None => word,
    };
    let text = text.to_ascii_lowercase();
    let address: IpAddr = text.trim_start_matches("ipv6:").parse().ok()?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Puts these fields above a forged one, and describes the client.
    fn find(fields: &str) -> Option<String> {
        let forged = "Received: from x (x [203.0.113.6]) by gw";
        let message = format!("Received: {fields}\r\n{forged}\r\n\r\n");
        let client = OriginalClient::find(message.as_bytes(), &["10.0.0.0/8".parse().unwrap()])?;
        Some(format!("{} {}", client.helo, client.address))
    }

    #[test]
    fn helo_name_is_never_taken_for_the_address() {
        for format in [
            "from NAME (mx.test [192.0.2.7])\r\n\t(using TLSv1.3 (256/256 bits))\r\n\tby gw (Postfix)",
            "from NAME (root@mx.test [IPv6:::ffff:192.0.2.7] (may be forged)) by gw (8.17.1/8.17.1)",
            "from mx.test ([192.0.2.7]:4321 helo=NAME) by gw with esmtp (Exim 4.96)",
            "from [192.0.2.7] (port=4321 helo=NAME) by gw",
            "from NAME (192.0.2.7) by gw (10.0.0.1) with Microsoft SMTP Server",
            "from unknown (HELO NAME) ([192.0.2.7]) by gw",
            "from scan (scan [10.0.0.2]) by gw\r\nX: y\r\nReceived: from NAME ([192.0.2.7]) by scan",
        ] {
            for helo in ["a.test", "[10.0.0.1]", "203.0.113.6", "by"] {
                let expected = Some(format!("{helo} 192.0.2.7"));
                assert_eq!(find(&format.replace("NAME", helo)), expected, "{format}");
            }
            for injected in ["x (x [203.0.113.6]) by gw", "x (203.0.113.6) HELO"] {
                assert_eq!(find(&format.replace("NAME", injected)), None, "{format}");
            }
        }
    }

    #[test]
    fn second_by_without_an_address_does_not_hide_the_client() {
        let field = "from a.test (mx.test [192.0.2.7]) by gw (envelope-from <\"a by b\"@a.test>)";
        assert_eq!(find(field).unwrap(), "a.test 192.0.2.7");
    }

    #[test]
    fn loopback_hops_are_skipped() {
        for hop in
            ["gw (localhost [127.0.0.1])", "pps.filterd (gw [IPv6:::1])", "[127.0.0.2] (helo=gw)"]
        {
            let fields = format!("from {hop} by gw\r\nReceived: from a.test ([192.0.2.7]) by gw");
            assert_eq!(find(&fields).unwrap(), "a.test 192.0.2.7", "{hop}");
        }
    }

    #[test]
    fn lone_literal_is_the_client_only_for_exim() {
        let exim =
            "from [192.0.2.7]\r\n\tby gw with esmtp (Exim 4.96)\r\n\t(envelope-from <a@a.test>)";
        assert_eq!(find(exim).unwrap(), "[192.0.2.7] 192.0.2.7");
        for field in [
            "from [192.0.2.7] by gw for <\"(Exim 4.96)\"@a.test>",
            "from [192.0.2.7] by gw (Exim 4.96) (unknown [198.51.100.7]) by gw",
            "from 192.0.2.7 by gw with local (Exim 4.96)",
        ] {
            assert_eq!(find(field), None, "{field}");
        }
    }

    #[test]
    fn search_ends_at_a_field_without_a_client() {
        for field in [
            "by gw (Postfix, from userid 33)",
            "from [10.0.0.2] by gw",
            "from [192.0.2.7] by gw (envelope-from <\"a 203.0.113.6 by b\"@bank.test>)",
            "",
        ] {
            assert_eq!(find(field), None, "{field}");
        }
    }
}
