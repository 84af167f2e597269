//! Address rewriting, for example for a domain's former name or for machines whose programs send
//! mail.
//!
//! Recipients are rewritten for all mail, before the directory lookup. Senders are rewritten only
//! in submitted mail, both in the envelope and in the header (`header_addresses`). Inbound mail
//! keeps its senders, because SPF and DKIM are valid only for the originals.
//!
//! The first rule that matches applies, and its result is not rewritten again.

use mailrook_config::{RewriteConfig, RewriteScope};
use mailrook_smtp_proto::{ForwardPath, OriginalRecipient};
use mailrook_types::{Address, ReversePath};

/// Rewritten address of a sender, if a rule matches.
pub(crate) fn rewrite_sender(rules: &[RewriteConfig], address: &Address) -> Option<Address> {
    apply_first_match(rules, RewriteScope::Senders, address)
}

/// Rewrites the sender given by MAIL.
pub(crate) fn rewrite_reverse_path(rules: &[RewriteConfig], path: &mut ReversePath) {
    if let ReversePath::Address(address) = path
        && let Some(rewritten) = rewrite_sender(rules, address)
    {
        *address = rewritten;
    }
}

/// Rewrites the recipient given by RCPT. DSNs still show the original address (RFC 3461 §4.2).
pub(crate) fn rewrite_recipient(
    rules: &[RewriteConfig],
    path: &mut ForwardPath,
    original: &mut Option<OriginalRecipient>,
) {
    let ForwardPath::Address(address) = path else {
        return;
    };
    let Some(rewritten) = apply_first_match(rules, RewriteScope::Recipients, address) else {
        return;
    };
    let named = std::mem::replace(address, rewritten).to_string();
    let kind = if named.is_ascii() { "rfc822" } else { "utf-8" };
    original
        .get_or_insert_with(|| OriginalRecipient { address_type: kind.to_owned(), address: named });
}

fn apply_first_match(
    rules: &[RewriteConfig],
    scope: RewriteScope,
    address: &Address,
) -> Option<Address> {
    let rule = rules.iter().find(|rule| rule.of.contains(&scope) && rule.from.matches(address))?;
    Some(rule.to.apply_to(address)).filter(|rewritten| rewritten != address)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{AddressPattern, RewriteTarget};

    use super::*;

    fn rule(from: &str, to: &str) -> RewriteConfig {
        RewriteConfig {
            from: AddressPattern::parse(from).unwrap(),
            to: RewriteTarget::parse(to).unwrap(),
            of: vec![RewriteScope::Recipients, RewriteScope::Senders],
        }
    }

    #[test]
    fn the_first_rule_that_fits_counts_once() {
        let rules = [
            rule("Root@host.example.org", "ops@example.org"),
            rule("@*.example.org", "@example.org"),
            rule("@example.org", "@example.net"),
        ];
        for (written, rewritten) in [
            ("root@host.example.org", Some("ops@example.org")),
            ("a+b@host.example.org", Some("a+b@example.org")),
            ("a@b.c.example.org", Some("a@example.org")),
            ("a@example.org", Some("a@example.net")),
            ("a@badexample.org", None),
            ("a@example.net", None),
        ] {
            let address = Address::parse(written).unwrap();
            let found = rewrite_sender(&rules, &address).map(|address| address.to_string());
            assert_eq!(found.as_deref(), rewritten, "{written}");
        }
    }

    #[test]
    fn rules_are_for_recipients_or_senders() {
        let rules = [RewriteConfig {
            of: vec![RewriteScope::Recipients],
            ..rule("@old.test", "@new.test")
        }];
        let address = Address::parse("a@old.test").unwrap();
        assert_eq!(rewrite_sender(&rules, &address), None);
        let (mut path, mut original) = (ForwardPath::Address(address), None);
        rewrite_recipient(&rules, &mut path, &mut original);
        let new = Address::parse("a@new.test").unwrap();
        assert_eq!(path, ForwardPath::Address(new));
        assert_eq!(original.unwrap().address, "a@old.test");
    }
}
