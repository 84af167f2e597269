//! Tests of streams: order, windows and ends.

use std::time::Duration;

use bytes::Bytes;
use mailrook_transport::{
    ClusterNetwork, ITEM_BYTES_MAX, NodeChannel, STREAM_ITEMS_MAX, TrafficClass,
};
use tokio::time::timeout;

use crate::rig::{Node, PATIENCE, pair};

fn open(from: &Node, to: &Node, class: TrafficClass, request: &'static str) -> NodeChannel {
    from.network.open_stream(to.id, class, Bytes::from_static(request.as_bytes())).unwrap()
}

async fn next(stream: &mut NodeChannel) -> Option<Bytes> {
    timeout(PATIENCE, stream.incoming.recv()).await.expect("no item")
}

#[tokio::test(flavor = "multi_thread")]
async fn items_arrive_in_order_before_the_end() {
    let (one, two) = pair().await;
    let NodeChannel { outgoing, mut incoming } = open(&one, &two, TrafficClass::Store, "echo");
    let sending = tokio::spawn(async move {
        for n in 0..2000u32 {
            // Items of all lengths, including an empty one.
            let mut item = n.to_be_bytes().to_vec();
            item.resize((n as usize * 37) % 50_000, 0);
            outgoing.send(item.into()).await.unwrap();
        }
    });
    for n in 0..2000u32 {
        let item = timeout(PATIENCE, incoming.recv()).await.unwrap().unwrap();
        let mut expected = n.to_be_bytes().to_vec();
        expected.resize((n as usize * 37) % 50_000, 0);
        assert!(item == expected, "item {n}");
    }
    assert_eq!(incoming.recv().await, None);
    sending.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn largest_items_are_accepted() {
    let (one, two) = pair().await;
    let NodeChannel { outgoing, mut incoming } = open(&one, &two, TrafficClass::Bulk, "echo");
    let sending = tokio::spawn(async move {
        for n in 0..4u8 {
            outgoing.send(vec![n; ITEM_BYTES_MAX].into()).await.unwrap();
            // Small items in between, whose credit is not returned at once.
            outgoing.send(vec![n; 1].into()).await.unwrap();
        }
    });
    for n in 0..4u8 {
        let item = timeout(PATIENCE, incoming.recv()).await.unwrap().unwrap();
        assert!(item.len() == ITEM_BYTES_MAX && item.iter().all(|byte| *byte == n));
        let item = timeout(PATIENCE, incoming.recv()).await.unwrap().unwrap();
        assert_eq!(item[..], [n]);
    }
    sending.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn too_long_item_ends_only_its_stream() {
    let (one, two) = pair().await;
    let mut stream = open(&one, &two, TrafficClass::Store, "echo");
    stream.outgoing.send(vec![0; ITEM_BYTES_MAX + 1].into()).await.unwrap();
    assert_eq!(next(&mut stream).await, None);
    timeout(PATIENCE, stream.outgoing.closed()).await.unwrap();
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
}

/// Sends until the stream takes no more items, and returns their number. A pause counts as the end
/// only after `window` items.
async fn fill(stream: &NodeChannel, item: Bytes, window: usize) -> usize {
    let limit = |sent: usize| match sent < window {
        true => PATIENCE,
        false => Duration::from_millis(300),
    };
    let mut sent = 0;
    while let Ok(done) = timeout(limit(sent), stream.outgoing.send(item.clone())).await {
        done.unwrap();
        sent += 1;
        assert!(sent < 1000, "without bound");
    }
    sent
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_consumer_delays_only_its_own_sender() {
    let (one, two) = pair().await;
    let slow = open(&one, &two, TrafficClass::Store, "keep");
    let small = fill(&slow, Bytes::from_static(b"x"), STREAM_ITEMS_MAX).await;
    // The window, and a few items buffered on either side.
    assert!((STREAM_ITEMS_MAX..STREAM_ITEMS_MAX + 10).contains(&small), "{small}");
    let large = open(&one, &two, TrafficClass::Store, "keep");
    let sent = fill(&large, vec![0; 1 << 20].into(), 4).await;
    // 4 MiB in the window, and a few items buffered on either side.
    assert!((4..14).contains(&sent), "{sent}");

    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
    let mut other = open(&one, &two, TrafficClass::Store, "echo");
    for _ in 0..100 {
        other.outgoing.send(Bytes::from_static(b"y")).await.unwrap();
        assert_eq!(next(&mut other).await.unwrap(), "y");
    }

    let mut kept = vec![two.handler.kept().await, two.handler.kept().await];
    drop((slow, large));
    let mut taken = Vec::new();
    for stream in &mut kept {
        let mut items = 0;
        while next(stream).await.is_some() {
            items += 1;
        }
        taken.push(items);
    }
    taken.sort_unstable();
    let mut both = vec![small, sent];
    both.sort_unstable();
    assert_eq!(taken, both);
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_receiver_stops_the_sender() {
    let (one, two) = pair().await;
    let stream = open(&one, &two, TrafficClass::Store, "keep");
    let kept = two.handler.kept().await;
    let NodeChannel { outgoing, incoming } = kept;
    drop(incoming);
    timeout(PATIENCE, stream.outgoing.closed()).await.unwrap();
    // The other direction is still open.
    outgoing.send(Bytes::from_static(b"x")).await.unwrap();
    let mut stream = stream;
    assert_eq!(next(&mut stream).await.unwrap(), "x");
    drop(stream.incoming);
    timeout(PATIENCE, outgoing.closed()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_breaks_at_both_ends_with_its_connection() {
    let (one, two) = pair().await;
    let mut here = open(&one, &two, TrafficClass::Store, "keep");
    let mut there = two.handler.kept().await;
    let waiting = one.ask(&two, TrafficClass::Store, "wait");
    let closing = async {
        two.handler.began.notified().await;
        one.network.remove_node(two.id);
    };
    let (answer, ()) = tokio::join!(waiting, closing);
    assert!(
        answer.as_ref().is_err_and(|error| error.to_string().contains("the peer was removed")),
        "{answer:?}"
    );
    assert_eq!(next(&mut here).await, None);
    assert_eq!(next(&mut there).await, None);
    timeout(PATIENCE, here.outgoing.closed()).await.unwrap();
    timeout(PATIENCE, there.outgoing.closed()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn many_streams_share_a_connection() {
    let (one, two) = pair().await;
    let mut streams: Vec<_> =
        (0..500).map(|_| open(&one, &two, TrafficClass::Store, "echo")).collect();
    for (n, stream) in streams.iter().enumerate() {
        stream.outgoing.send(n.to_string().into()).await.unwrap();
    }
    for (n, stream) in streams.iter_mut().enumerate() {
        assert_eq!(next(stream).await.unwrap(), n.to_string());
    }
}
