//! Resolves node names given by an administrator.

use mailrook_types::refers_to_node;

use super::AdminError;

/// Maximum number of node names in an error message; `node list` shows the rest.
const NAMED_MAX: usize = 10;

/// Finds the node whose full name is `given`, or whose first label matches it unambiguously.
///
/// # Errors
/// No node or several nodes match. The error lists the candidates.
pub fn find_node<T>(
    nodes: impl IntoIterator<Item = T>,
    name: impl Fn(&T) -> &str,
    given: &str,
) -> Result<T, AdminError> {
    let mut nodes: Vec<T> = nodes.into_iter().collect();
    let is_whole = |node: &T| name(node).eq_ignore_ascii_case(given);
    if let Some(at) = nodes.iter().position(is_whole) {
        return Ok(nodes.swap_remove(at));
    }
    let names = |nodes: &[T]| {
        let names = nodes.iter().take(NAMED_MAX).map(&name);
        names.collect::<Vec<_>>().join(", ")
    };
    let all = names(&nodes);
    nodes.retain(|node| refers_to_node(given, name(node)));
    match nodes.pop() {
        Some(node) if nodes.is_empty() => Ok(node),
        Some(node) => {
            nodes.push(node);
            let text =
                format!("{given:?} is ambiguous and matches {}: use the full name", names(&nodes));
            Err(AdminError::Refused(text))
        }
        None => {
            let text = format!("there is no node {given:?}; `mailrook node list` shows: {all}");
            Err(AdminError::Refused(text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_label_is_enough_where_one_node_has_it() {
        let nodes = ["node1.example.org", "node2.example.org", "node2.example.net", "node"];
        let find = |given: &str| {
            find_node(nodes, |node| node, given).map_err(|error| match error {
                AdminError::Refused(text) => text,
                other => panic!("{other:?}"),
            })
        };
        assert_eq!(find("node1"), Ok("node1.example.org"));
        assert_eq!(find("NODE2.example.org"), Ok("node2.example.org"));
        assert_eq!(find("node"), Ok("node"));
        assert!(find("node2").unwrap_err().contains("node2.example.org"));
        let unknown = find("example").unwrap_err();
        assert!(
            unknown.contains("there is no node \"example\"")
                && unknown.contains("node1.example.org")
        );
    }
}
