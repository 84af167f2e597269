//! Push notifications as an event stream (RFC 8620 §7.3). An event's id is its push state
//! ([`state_changes`]).

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::{Query, State},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream, stream::BoxStream};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::{
    JmapState, JmapUser, Problem,
    state_changes::{self, Consumer, StateChange},
};
use crate::usage::{RequestKind, UsagePermit};

/// Bounds on the ping interval: no more expensive than the notifications, and within proxy
/// timeouts.
const PING_SECONDS: std::ops::RangeInclusive<u64> = 5..=900;

/// Delay before a browser reconnects after the stream ends. Short, for quick failover to another
/// node.
const RECONNECT_MS: u32 = 500;

#[derive(Deserialize)]
pub(super) struct EventsQuery {
    /// Comma-separated data types, or `*`.
    types: String,
    /// `state` to close after the first event, or `no`.
    closeafter: String,
    /// Seconds between pings; 0 for none.
    ping: u64,
}

/// Streams events until the client disconnects, or its session or connection must end.
pub(super) async fn events(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, connection }: JmapUser,
    Query(query): Query<EventsQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let (consumer, changes_max) = match query.closeafter.as_str() {
        "state" => (Consumer::LongPoll, 1),
        "no" => (Consumer::Stream, usize::MAX),
        _ => {
            return Err(Problem::new(400, "closeafter must be \"state\" or \"no\""));
        }
    };
    let permit = server.usage.begin(user.account, RequestKind::Events)?;
    let types: Vec<String> = query.types.split(',').map(str::to_owned).collect();
    let last = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let changes = state_changes::follow(&server, &user, Some(&types), last, consumer).await;
    let changes = changes.map_err(|error| Problem::unavailable(&error))?;
    let ping = (query.ping > 0).then(|| {
        let seconds = query.ping.clamp(*PING_SECONDS.start(), *PING_SECONDS.end());
        Duration::from_secs(seconds)
    });
    let events = EventStream {
        changes: changes.take(changes_max).boxed(),
        ping,
        next_ping: Instant::now(),
        _permit: permit,
    };
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Stop nginx from buffering the events.
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    // This also shows the client that the stream is open. No blank line follows, because the
    // jmap-client crate treats an event without data as malformed.
    let opening = stream::iter([format!("retry: {RECONNECT_MS}\n")]);
    let events = stream::unfold(events, EventStream::next).take_until(connection.wait_for_end());
    let revoked = Arc::clone(&server.logins).wait_for_revocation(user);
    let texts = opening.chain(events).take_until(revoked);
    Ok((headers, Body::from_stream(texts.map(Ok::<_, Infallible>))).into_response())
}

struct EventStream {
    changes: BoxStream<'static, StateChange>,
    ping: Option<Duration>,
    next_ping: Instant,
    _permit: UsagePermit,
}

impl EventStream {
    /// Returns the next event.
    async fn next(mut self) -> Option<(String, EventStream)> {
        let text = tokio::select! {
            biased;
            change = self.changes.next() => {
                let change = change?;
                format!("event: state\nid: {}\ndata: {}\n\n", change.push_state, change.to_json())
            }
            () = sleep_until(self.next_ping), if self.ping.is_some() => {
                let interval = self.ping?;
                self.next_ping = Instant::now() + interval;
                format!("event: ping\ndata: {}\n\n", json!({"interval": interval.as_secs()}))
            }
        };
        Some((text, self))
    }
}
