//! Push notifications as an event stream (RFC 8620 §7.3).
//!
//! An event's id is the mail state up to which the client has been notified, plus a digest of the
//! polled states. A client that reconnects to any node with its last id learns immediately whether
//! it missed anything.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::{Query, State},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use mailrook_store_api::{AccountWatch, Mailstore, StoreError};
use mailrook_types::{AccountId, ModSeq};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::{JmapState, JmapUser, Problem, polled_states::PolledStates};
use crate::{
    request_connection::RequestConnection,
    usage::{RequestKind, UsagePermit},
};

/// Data types whose states are the MODSEQ of the account.
const DATA_TYPES: [&str; 4] = ["Email", "Mailbox", "Thread", EMAIL_DELIVERY];

/// Type that changes only when an email is added, so that a client can ask for new mail alone (RFC 8621 §1.5).
const EMAIL_DELIVERY: &str = "EmailDelivery";

/// Maximum number of changed emails scanned for new ones. Beyond that, new mail is reported even if
/// there may be none.
const CHANGES_MAX: u32 = 100;

/// Bounds on the ping interval: no more expensive than the notifications, and within proxy
/// timeouts.
const PING_SECONDS: std::ops::RangeInclusive<u64> = 5..=900;

/// Polling interval for states that have no change notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Retry delay after a node was unreachable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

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
    let closes = match query.closeafter.as_str() {
        "state" => true,
        "no" => false,
        _ => {
            return Err(Problem::new(
                400,
                "closeafter has to be \"state\" or \"no\"",
            ));
        }
    };
    let permit = server.usage.begin(user.account, RequestKind::Events)?;
    let wanted: Vec<&str> = query.types.split(',').collect();
    let is_wanted = |name: &str| wanted.iter().any(|wanted| [name, "*"].contains(wanted));
    let types = DATA_TYPES.into_iter().filter(|name| is_wanted(name));
    let last = headers.get("last-event-id");
    let last = last.and_then(|id| id.to_str().ok()).unwrap_or_default();
    let (last, last_digest) = match last.split_once('-') {
        Some((state, digest)) => (state, Some(digest)),
        None => (last, None),
    };

    let mut changes = AccountChanges {
        mailstore: Arc::clone(&server.mailstore),
        account: user.account,
        watch: None,
        current: None,
        told: ModSeq::ZERO,
    };
    let current = changes.read().await;
    let current = current.map_err(|error| Problem::unavailable(&error))?;
    // A new client fetches the state itself; a reconnecting client is notified of what it missed.
    changes.told = last.parse().map_or(current, ModSeq);
    let mut polled = PolledStates::new(&server, server.accounts(&user), is_wanted);
    polled.take_changed().await;
    let has_missed = last_digest.is_some_and(|last| polled.digest().is_some_and(|now| now != last));
    if has_missed {
        polled.forget_told();
    }
    let ping = (query.ping > 0).then(|| {
        let seconds = query.ping.clamp(*PING_SECONDS.start(), *PING_SECONDS.end());
        Duration::from_secs(seconds)
    });
    let events = EventStream {
        changes,
        account: user.account.to_string(),
        types: types.collect(),
        closes,
        unchecked_since: None,
        polls_now: has_missed,
        polled,
        next_poll: Instant::now() + POLL_INTERVAL,
        ping,
        next_ping: Instant::now(),
        connection,
        is_begun: false,
        is_ended: false,
        _permit: permit,
    };
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        // Stop nginx from buffering the events.
        (header::HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    let revoked = Arc::clone(&server.logins).wait_for_revocation(user);
    let body = Body::from_stream(stream::unfold(events, EventStream::next).take_until(revoked));
    Ok((headers, body).into_response())
}

/// Watches an account for changes, across node failures.
struct AccountChanges {
    mailstore: Arc<dyn Mailstore>,
    account: AccountId,
    /// Change watch on the account; `None` after the node that served it became unreachable.
    watch: Option<AccountWatch>,
    /// Latest state; `None` if notifications may have been missed.
    current: Option<ModSeq>,
    /// State that the client knows.
    told: ModSeq,
}

impl AccountChanges {
    /// Reads the account's current MODSEQ. The watch is set up first, so that no later change is
    /// missed.
    async fn read(&mut self) -> Result<ModSeq, StoreError> {
        if self.watch.is_none() {
            self.watch = Some(self.mailstore.watch_account(self.account).await?);
        }
        let changes = self.mailstore.account_changes(self.account, ModSeq::MAX);
        let changes = changes.await?;
        let state = changes.map_or(ModSeq::ZERO, |changes| changes.modseq);
        self.current = Some(state);
        Ok(state)
    }

    /// Waits until the account has a MODSEQ that the client has not seen. Cancel-safe.
    async fn next(&mut self) -> ModSeq {
        loop {
            match (self.current, &mut self.watch) {
                (Some(state), _) if state > self.told => {
                    self.told = state;
                    return state;
                }
                (Some(_), Some(watch)) => match watch.wait_for_change().await {
                    Ok(state) => self.current = state,
                    Err(_) => {
                        (self.current, self.watch) = (None, None);
                        sleep(RETRY_PAUSE).await;
                    }
                },
                _ => {
                    if self.read().await.is_err() {
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }

    /// True if emails may have been added after a state.
    async fn may_have_new_emails(&self, since: ModSeq) -> bool {
        let changes = self
            .mailstore
            .email_changes(self.account, since, CHANGES_MAX);
        match changes.await {
            Ok(Some(changes)) => !changes.created.is_empty() || !changes.is_complete,
            // Assume new mail; the client will check.
            Ok(None) | Err(_) => true,
        }
    }
}

struct EventStream {
    changes: AccountChanges,
    account: String,
    types: Vec<&'static str>,
    closes: bool,
    /// State from which to check for new mail, if a check is pending.
    unchecked_since: Option<ModSeq>,
    polled: PolledStates,
    /// True if the polled states may have changed.
    polls_now: bool,
    next_poll: Instant,
    ping: Option<Duration>,
    next_ping: Instant,
    connection: RequestConnection,
    is_begun: bool,
    is_ended: bool,
    _permit: UsagePermit,
}

impl EventStream {
    /// Returns the next chunk of the stream.
    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, EventStream)> {
        if self.is_ended {
            return None;
        }
        if !std::mem::replace(&mut self.is_begun, true) {
            // This also shows the client that the stream is open. No blank line follows, because
            // the jmap-client crate treats an event without data as malformed.
            return Some((Ok(format!("retry: {RECONNECT_MS}\n").into()), self));
        }
        let ping = self.ping;
        let text = loop {
            let (next_ping, next_poll) = (self.next_ping, self.next_poll);
            let told = self.changes.told;
            if let Some(since) = self.unchecked_since.take()
                && self.changes.may_have_new_emails(since).await
            {
                break self.state_event(states(&[EMAIL_DELIVERY], told), told);
            }
            if std::mem::take(&mut self.polls_now) {
                let changed = self.polled.take_changed().await;
                if !changed.is_empty() {
                    self.is_ended = self.closes;
                    break self.state_event(changed, told);
                }
            }
            tokio::select! {
                biased;
                () = self.connection.clone().wait_for_end() => return None,
                state = self.changes.next(), if !self.types.is_empty() || !self.polled.is_empty() => {
                    self.polls_now = !self.closes;
                    let mut others = self.types.clone();
                    others.retain(|name| *name != EMAIL_DELIVERY);
                    if !self.closes && !others.is_empty() && others.len() < self.types.len() {
                        // The change is sent before checking for new mail. A client that
                        // disconnects in between gets both on reconnect, because this event carries
                        // the earlier state's id.
                        self.unchecked_since = Some(told);
                        break self.state_event(states(&others, state), told);
                    }
                    let mut changed = states(&self.changed_types(told).await, state);
                    if self.closes {
                        changed.extend(self.polled.take_changed().await);
                    }
                    if !changed.is_empty() {
                        self.is_ended = self.closes;
                        break self.state_event(changed, state);
                    }
                }
                () = sleep_until(next_poll), if !self.polled.is_empty() => {
                    self.next_poll = Instant::now() + POLL_INTERVAL;
                    self.polls_now = true;
                }
                () = sleep_until(next_ping), if ping.is_some() => {
                    if let Some(interval) = ping {
                        self.next_ping = Instant::now() + interval;
                        break format!("event: ping\ndata: {}\n\n", json!({"interval": interval.as_secs()}));
                    }
                }
            }
        };
        Some((Ok(text.into()), self))
    }

    /// Subscribed types that have changed since a state.
    async fn changed_types(&self, since: ModSeq) -> Vec<&'static str> {
        let mut types = self.types.clone();
        if types.contains(&EMAIL_DELIVERY) && !self.changes.may_have_new_emails(since).await {
            types.retain(|name| *name != EMAIL_DELIVERY);
        }
        types
    }

    fn state_event(&self, changed: Map<String, Value>, id: ModSeq) -> String {
        let change = json!({"@type": "StateChange", "changed": {&*self.account: changed}});
        let digest = self.polled.digest().map(|digest| format!("-{digest}"));
        let digest = digest.unwrap_or_default();
        format!("event: state\nid: {id}{digest}\ndata: {change}\n\n")
    }
}

/// States of the mail data types, which all equal the account's state.
fn states(types: &[&str], state: ModSeq) -> Map<String, Value> {
    let types = types.iter();
    types
        .map(|name| ((*name).to_owned(), json!(state.to_string())))
        .collect()
}
