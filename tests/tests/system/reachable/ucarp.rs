//! ucarp moves addresses (CARP), run by the script that comes with its configuration.

use std::fs;

use super::alone;
use super::moving::{Mover, configure, folder, leave_nodes_that_fail, text};

#[test]
#[ignore = "needs --long"]
fn ucarp_moves_virtual_ips_off_failed_nodes() {
    let _turn = alone();
    leave_nodes_that_fail(|cluster, node| {
        let script = configure(cluster, node, "ucarp")?.join("mailrook-vip");
        let run = folder(cluster, node).join("run");
        fs::create_dir(&run)?;
        let environment = [("RUNTIME_DIRECTORY", text(&run))];
        Mover::start(cluster, node, &[text(&script)], &environment)
    });
}
