//! Tests of requests and replies.

use std::{sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use mailrook_transport::{ClusterNetwork, ITEM_BYTES_MAX, NodeCallError, TrafficClass};
use mailrook_types::NodeId;
use tokio::time::{Instant, timeout};

use crate::{
    rig::{PATIENCE, cluster, pair, soon},
    slow_clock::SlowClock,
};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_answer_each_other_in_each_class() {
    let nodes = cluster(3).await;
    for from in &nodes {
        for to in nodes.iter().filter(|to| to.id != from.id) {
            for class in TrafficClass::ALL {
                let answer = from.ask(to, class, "who").await;
                assert_eq!(answer, Ok(from.id.to_string()));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_get_their_own_replies() {
    let (one, two) = pair().await;
    let calls = (0..3000).map(|n| {
        let (one, two) = (&one, &two);
        async move {
            let answer = one.ask(two, TrafficClass::Store, &format!("echo {n}")).await;
            assert_eq!(answer, Ok(n.to_string()));
        }
    });
    join_all(calls).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_and_panics_do_not_end_the_connection() {
    let (one, two) = pair().await;
    let refused = |cause: &str| Err(NodeCallError::Refused { to: NodeId(2), cause: cause.into() });
    let ask = |request| one.ask(&two, TrafficClass::Control, request);
    assert_eq!(ask("fail no room").await, refused("no room"));
    assert_eq!(ask("panic").await, refused("the request handler panicked"));
    assert_eq!(ask("echo still here").await, Ok("still here".into()));
    let mut stream = one
        .network
        .open_stream(NodeId(2), TrafficClass::Control, Bytes::from_static(b"panic"))
        .unwrap();
    assert_eq!(stream.incoming.recv().await, None);
    assert_eq!(ask("echo still here").await, Ok("still here".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_nodes_and_the_node_itself_are_unreachable() {
    let (one, _two) = pair().await;
    for (to, words) in [(9, "the node's address is unknown"), (1, "cannot connect to itself")] {
        let network = &one.network;
        let error =
            network.call(NodeId(to), TrafficClass::Store, Bytes::new(), soon()).await.unwrap_err();
        assert!(matches!(&error, NodeCallError::Unreachable { .. }), "{error}");
        assert!(error.to_string().contains(words), "{error}");
        assert!(network.open_stream(NodeId(to), TrafficClass::Store, Bytes::new()).is_err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn size_limits_of_requests_and_replies_apply() {
    let (one, two) = pair().await;
    let mut largest = b"len ".to_vec();
    largest.resize(ITEM_BYTES_MAX, b'x');
    let call = |request| one.network.call(two.id, TrafficClass::Bulk, request, soon());
    let answer = call(largest.clone().into()).await;
    assert_eq!(answer, Ok((ITEM_BYTES_MAX - 4).to_string().into()));
    let answer = call(format!("reply {ITEM_BYTES_MAX}").into()).await;
    assert_eq!(answer.map(|reply| reply.len()), Ok(ITEM_BYTES_MAX));

    largest.push(b'x');
    let error = call(largest.clone().into()).await.unwrap_err();
    assert!(matches!(&error, NodeCallError::Refused { .. }), "{error}");
    assert!(error.to_string().contains("the request is too large: 8388609 bytes"), "{error}");
    let error = call(format!("reply {}", ITEM_BYTES_MAX + 1).into()).await.unwrap_err();
    assert!(matches!(&error, NodeCallError::Refused { .. }), "{error}");
    assert!(error.to_string().contains("the reply is too large: 8388609 bytes"), "{error}");
    assert!(one.network.open_stream(two.id, TrafficClass::Bulk, largest.into()).is_err());
}

#[tokio::test]
async fn handler_continues_after_the_caller_gives_up() {
    let (one, two) = pair().await;
    // Both requests must be sent before their callers give up.
    let clock = SlowClock::start();
    let deadline = Instant::now() + Duration::from_millis(100);
    let wait = Bytes::from_static(b"wait");
    let answer = one.network.call(two.id, TrafficClass::Store, wait.clone(), deadline).await;
    assert!(matches!(answer, Err(NodeCallError::OutcomeUnknown { .. })), "{answer:?}");
    // The same when the future is dropped.
    let dropped = one.network.call(two.id, TrafficClass::Store, wait, soon());
    assert!(timeout(Duration::from_millis(50), dropped).await.is_err());
    drop(clock);
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
    let both = async {
        while two.handler.waited.load(Ordering::SeqCst) < 2 {
            two.handler.go.notify_one();
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, both).await.unwrap();
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo y").await, Ok("y".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_concurrency_limit_wait() {
    let (one, two) = pair().await;
    let wait = |n: usize| {
        one.network.call(two.id, TrafficClass::Store, format!("wait {n}").into(), soon())
    };
    let all = join_all((0..1500).map(wait));
    let letting = async {
        loop {
            two.handler.go.notify_one();
            tokio::task::yield_now().await;
        }
    };
    let answers = tokio::select! {
        answers = all => answers,
        () = letting => unreachable!(),
    };
    for (n, answer) in answers.into_iter().enumerate() {
        assert_eq!(answer, Ok(n.to_string().into()));
    }
    assert_eq!(two.handler.waited.load(Ordering::SeqCst), 1500);
}
