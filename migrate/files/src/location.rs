//! Values of `--from` and `--to`.

use std::path::PathBuf;

use mailrook_migrate_formats::Format;
use mailrook_types::percent_decode;

/// Mail in files: `maildir:PATH` or `mbox:PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Files {
    pub(crate) format: Format,
    pub(crate) path: PathBuf,
}

/// Account at an IMAP server (RFC 5092 §3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ImapUrl {
    /// True for `imaps://`; `imap://` uses STARTTLS.
    pub(crate) has_implicit_tls: bool,
    pub(crate) user: Option<String>,
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Destination of an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    Files(Files),
    Imap(ImapUrl),
}

impl Files {
    pub(crate) fn parse(text: &str) -> Result<Files, String> {
        let (scheme, path) = text.split_once(':').unwrap_or_default();
        let format = match scheme.to_ascii_lowercase().as_str() {
            "maildir" if !path.is_empty() => Format::Maildir,
            "mbox" if !path.is_empty() => Format::Mbox,
            "imap" | "imaps" | "sdbox" | "mdbox" | "dbox" => {
                return Err("mail in this format can only be copied over IMAP, with `mailrook \
                     migrate`"
                    .to_owned());
            }
            _ => return Err("expected maildir:PATH or mbox:PATH".to_owned()),
        };
        // A shell does not expand a tilde after the colon.
        let path = match path.strip_prefix("~/").zip(std::env::home_dir()) {
            Some((relative, home)) => home.join(relative),
            None => PathBuf::from(path),
        };
        Ok(Files { format, path })
    }
}

impl Destination {
    /// Parses `--to`. Errors do not repeat the text, which may contain a password.
    pub(crate) fn parse(text: &str) -> Result<Destination, String> {
        const EXPECTED: &str = "expected maildir:DIR, mbox:DIR or imaps://USER@HOST[:PORT]";
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let (has_implicit_tls, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "imaps" => (true, 993),
            "imap" => (false, 143),
            _ => {
                return Files::parse(text).map(Destination::Files).map_err(|_| EXPECTED.to_owned());
            }
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        // Login names are often addresses, and people do not escape their `@`.
        let (user, server) = rest.rsplit_once('@').unwrap_or(("", rest));
        if user.contains(':') {
            return Err(
                "other users can read a password on the command line; use --password-stdin"
                    .to_owned(),
            );
        }
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
            Some((host, port)) => (host, port.parse().map_err(|_| EXPECTED)?),
            None => (server, default_port),
        };
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if host.is_empty() || (bracketed.is_none() && host.contains([':', '/'])) {
            return Err(EXPECTED.to_owned());
        }
        Ok(Destination::Imap(ImapUrl {
            has_implicit_tls,
            user: (!user.is_empty())
                .then(|| percent_decode(user).unwrap_or_else(|| user.to_owned())),
            host: bracketed.unwrap_or(host).to_owned(),
            port,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imap_urls_are_parsed_as_people_type_them() {
        for (text, has_implicit_tls, user, host, port) in [
            ("imaps://a@b.test@mail.test", true, Some("a@b.test"), "mail.test", 993),
            ("IMAP://a%40b.test@mail.test:1143/", false, Some("a@b.test"), "mail.test", 1143),
            ("imaps://[2001:db8::1]", true, None, "2001:db8::1", 993),
        ] {
            let (user, host) = (user.map(str::to_owned), host.to_owned());
            let url = ImapUrl { has_implicit_tls, user, host, port };
            assert_eq!(Destination::parse(text), Ok(Destination::Imap(url)));
        }
    }

    #[test]
    fn invalid_locations_are_refused_with_the_right_form() {
        for text in [
            "/srv/export",
            "maildir:",
            "imaps://",
            "imaps://host:x",
            "imaps://host/INBOX",
            "pop3://host",
        ] {
            assert!(Destination::parse(text).unwrap_err().contains("maildir:DIR"), "{text}");
        }
        let error = Destination::parse("imaps://a:hunter2@host").unwrap_err();
        assert!(error.contains("--password-stdin") && !error.contains("hunter2"));
        assert!(Files::parse("mdbox:/srv/mail").unwrap_err().contains("mailrook migrate"));
    }
}
