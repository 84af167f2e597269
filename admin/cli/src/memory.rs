//! The part of `mailrook status` about memory.

use mailrook_admin_api::NodeMemory;

use super::output::human_bytes;

/// Formats one line per node. A single node is not named.
pub fn memory_lines(nodes: &[NodeMemory]) -> String {
    let line = |memory: &NodeMemory| {
        let of_node = match nodes {
            [_] => String::new(),
            _ => format!(" of {}", memory.node),
        };
        format!(
            "memory{of_node}: {} resident, budget {} (from the {}), messages in transit {} of {}\n",
            memory.resident_bytes.map_or("-".to_owned(), human_bytes),
            human_bytes(memory.budget_bytes),
            memory.budget_source,
            human_bytes(memory.pool_used_bytes),
            human_bytes(memory.pool_bytes),
        )
    };
    nodes.iter().map(line).collect()
}
