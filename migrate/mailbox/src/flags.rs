//! Mapping of another server's flags to ours.

use mailrook_types::{Flags, Keyword, SystemFlags};

/// Local flags of a message, and the renames that were needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MappedFlags {
    /// Flags to store.
    pub flags: Flags,
    /// Flags that are not valid keywords, each with the keyword that replaces it. The caller should
    /// report them.
    pub renamed: Vec<(String, Keyword)>,
}

/// Maps the flags of a message. `\Recent` belongs to a session and is dropped (RFC 3501 §2.3.2).
/// An unknown system flag, such as `\Indexed`, becomes a keyword without the backslash, and
/// characters that an atom must not contain become `_`.
pub fn map_flags<F: AsRef<[u8]>>(foreign: impl IntoIterator<Item = F>) -> MappedFlags {
    let mut mapped = MappedFlags::default();
    for flag in foreign {
        let text = String::from_utf8_lossy(flag.as_ref());
        if let Some(system) = SystemFlags::parse(&text) {
            mapped.flags.system |= system;
        } else if let Ok(keyword) = Keyword::parse(&text) {
            mapped.flags.insert_keyword(keyword);
        } else if !text.eq_ignore_ascii_case("\\Recent")
            && let Some(keyword) = to_keyword(&text)
        {
            mapped.flags.insert_keyword(keyword.clone());
            mapped.renamed.push((text.into_owned(), keyword));
        }
    }
    mapped
}

/// Returns the nearest valid keyword; `None` for an empty flag.
fn to_keyword(flag: &str) -> Option<Keyword> {
    let is_valid = |c: char| Keyword::parse(c.encode_utf8(&mut [0; 4])).is_ok();
    let chars = flag.strip_prefix('\\').unwrap_or(flag).chars();
    let chars = chars.map(|c| if is_valid(c) { c } else { '_' });
    Keyword::parse(&chars.take(Keyword::LEN_MAX).collect::<String>()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_flags_become_keywords_and_are_reported() {
        let long = "x".repeat(300);
        let foreign =
            ["\\SEEN", "\\Recent", "$Junk", "$junk", "\\Indexed", "\\$NOTJUNK", "a b]ü", ""];
        let mapped = map_flags(foreign.into_iter().chain([long.as_str()]));
        assert_eq!(mapped.flags.system, SystemFlags::SEEN);
        let keywords: Vec<_> = mapped.flags.keywords.iter().map(Keyword::as_str).collect();
        assert_eq!(keywords, ["$Junk", "Indexed", "$NOTJUNK", "a_b__", &long[..255]]);
        let renamed: Vec<_> = mapped.renamed.iter().map(|(from, _)| from.as_str()).collect();
        assert_eq!(renamed, ["\\Indexed", "\\$NOTJUNK", "a b]ü", long.as_str()]);
    }
}
