//! A user who looks up a colleague, at each node.

use serde_json::json;

use super::nodes::{COUNT, Nodes};

const USING: [&str; 2] = ["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:principals"];

pub fn colleagues_are_found_with_the_same_id_and_state_at_every_node(nodes: &Nodes) {
    let colleague = &nodes.account(2).user;
    let (local_part, _) = colleague.split_once('@').unwrap();
    let query = json!({"filter": {"text": local_part.to_uppercase()}, "limit": 10});
    let get = json!({"#ids": {"resultOf": "0", "name": "Principal/query", "path": "/ids"}});
    let calls = [("Principal/query", query), ("Principal/get", get)];
    let look_up = |node| {
        let mut jmap = nodes.jmap(node, 1);
        jmap.set_using(&USING);
        jmap.call(&calls).unwrap().remove(1)
    };
    let found = look_up(0);
    assert_eq!(found["list"].as_array().unwrap().len(), 1, "{found}");
    assert_eq!(found["list"][0]["email"], *colleague);
    assert_eq!(found["list"][0]["type"], "individual");
    for node in 1..COUNT {
        assert_eq!(look_up(node), found);
    }
}
