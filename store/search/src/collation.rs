//! Language-independent collation: i;unicode-casemap (RFC 5051), as RFC 5256 §2 requires.

use crate::fold_for_search;

/// Returns the sort key of a text. Keys compare in collation order, and are equal for equivalent
/// texts.
///
/// Letters sort before characters such as `[` and `_`, because RFC 5051 compares letters in upper
/// case.
pub fn collation_key(text: &str) -> Vec<u8> {
    let mut key = fold_for_search(text);
    key.make_ascii_uppercase();
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capitals_stand_among_small_letters() {
        let mut names = ["Zoe", "anna", "Özil", "_x", "Oskar", "bert", "Äsop", "Anton"];
        names.sort_by_key(|name| collation_key(name));
        assert_eq!(names, ["anna", "Anton", "Äsop", "bert", "Oskar", "Özil", "Zoe", "_x"]);
        assert_eq!(collation_key("GRÜSSE"), collation_key("grüße"));
    }
}
