//! Tables `[[rewrite]]`: address rewriting rules.

use mailrook_types::{AddressPattern, RewriteTarget};
use serde::{Serialize, Serializer};

use super::{
    declaration::settings,
    reader::TableReader,
    value::{parsed_string, string_list},
};

/// Maximum number of rules; each recipient is matched against all of them.
const REWRITES_MAX: usize = 1_000;

settings! {
    /// Address rewriting. The first matching rule applies.
    pub(super) struct RewriteKeys for Array("rewrite") {
        /// Addresses to match: `"user@example.org"`, `"@example.org"` (a whole domain) or
        /// `"@*.example.org"` (all its subdomains).
        from: Option<AddressPattern>, parsed_string(AddressPattern::parse), required,
            reloadable, agree(Front), shown("@old.example.org");
        /// New address, or `"@example.org"` to replace the domain and keep the local part.
        to: Option<RewriteTarget>, parsed_string(RewriteTarget::parse), required,
            reloadable, agree(Front), shown("@example.org");
        /// Addresses to rewrite: the `"recipients"` of all mail, and the `"senders"` of submitted
        /// mail (envelope sender, From, Sender and Reply-To).
        of: Vec<RewriteScope> = ["recipients", "senders"], string_list(of),
            reloadable, agree(Front);
    }
}

/// Address rewriting rule. The first matching rule applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RewriteConfig {
    /// Addresses to rewrite.
    #[serde(serialize_with = "as_text")]
    pub from: AddressPattern,
    /// Replacement.
    #[serde(serialize_with = "as_text")]
    pub to: RewriteTarget,
    /// Address types (senders, recipients) that the rule rewrites; never empty.
    pub of: Vec<RewriteScope>,
}

/// Address type that a rewriting rule applies to: senders or recipients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RewriteScope {
    /// Recipients of mail.
    Recipients,
    /// Senders of submitted mail.
    Senders,
}

fn as_text<T: ToString, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&value.to_string())
}

/// Reads all `[[rewrite]]` tables and reports errors.
pub(super) fn read(root: &TableReader<'_, '_>) -> Vec<RewriteConfig> {
    let tables = root.tables("rewrite");
    if let Some((entry, line)) = tables.get(REWRITES_MAX) {
        let text = format!("rewrite: at most {REWRITES_MAX} rules are allowed");
        entry.reader.report(Some(*line), text);
    }
    let rules = tables.iter();
    rules.filter_map(|(entry, line)| read_rule(entry, *line)).collect()
}

fn read_rule(entry: &TableReader<'_, '_>, line: usize) -> Option<RewriteConfig> {
    let RewriteKeys { from, to, of } = RewriteKeys::read(entry);
    for name in ["from", "to"] {
        if entry.line_of(name).is_none() {
            let text =
                format!("rewrite: {name} is missing; for example, {name} = \"@example.org\"");
            entry.reader.report(Some(line), text);
        }
    }
    if of.is_empty() {
        let text = "rewrite.of: expected at least one entry; to disable the rule, remove it";
        entry.reader.report(entry.line_of("of"), text);
    }
    let (from, to) = (from?, to?);
    Some(RewriteConfig { from, to, of })
}

fn of(text: &str) -> Result<RewriteScope, String> {
    match text {
        "recipients" => Ok(RewriteScope::Recipients),
        "senders" => Ok(RewriteScope::Senders),
        _ => Err(format!("{text:?} is not one of \"recipients\", \"senders\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn rules_are_read_in_their_order() {
        let config = parse(
            "[[rewrite]]\nfrom = \"@old.test\"\nto = \"@new.test\"\n\
             [[rewrite]]\nfrom = \"a@b.test\"\nto = \"c@d.test\"\nof = [\"senders\"]\n",
        )
        .unwrap();
        assert_eq!(config.rewrite[0].of, [RewriteScope::Recipients, RewriteScope::Senders]);
        assert_eq!(config.rewrite[1].of, [RewriteScope::Senders]);
        assert_shown_whole(&config);
    }

    #[test]
    fn mistakes_are_named() {
        for (rule, expected) in [
            (
                "to = \"a@b.test\"",
                "5: rewrite: from is missing; for example, from = \"@example.org\"",
            ),
            (
                "from = \"@a.test\"\nto = \"@*.b.test\"",
                "7: rewrite.to: \"@*.b.test\" is not a rewrite target; use \"user@example.org\", \
                 or \"@example.org\" to keep the local part",
            ),
            (
                "from = \"@a.test\"\nto = \"@b.test\"\nof = []",
                "8: rewrite.of: expected at least one entry; to disable the rule, remove it",
            ),
        ] {
            let found = parse(&format!("[[rewrite]]\n{rule}\n")).unwrap_err();
            assert_eq!(found, expected);
        }
    }
}
