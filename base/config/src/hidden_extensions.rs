//! IMAP capabilities and SMTP extensions that are hidden from clients that mishandle them.

use std::{fmt, net::IpAddr};

use mailrook_net::IpNetwork;
use serde::{Serialize, Serializer};

use crate::{ImapConfig, SmtpConfig, reader::nearest_name, value::network};

/// Entry of `imap.hidden_capabilities` or `smtp.hidden_extensions`: `NAME`, or `NAME for CLIENT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HiddenExtension<Client> {
    name: &'static str,
    /// `None` stands for all clients.
    client: Option<Client>,
}

/// Extensions that can be hidden, each with those that it requires. Requirements come first.
type Extensions = &'static [(&'static str, &'static [&'static str])];

const IMAP_CAPABILITIES: Extensions = &[
    ("ACL", &[]),
    ("APPENDLIMIT", &[]),
    ("BINARY", &[]),
    ("CATENATE", &[]),
    ("CHILDREN", &[]),
    ("COMPRESS=DEFLATE", &[]),
    ("CONDSTORE", &[]),
    ("ENABLE", &[]),
    ("ESEARCH", &[]),
    ("IDLE", &[]),
    ("INPROGRESS", &[]),
    ("LIST-EXTENDED", &[]),
    ("LITERAL+", &[]),
    ("METADATA", &[]),
    ("MOVE", &[]),
    ("MULTIAPPEND", &[]),
    ("NAMESPACE", &[]),
    ("NOTIFY", &[]),
    ("OBJECTID", &[]),
    ("PREVIEW", &[]),
    ("QUOTA", &[]),
    ("REPLACE", &[]),
    ("SASL-IR", &[]),
    ("SAVEDATE", &[]),
    ("SORT", &[]),
    ("SPECIAL-USE", &[]),
    ("STATUS=SIZE", &[]),
    ("THREAD=ORDEREDSUBJECT", &[]),
    ("THREAD=REFERENCES", &[]),
    ("UIDPLUS", &[]),
    ("UNAUTHENTICATE", &[]),
    ("UNSELECT", &[]),
    ("WITHIN", &[]),
    ("CREATE-SPECIAL-USE", &["SPECIAL-USE"]),
    ("ESORT", &["ESEARCH", "SORT"]),
    ("LIST-METADATA", &["LIST-EXTENDED", "METADATA"]),
    ("LIST-MYRIGHTS", &["LIST-EXTENDED", "ACL"]),
    ("LIST-STATUS", &["LIST-EXTENDED"]),
    ("PARTIAL", &["ESEARCH"]),
    ("QRESYNC", &["CONDSTORE", "ENABLE"]),
    ("QUOTA=RES-MESSAGE", &["QUOTA"]),
    ("QUOTA=RES-STORAGE", &["QUOTA"]),
    ("RIGHTS=kxte", &["ACL"]),
    ("SEARCHRES", &["ESEARCH"]),
    ("SORT=DISPLAY", &["SORT"]),
    ("UIDONLY", &["ENABLE"]),
    ("UTF8=ACCEPT", &["ENABLE"]),
    ("XLIST", &["SPECIAL-USE"]),
    // RFC 9051 Appendix E: a client may infer these from IMAP4rev2.
    (
        "IMAP4rev2",
        &[
            "BINARY",
            "CHILDREN",
            "ENABLE",
            "IDLE",
            "LIST-STATUS",
            "LITERAL+",
            "MOVE",
            "NAMESPACE",
            "SASL-IR",
            "SEARCHRES",
            "SPECIAL-USE",
            "STATUS=SIZE",
            "UIDPLUS",
            "UNSELECT",
        ],
    ),
];

const SMTP_EXTENSIONS: Extensions = &[
    ("8BITMIME", &[]),
    ("CHUNKING", &[]),
    ("DSN", &[]),
    ("ENHANCEDSTATUSCODES", &[]),
    ("HELP", &[]),
    ("LIMITS", &[]),
    ("PIPELINING", &[]),
    ("SIZE", &[]),
    // RFC 6531 §3.1
    ("SMTPUTF8", &["8BITMIME"]),
];

/// Capabilities that are always hidden from a client. As a default of the setting, they would be
/// lost with an operator's first entry.
const IMAP_WORKAROUNDS: &[(&str, &str)] = &[
    // Enables UIDONLY, then fetches by sequence number:
    // https://github.com/modern-email/defects/issues/49
    ("UIDONLY", "Microsoft Office 365"),
];

impl ImapConfig {
    /// Returns the capabilities to hide from a client with this `name` in its ID (RFC 2971 §3.3).
    pub fn hidden_from(&self, client: Option<&str>) -> Vec<&'static str> {
        let is_client = |name: &str| client.is_some_and(|client| client.eq_ignore_ascii_case(name));
        let configured = (self.hidden_capabilities.iter())
            .filter(|entry| entry.client.as_deref().is_none_or(is_client))
            .map(|entry| entry.name);
        let built_in = (IMAP_WORKAROUNDS.iter())
            .filter(|(_, name)| is_client(name))
            .map(|(capability, _)| *capability);
        with_dependents(configured.chain(built_in).collect(), IMAP_CAPABILITIES)
    }
}

impl SmtpConfig {
    /// Returns the EHLO keywords to hide from a client.
    pub fn hidden_from(&self, client: IpAddr) -> Vec<&'static str> {
        let configured = (self.hidden_extensions.iter())
            .filter(|entry| entry.client.is_none_or(|network| network.contains(client)))
            .map(|entry| entry.name);
        with_dependents(configured.collect(), SMTP_EXTENSIONS)
    }
}

impl HiddenExtension<String> {
    /// Parses an entry of `imap.hidden_capabilities`.
    pub fn parse_imap(text: &str) -> Result<Self, String> {
        let (name, client) = parse_entry(text, IMAP_CAPABILITIES, "QRESYNC for Thunderbird")?;
        // The log shows the name in quotes.
        let client = client.map(|client| client.trim_matches(['"', '\'']).to_owned());
        if client.as_ref().is_some_and(|client| client.is_empty() || client.contains('*')) {
            return Err(format!(
                "{text:?}: expected a client's whole name; {name:?} alone applies to all clients"
            ));
        }
        Ok(HiddenExtension { name, client })
    }
}

impl HiddenExtension<IpNetwork> {
    /// Parses an entry of `smtp.hidden_extensions`.
    pub fn parse_smtp(text: &str) -> Result<Self, String> {
        let (name, client) = parse_entry(text, SMTP_EXTENSIONS, "CHUNKING for 192.0.2.0/24")?;
        let client = client.map(network).transpose()?;
        Ok(HiddenExtension { name, client })
    }
}

impl<Client: fmt::Display> Serialize for HiddenExtension<Client> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.client {
            Some(client) => serializer.serialize_str(&format!("{} for {client}", self.name)),
            None => serializer.serialize_str(self.name),
        }
    }
}

fn with_dependents(mut hidden: Vec<&'static str>, known: Extensions) -> Vec<&'static str> {
    for &(name, requires) in known {
        if requires.iter().any(|required| hidden.contains(required)) {
            hidden.push(name);
        }
    }
    hidden
}

fn parse_entry<'t>(
    text: &'t str,
    known: Extensions,
    example: &str,
) -> Result<(&'static str, Option<&'t str>), String> {
    let Some((name, rest)) = text.trim().split_once(' ') else {
        return Ok((parse_name(text.trim(), known)?, None));
    };
    let name = parse_name(name, known)?;
    match rest.trim_start().split_once(' ') {
        Some((word, client)) if word.eq_ignore_ascii_case("for") => Ok((name, Some(client.trim()))),
        _ => Err(format!(
            "{text:?}: expected one name per entry, alone or with a client, as in {example:?}"
        )),
    }
}

fn parse_name(text: &str, known: Extensions) -> Result<&'static str, String> {
    let mut names: Vec<&'static str> = known.iter().map(|(name, _)| *name).collect();
    if let Some(name) = names.iter().copied().find(|name| name.eq_ignore_ascii_case(text)) {
        return Ok(name);
    }
    let reason = match text.to_ascii_uppercase().split('=').next() {
        Some("STARTTLS" | "LOGINDISABLED" | "REQUIRETLS") => {
            Some("clients could send passwords or mail without TLS")
        }
        Some("AUTH") => Some("clients would fall back to weaker authentication, or to none"),
        Some("IMAP4REV1") => Some("it is the base protocol"),
        Some("ID") => Some("workarounds depend on the client's name"),
        _ => None,
    };
    if let Some(reason) = reason {
        return Err(format!("{text:?} cannot be hidden: {reason}"));
    }
    names.sort_unstable();
    let lower: Vec<String> = names.iter().map(|name| name.to_lowercase()).collect();
    let hint = match nearest_name(text, lower.iter().map(String::as_str)) {
        Some(near) => format!("did you mean {:?}?", near.to_uppercase()),
        None => format!("expected one of {}", names.join(", ")),
    };
    Err(format!("unknown extension {text:?}; {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn requirements_precede_their_dependents() {
        for known in [IMAP_CAPABILITIES, SMTP_EXTENSIONS] {
            let mut earlier = Vec::new();
            for &(name, requires) in known {
                assert!(requires.iter().all(|it| earlier.contains(it)), "{name}");
                earlier.push(name);
            }
        }
    }

    #[test]
    fn entries_hide_extensions_and_dependents_from_their_clients() {
        let config = parse(
            "[imap]\nhidden_capabilities = ['notify', 'ESEARCH for \"Mail for Windows\"']\n\
             [smtp]\nhidden_extensions = ['dsn', '8BITMIME for 192.0.2.0/24']",
        )
        .unwrap();
        assert_shown_whole(&config);
        for (client, hidden) in [
            (None, "NOTIFY"),
            (Some("Mail"), "NOTIFY"),
            (Some("Microsoft Office 365"), "NOTIFY UIDONLY"),
            (Some("mail for windows"), "NOTIFY ESEARCH ESORT PARTIAL SEARCHRES IMAP4rev2"),
        ] {
            assert_eq!(config.imap.hidden_from(client).join(" "), hidden);
        }
        for (client, hidden) in [("192.0.2.7", "DSN 8BITMIME SMTPUTF8"), ("2001:db8::1", "DSN")] {
            assert_eq!(config.smtp.hidden_from(client.parse().unwrap()).join(" "), hidden);
        }
    }

    #[test]
    fn unknown_and_protective_extensions_are_refused() {
        let (imap, smtp) = ("[imap]\nhidden_capabilities", "[smtp]\nhidden_extensions");
        for (key, entry, expected) in [
            (imap, "QRSYNC", "did you mean \"QRESYNC\"?"),
            (imap, "", "expected one of ACL, "),
            (imap, "IDLE MOVE", "one name per entry"),
            (imap, "IDLE for", "one name per entry"),
            (imap, "IDLE for *", "applies to all clients"),
            (imap, "LOGINDISABLED for K-9", "without TLS"),
            (imap, "AUTH=SCRAM-SHA-256-PLUS", "weaker authentication"),
            (smtp, "starttls", "without TLS"),
            (smtp, "AUTH PLAIN", "weaker authentication"),
            (smtp, "DSN for scanner", "\"scanner\": "),
        ] {
            let error = parse(&format!("{key} = [{entry:?}]")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
