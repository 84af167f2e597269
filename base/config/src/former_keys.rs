//! Former names of renamed keys, which stay valid as aliases.

/// Table, current name and former name of each renamed key.
pub const FORMER_KEYS: [(&str, &str, &str); 6] = [
    ("filter", "enabled", "judge"),
    ("filter", "spam_threshold", "junk_from"),
    ("filter", "reject_threshold", "refuse_from"),
    ("filter", "forward_spam", "forward_junk"),
    ("hook", "applies_to", "judges"),
    ("relay", "allow_remote", "elsewhere"),
];

/// Returns the former name of a key, if it has one.
pub fn former_name(table: &str, key: &str) -> Option<&'static str> {
    let mut renamed = FORMER_KEYS.iter();
    renamed.find_map(|(of, name, former)| ((*of, *name) == (table, key)).then_some(*former))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    const CURRENT: &str = "[filter]\nenabled = false\nspam_threshold = 3.0\nreject_threshold = 9.0\nforward_spam = true\n\
        [[hook]]\nkind = \"milter\"\naddress = \"127.0.0.1:11332\"\napplies_to = [\"submission\"]\n\
        [[relay]]\nnetworks = [\"192.0.2.0/24\"]\nsenders = [\"@example.org\"]\nallow_remote = false\n";

    #[test]
    fn former_names_set_the_same_values() {
        for (_, name, former) in FORMER_KEYS {
            assert!(CURRENT.contains(name));
            let old = parse(&CURRENT.replace(name, former)).unwrap();
            assert_eq!(old, parse(CURRENT).unwrap(), "{former}");
        }
    }

    #[test]
    fn errors_name_the_key_as_written() {
        let error = |tables| parse(tables).unwrap_err();
        assert!(error("[filter]\njudge = 1\n").starts_with("6: filter.judge: "));
        assert!(error("[filter]\nenabled = true\njudge = false\n").ends_with(
            "7: filter.judge is the former name of filter.enabled, which is also set: remove one"
        ));
    }
}
