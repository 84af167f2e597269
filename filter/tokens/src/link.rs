//! Hosts of links.

use super::limits::LINKS_MAX;

/// Link in a text.
pub(super) struct Link<'a> {
    /// Normalized host.
    pub(super) host: &'a str,
    /// True if a user name precedes the host, a common way to disguise it.
    has_user: bool,
    has_port: bool,
}

impl Link<'_> {
    /// Returns traits that are rare in legitimate links.
    pub(super) fn suspicious_traits(&self) -> impl Iterator<Item = &'static str> {
        let marks = [
            (self.has_user, "(user)"),
            (self.has_port, "(port)"),
            (is_ip_address(self.host), "(address)"),
            (self.host.split('.').any(|label| label.starts_with("xn--")), "(punycode)"),
        ];
        marks.into_iter().filter_map(|(is_so, mark)| is_so.then_some(mark))
    }
}

/// Normalizes a URL as browsers do (URL §4.4): ignores tabs and line endings, and accepts any
/// number of slashes or backslashes before the host.
pub(super) fn normalize_url(address: &str) -> String {
    let is_slash = ['/', '\\'];
    let address = address.replace(['\t', '\r', '\n'], "");
    let address = address.trim();
    let (scheme, rest) = match address.split_once(':') {
        Some((scheme @ ("http" | "https"), rest)) => (scheme, rest),
        // Scheme-relative URL; a message has no base scheme.
        _ if address.starts_with("//") => ("https", address),
        _ => return address.to_owned(),
    };
    format!("{scheme}://{}", rest.trim_start_matches(is_slash))
}

/// Finds the links of a normalized text.
pub(super) fn find_links<'a>(text: &'a str, mut take: impl FnMut(Link<'a>)) {
    let starts = memchr::memmem::find_iter(text.as_bytes(), "://");
    for start in starts.take(LINKS_MAX) {
        let rest = &text[start + 3..];
        let end = rest.find(|c: char| {
            c.is_whitespace() || matches!(c, '/' | '?' | '#' | '"' | '\'' | '<' | '>' | ')' | '\\')
        });
        let authority = &rest[..end.unwrap_or(rest.len())];
        let (user, host) = match authority.rsplit_once('@') {
            Some((_, host)) => (true, host),
            None => (false, authority),
        };
        let (host, port) = match host.split_once(':') {
            Some((host, _)) => (host, true),
            None => (host, false),
        };
        let host = host.trim_end_matches('.');
        // 253 octets: RFC 1035 §2.3.4, without the root.
        if host.contains('.') && host.len() <= 253 {
            take(Link { host, has_user: user, has_port: port });
        }
    }
}

/// Host, its probable registered domain, and its top-level domain. An IP address, whose digits are normalized, has no
/// parts.
pub(super) fn host_parts(host: &str) -> impl Iterator<Item = &str> {
    let ends = host.rmatch_indices('.').map(|(at, _)| at);
    let dots: Vec<usize> = match is_ip_address(host) {
        true => Vec::new(),
        false => ends.take(3).collect(),
    };
    let top = dots.first().map(|&at| &host[at..]);
    // Short labels below a country's domain are usually public suffixes, as in `example.co.uk`.
    let is_public = |second: usize, first: usize| host.len() - first == 3 && first - second <= 4;
    let domain = match dots[..] {
        [first, second, third] if is_public(second, first) => Some(&host[third + 1..]),
        [first, second] if is_public(second, first) => None,
        [_, second, ..] => Some(&host[second + 1..]),
        _ => None,
    };
    [Some(host), domain.filter(|domain| *domain != host), top].into_iter().flatten()
}

/// True if a normalized host is an IP address.
fn is_ip_address(host: &str) -> bool {
    host.bytes().all(|byte| matches!(byte, b'0' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_found_with_their_hosts() {
        let text = "see http://www.example.org/a?b, https://bank.test:0@evil.test:0/ and (http://0.0.0.0) or ://x";
        let mut found = Vec::new();
        find_links(text, |link| {
            found.push((link.host, link.suspicious_traits().collect::<Vec<_>>()));
        });
        assert_eq!(
            found,
            [
                ("www.example.org", vec![]),
                ("evil.test", vec!["(user)", "(port)"]),
                ("0.0.0.0", vec!["(address)"]),
            ]
        );
    }

    #[test]
    fn an_address_may_be_written_oddly() {
        for address in
            ["http:/evil.test", " ht\ntp:\\\\evil.test", "http:evil.test", "http:////evil.test"]
        {
            assert_eq!(normalize_url(address), "http://evil.test", "{address:?}");
        }
        assert_eq!(normalize_url("//evil.test/x"), "https://evil.test/x");
        assert_eq!(normalize_url("mailto:a@b.test"), "mailto:a@b.test");
    }

    #[test]
    fn a_host_has_a_domain_and_a_top_level_domain() {
        let parts = |host| host_parts(host).collect::<Vec<_>>();
        assert_eq!(parts("a.b.example.org"), ["a.b.example.org", "example.org", ".org"]);
        assert_eq!(parts("example.org"), ["example.org", ".org"]);
        assert_eq!(parts("www.example.co.uk"), ["www.example.co.uk", "example.co.uk", ".uk"]);
        assert_eq!(parts("example.co.uk"), ["example.co.uk", ".uk"]);
        assert_eq!(parts("0.0.0.0"), ["0.0.0.0"]);
        assert_eq!(parts("localhost"), ["localhost"]);
    }
}
