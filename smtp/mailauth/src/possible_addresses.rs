//! Finds addresses anywhere in a header field: in display names, in comments and after other
//! addresses. Mail clients differ in which one they display as the author.

/// Text that looks like an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PossibleAddress<'a> {
    /// Text before the `@`.
    pub before: &'a [u8],
    /// Text after the `@` that may be a host name.
    pub host: &'a str,
}

/// Finds every `@` that a host name may follow, regardless of the field's syntax.
pub fn find_possible_addresses(value: &[u8]) -> impl Iterator<Item = PossibleAddress<'_>> {
    let signs = memchr::memchr_iter(b'@', value);
    signs.filter_map(|at| {
        let behind = value[at + 1..].trim_ascii_start();
        let is_of_host =
            |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"-_.".contains(byte);
        let end = behind.iter().position(|byte| !is_of_host(byte));
        let host = std::str::from_utf8(&behind[..end.unwrap_or(behind.len())]).ok()?;
        let host = host.trim_end_matches('.');
        (!host.is_empty()).then_some(PossibleAddress { before: &value[..at], host })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_hides_an_address() {
        for (value, hosts) in [
            ("\"a@one.test\" <b@two.test>", &["one.test", "two.test"][..]),
            ("a@one.test (b@\r\n two.test.)", &["one.test", "two.test"]),
            ("<@one.test,@two.test:b@[::1]>", &["one.test", "two.test"]),
            ("a@b\u{fc}cher.test, @", &["b\u{fc}cher.test"]),
            ("nobody", &[]),
        ] {
            let found: Vec<_> =
                find_possible_addresses(value.as_bytes()).map(|it| it.host).collect();
            assert_eq!(found, hosts, "{value}");
        }
    }
}
