//! Damaged tables on two of three nodes cost neither mail nor the quorum.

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
fn damaged_tables_on_two_nodes_are_refused_by_recover_and_repair_themselves() {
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
        assert!(!node.done(&["cluster", "recover"]).contains("tables"));
        damage_indexes(&store.join("groups"), offset);
        assert!(node.done(&["cluster", "recover"]).contains("tables"));
        let refusal = node.refused(&["cluster", "recover", "--all", "--yes-lose-mail"]);
        assert!(refusal.contains("--accept-damage"), "{refusal}");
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
