//! Node names for error and log messages.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{PoisonError, RwLock},
};

use mailrook_types::{NodeId, ProcessLocal};

/// Names of all nodes. Global, because each process runs one node.
static NAMES: ProcessLocal<RwLock<BTreeMap<NodeId, String>>> = ProcessLocal::new(RwLock::default);

/// Replaces the names of all nodes.
pub fn set_node_names(names: BTreeMap<NodeId, String>) {
    // A panic cannot leave a half-written map.
    *NAMES.write().unwrap_or_else(PoisonError::into_inner) = names;
}

/// Displays a node by its name, or by its id if it has none.
#[derive(Clone, Copy, Debug)]
pub struct NodeName(
    /// Id of the node.
    pub NodeId,
);

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = NAMES.read().unwrap_or_else(PoisonError::into_inner);
        match names.get(&self.0) {
            Some(name) => f.write_str(name),
            None => self.0.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeCallError;

    #[test]
    fn errors_use_node_names() {
        let error = |to| NodeCallError::Unreachable { to, cause: "it is off".into() };
        let [known, unknown] = [1 << 60, 7].map(NodeId);
        set_node_names([(known, "mail1".to_owned())].into());
        assert_eq!(error(known).to_string(), "mail1 cannot be reached: it is off");
        assert_eq!(error(unknown).to_string(), "n7 cannot be reached: it is off");
    }
}
