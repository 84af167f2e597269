//! Opens nodes for tests, which may drop them without a shutdown.

use super::{
    Node, NodeEnvironment, NodeOpenError, NodeOptions, StateMachineFactory,
    closing::wait_for_close_at_end,
};

/// Opens a node. The test does not end before the node has closed.
pub(super) async fn open(
    options: NodeOptions,
    machines: StateMachineFactory,
    environment: NodeEnvironment,
) -> Result<Node, NodeOpenError> {
    let dir = options.data_dir.clone();
    let node = crate::node::opening::open(options, machines, environment).await?;
    wait_for_close_at_end(&dir);
    Ok(node)
}
