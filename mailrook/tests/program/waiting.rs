//! A node reports its state at any time: while it waits for the others, is cut off from them, or
//! stops.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use mailrook_test_wait::wait_until;
use serde_json::Value;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, http},
};

/// Returns the answer to a request that must not wait for a directory without a quorum.
///
/// Two such requests in a row must overtake one query that does wait. That never happens if they
/// wait for the same timeout, and a busy machine only delays it.
fn overtaking_a_query<T>(node: &Node, what: &str, ask: impl Fn() -> T) -> T {
    let mut answer = None;
    wait_until(TIMEOUT, what, || {
        let mut query = node.begin(&["domain", "list"]);
        ask();
        answer = Some(ask());
        let ended = query.try_wait().unwrap();
        let _ = query.kill();
        query.wait().unwrap();
        match ended {
            None => Ok(()),
            Some(status) => Err(format!("the query of the directory ended first ({status})")),
        }
    })
    .unwrap();
    answer.unwrap()
}

/// Fails if a request to a starting node has waited for the store's timeout of 20 seconds. Such a
/// node refuses all queries, so there is none to overtake.
///
/// Counts the ticks of a timer meanwhile: a stall of the machine, however long, is a single tick.
fn without_timeout<T>(what: &str, ask: impl FnOnce() -> T) -> T {
    const TICK: Duration = Duration::from_millis(250);
    const TICKS_MAX: u32 = 60;
    let (asking, answered) = mpsc::channel::<()>();
    let timer = thread::spawn(move || {
        let mut ticks = 0_u32;
        while answered.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            ticks += 1;
        }
        ticks
    });
    let answer = ask();
    drop(asking);
    let ticks = timer.join().unwrap();
    assert!(ticks < TICKS_MAX, "{what} took {ticks} ticks of {TICK:?}");
    answer
}

fn greeting(node: &Node, service: &str) -> String {
    without_timeout(service, || Session::open(node.port(service)).1)
}

/// After a power failure, one of three nodes is up.
#[test]
#[ignore = "needs --system"]
fn node_starting_without_quorum_is_live_but_not_ready() {
    let mut machines = Machines::new(3);
    machines.start(3);
    let nodes = &mut machines.nodes;
    for node in &mut *nodes {
        node.kill();
    }
    let asked = &mut nodes[0];
    asked.serve();
    asked.until_not_ready("waiting for the cluster's directory: ");
    let (code, said) = without_timeout("livez", || http(asked.port("http"), "/livez"));
    assert_eq!((code, said.as_str()), (200, "live\n"));
    let (_, figures) = without_timeout("metrics", || http(asked.port("http"), "/metrics"));
    assert!(figures.contains("\nmailrook_ready 0\n"), "{figures}");
    for (service, begins) in [
        ("smtp", "421 4.3.2 "),
        ("imap", "* BYE [UNAVAILABLE] "),
        ("pop3", "-ERR [SYS/TEMP] "),
        ("managesieve", "BYE (TRYLATER) "),
    ] {
        for _ in 0..3 {
            let greeting = greeting(asked, service);
            assert!(greeting.starts_with(begins), "{service}: {greeting}");
        }
    }

    let status = without_timeout("status", || asked.json(&["status", "--json"])).unwrap();
    assert_eq!(status["ready"], false);
    let known = &status["cluster_unreached"];
    assert_eq!(known["nodes"].as_array().unwrap().len(), 2, "{known}");
    assert_eq!(known["nodes"][0]["link"], "refused", "{known}");
    assert_eq!(known["replicas"].as_array().unwrap().len(), 3, "{known}");
    let text = asked.done(&["status"]);
    assert!(text.contains("waiting for the cluster's directory"), "{text}");
    assert!(text.contains("\nmeta ") && text.contains("n2"), "{text}");
    let (code, _, said) = without_timeout("domain list", || asked.run(&["domain", "list"]));
    assert_eq!(code, 3, "{said}");
    assert!(said.contains("not ready: waiting for the cluster's"), "{said}");

    nodes[1].serve();
    nodes[0].until_ready();
    assert!(greeting(&nodes[0], "smtp").starts_with("220 "));
    nodes[0].done(&["domain", "add", "example.test"]);
}

#[test]
#[ignore = "needs --system"]
fn node_waiting_for_quorum_can_be_stopped() {
    let mut machines = Machines::new(2);
    machines.nodes[0].done(&["cluster", "init"]);
    machines.nodes[0].serve();
    machines.join(1, 0);
    let nodes = &mut machines.nodes;
    nodes[1].until_ready();
    nodes[0].kill();
    nodes[1].kill();
    nodes[1].serve();
    nodes[1].until_not_ready("directory");
    nodes[1].done(&["stop"]);
    assert_eq!(nodes[1].end(), Some(1));
    assert!(nodes[1].log().contains("stopped during startup"));
}

#[test]
#[ignore = "needs --system"]
fn node_without_quorum_answers_status_from_local_state() {
    let mut machines = Machines::new(3);
    machines.start(3);
    let nodes = &mut machines.nodes;
    nodes[0].kill();
    nodes[1].kill();
    let asked = &nodes[2];
    // Its replicas may still name a leader that is gone.
    asked.until_not_ready("the cluster's directory has not responded for ");
    let status = overtaking_a_query(asked, "status", || asked.json(&["status", "--json"])).unwrap();
    assert_eq!(status["cluster"], Value::Null, "{status}");
    let known = &status["cluster_unreached"];
    let error = known["error"].as_str().unwrap();
    assert!(error.contains("directory is unreachable: "), "{error}");
    let gone = |node: &&Value| node["link"] == "refused";
    let others = known["nodes"].as_array().unwrap();
    assert_eq!(others.iter().filter(gone).count(), 2, "{known}");
    let (code, _, said) = overtaking_a_query(asked, "node list", || asked.run(&["node", "list"]));
    assert_eq!(code, 3, "{said}");
    assert!(said.contains("directory is unreachable"), "{said}");
    assert!(said.contains("n1 (127.0.0.1:"), "{said}");
}

/// A load balancer should avoid a node that could only reply "try later".
#[test]
#[ignore = "needs --system"]
fn node_without_replicas_reports_an_unreachable_directory_as_not_ready() {
    // Said only if nothing worse is to be said.
    const DRAINING: &str = "draining";
    let mut machines = Machines::new(4);
    machines.start(3);
    machines.join(3, 0);
    let nodes = &mut machines.nodes;
    nodes[0].done(&["node", "drain", "n4"]);
    nodes[0].until_copies(&["n1", "n2", "n3"]);
    nodes[3].until_not_ready(DRAINING);
    wait_until(TIMEOUT, "no copies", || {
        let status = nodes[3].json(&["status", "--json"])?;
        match status["node"]["groups"].as_array().map(Vec::len) {
            Some(0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .unwrap();
    nodes[0].kill();
    nodes[1].kill();
    nodes[3].until_not_ready("the cluster's directory has not responded for ");
    nodes[0].serve();
    nodes[3].until_not_ready(DRAINING);
}

/// A load balancer must notice the stop before clients do.
#[test]
#[ignore = "needs --system"]
fn stopping_node_fails_readiness_before_it_closes_listeners() {
    const SHORT_PAUSE: Duration = Duration::from_secs(2);
    let mut machines = Machines::new(3);
    machines.nodes[0].configure("stop_pause = \"10m\"\n");
    machines.nodes[1].configure("stop_pause = \"2s\"\n");
    machines.start(3);
    let nodes = &mut machines.nodes;
    nodes[0].until_ready();
    nodes[0].done(&["stop"]);
    nodes[0].until_not_ready("stopping");
    // Other nodes lead already, and new clients are served.
    wait_until(TIMEOUT, "others lead", || {
        let status = nodes[1].json(&["status", "--json"])?;
        let groups = status["cluster"]["groups"].as_array().ok_or("no groups")?;
        let leads = |group: &&Value| group["leader"] == "n1" || group["leader"] == Value::Null;
        match groups.iter().find(leads) {
            None => Ok(()),
            Some(group) => Err(group.to_string()),
        }
    })
    .unwrap();
    assert!(greeting(&nodes[0], "smtp").starts_with("220 "));

    // The process ends once the pause is over.
    let begun = Instant::now();
    nodes[1].done(&["stop"]);
    assert_eq!(nodes[1].end(), Some(0));
    assert!(begun.elapsed() >= SHORT_PAUSE);
}
