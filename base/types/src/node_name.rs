//! Node names as administrators type them.

/// True if `given` is a node's full name, or its first label, in any case.
pub fn refers_to_node(given: &str, name: &str) -> bool {
    let label = name.split_once('.').map_or(name, |(label, _)| label);
    given.eq_ignore_ascii_case(name) || given.eq_ignore_ascii_case(label)
}

#[cfg(test)]
mod tests {
    #[test]
    fn node_is_named_in_full_or_by_its_first_label() {
        let given = ["Mail2", "mail2.example.ORG", "mail", "mail2.example"];
        let refers = given.map(|given| super::refers_to_node(given, "mail2.example.org"));
        assert_eq!(refers, [true, true, false, false]);
    }
}
