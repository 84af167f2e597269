//! Damaged tables, which cost neither mail nor the quorum while one replica is intact.

use std::{fs, path::Path};

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, TIMEOUT},
    cluster::{deliver, messages},
    harness::files_below,
};

const USER: &str = "a@example.test";
const PASSWORD: &str = "correct-horse-battery";

/// Flips a bit in the first block of each table of the index, which every command reads.
fn damage_indexes(groups: &Path, offset: usize) {
    // The end of the property `rocksdb.column.family.name`, and its value.
    const OF_THE_INDEX: &[u8] = b"nameindex";
    for path in files_below(groups) {
        let mut bytes = fs::read(&path).unwrap();
        if path.extension().is_some_and(|extension| extension == "sst")
            && (bytes.windows(OF_THE_INDEX.len())).any(|run| run == OF_THE_INDEX)
        {
            bytes[offset] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
#[ignore = "needs --system"]
fn damaged_tables_on_two_nodes_repair_themselves() {
    let mut machines = Machines::new(3);
    machines.start(3);
    let stores = ["n2/store", "n3/store"].map(|name| machines.data(name));
    let (intact, damaged) = machines.nodes.split_first_mut().unwrap();
    intact.done(&["domain", "add", "example.test"]);
    let add = ["account", "add", USER, "--password-stdin"];
    assert_eq!(intact.run_typing(&add, PASSWORD).0, 0);
    deliver(intact.port("smtp"), USER, "before");
    let are_equal = || intact.json(&["cluster", "verify", "--json"]).map(drop);
    wait_until(TIMEOUT, "equal replicas", are_equal).unwrap();

    for ((node, store), offset) in damaged.iter_mut().zip(&stores).zip([5, 9]) {
        node.stop();
        damage_indexes(&store.join("groups"), offset);
    }
    damaged.iter_mut().for_each(|node| node.serve());
    damaged.iter().for_each(|node| node.until_ready());
    deliver(intact.port("smtp"), USER, "after");
    wait_until(TIMEOUT, "equal replicas", are_equal).unwrap();
    for (node, store) in damaged.iter().zip(&stores) {
        assert!(store.join("quarantine/group-0-1").is_dir());
        let status = messages(node.port("imap"), USER, PASSWORD);
        assert!(status.contains("MESSAGES 2"), "{status}");
        let log = node.log();
        assert!(!log.contains("dropped this node's replica"), "{log}");
    }
}

#[test]
fn recover_goes_on_from_damaged_tables_only_if_told_to() {
    let mut machines = Machines::new(1);
    let shard = machines.data("n1/store/groups/1");
    let node = &mut machines.nodes[0];
    node.make_standalone();
    node.serve();
    node.until_ready();
    node.done(&["domain", "add", "example.test"]);
    assert_eq!(node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD).0, 0);
    deliver(node.port("smtp"), USER, "before");
    node.stop();
    damage_indexes(&shard, 5);

    let said = node.refused(&["recover", "--yes"]);
    assert!(said.contains("no node has an intact copy of shard 1"), "{said}");
    assert!(said.contains("--accept-damage"), "{said}");
    let said = node.done(&["recover", "--accept-damage", "--yes"]);
    assert!(
        said.contains("DAMAGED for shard 1") && said.contains("Now start the server"),
        "{said}"
    );
}
