//! A small node sizes itself from its budget and its disk, and other nodes show its budget.

use std::fs;

use mailrook_test_wait::wait_until;

use crate::by_hand::{Machines, TIMEOUT};

#[test]
fn status_shows_the_budget_of_every_node() {
    let mut machines = Machines::new(3);
    for node in &mut machines.nodes {
        // A node with a variable keeps its user, so this test may read its environment.
        node.environment.push(("_RJEM_MALLOC_CONF", "zero:false"));
    }
    let small = &machines.nodes[1];
    small.configure("[memory]\nbudget = \"320MiB\"\n");
    let config = fs::read_to_string(small.config()).unwrap();
    fs::write(small.config(), config.replace("disk_reserve = \"1MiB\"\n", "")).unwrap();
    machines.start(3);
    let (large, small) = (&machines.nodes[0], &machines.nodes[1]);

    wait_until(TIMEOUT, "the small node reports its memory", || {
        let (_, text, _) = large.run(&["status"]);
        let is_shown = text.contains("memory of n2: ") && text.contains("(from the setting)");
        is_shown.then_some(()).ok_or(text)
    })
    .unwrap();
    let status = small.json(&["status", "--json"]).unwrap();
    assert_eq!(status["memory"][0]["budget_bytes"], 320 << 20);
    assert_eq!(status["memory"][0]["pool_bytes"], 176 << 20);
    assert!(!status["problems"].to_string().contains("memory"), "{status}");
    let environment = fs::read(format!("/proc/{}/environ", status["pid"])).unwrap();
    let environment = String::from_utf8_lossy(&environment);
    for expected in ["=narenas:1,", ",zero:false", "MALLOC_ARENA_MAX=1"] {
        assert!(environment.contains(expected), "{expected}");
    }

    let disk = |name: &str| status["node"][name].as_u64().unwrap();
    let reserve_min = (disk("disk_free_bytes") / 200).max(512 << 20);
    assert!(disk("disk_reserve_bytes") >= reserve_min, "{status}");
}
