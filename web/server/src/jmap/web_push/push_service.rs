//! Requests to push services (RFC 8030 §5).

use std::{
    sync::atomic::Ordering,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use hyper::{HeaderMap, StatusCode, header, header::HeaderValue};
use mailrook_types::Timestamp;
use serde_json::{Map, Value, json};

use super::{WebPush, encryption::PLAINTEXT_BYTES_MAX, subscription::Subscription};
use crate::{GuardedClient, OutboundError, jmap::state_changes::StateChange};

/// Time for which a push service keeps a change for a device that is offline.
const CHANGE_TTL_SECONDS: u32 = 24 * 3600;

/// Time for which a push service keeps a verification message, which the client is waiting for.
const VERIFICATION_TTL_SECONDS: u32 = 3600;

/// Status and header of a push service's response.
type PostResult = Result<(StatusCode, HeaderMap), OutboundError>;

/// HTTP client for push services.
pub(in crate::jmap) trait PushTransport: Send + Sync {
    /// Returns the origin of a URL; `None` if it may not be requested.
    fn origin_of(&self, url: &str) -> Option<String>;

    /// Posts a message.
    fn post<'a>(
        &'a self,
        url: &'a str,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'a, PostResult>;
}

impl PushTransport for GuardedClient {
    fn origin_of(&self, url: &str) -> Option<String> {
        Some(self.check_https_url(url).ok()?.origin().ascii_serialization())
    }

    fn post<'a>(
        &'a self,
        url: &'a str,
        headers: HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'a, PostResult> {
        async move {
            let response = GuardedClient::post(self, url, headers, body).await?;
            Ok((response.status(), response.headers().clone()))
        }
        .boxed()
    }
}

/// Message for a device.
pub(super) struct PushMessage {
    json: String,
    ttl_seconds: u32,
    /// True if the message should wake a device in power-saving mode (RFC 8030 §5.3).
    is_urgent: bool,
    /// Accounts and data types that the message is about. A later message with the same subject
    /// replaces this one while the device is offline (RFC 8030 §5.4). Incoming mail has none,
    /// because FCM throttles replaceable messages.
    subject: Option<String>,
}

/// Result of a request to a push service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    /// The push service has accepted the message.
    Accepted,
    /// The push service no longer knows the subscription (RFC 8030 §7.3).
    Gone,
    /// The message may be retried, but not before the delay that the push service has requested.
    Failed(Duration),
}

impl PushMessage {
    pub(super) fn verification(object: &Value) -> PushMessage {
        PushMessage {
            json: object.to_string(),
            ttl_seconds: VERIFICATION_TTL_SECONDS,
            is_urgent: true,
            subject: None,
        }
    }

    /// Builds the push messages for a change: one, or several if its accounts do not fit in one.
    pub(super) fn of_change(mut change: StateChange) -> Vec<PushMessage> {
        let json = change.to_json().to_string();
        let is_delivery = change.is_delivery;
        if json.len() > PLAINTEXT_BYTES_MAX && change.changed.len() > 1 {
            let half = change.changed.len() / 2;
            let mut accounts = std::mem::take(&mut change.changed).into_iter();
            let first: Map<String, Value> = accounts.by_ref().take(half).collect();
            let part = |changed| StateChange { changed, push_state: String::new(), is_delivery };
            let halves = [first, accounts.collect()].map(part);
            return halves.into_iter().flat_map(PushMessage::of_change).collect();
        }
        let states = change.changed.values_mut().filter_map(Value::as_object_mut);
        for state in states.flat_map(Map::values_mut) {
            *state = Value::Null;
        }
        vec![PushMessage {
            json,
            ttl_seconds: CHANGE_TTL_SECONDS,
            is_urgent: is_delivery,
            subject: (!is_delivery).then(|| json!(change.changed).to_string()),
        }]
    }
}

impl WebPush {
    /// Sends a message once. The caller holds one of the node's request permits.
    pub(super) async fn send(&self, to: &Subscription, message: PushMessage) -> SendOutcome {
        let (transport, counters) = (&self.services.transport, &self.services.counters);
        // Only the origin is logged: the rest of the URL is a secret.
        let origin = transport.origin_of(&to.url).unwrap_or_default();
        let response = match self.build_request(to, &origin, message).await {
            Ok((headers, body)) => transport.post(&to.url, headers, body).await.map_err(text),
            Err(error) => Err(error),
        };
        let (error, delay) = match response {
            Ok((status, _)) if status.is_success() => {
                counters.accepted.fetch_add(1, Ordering::Relaxed);
                return SendOutcome::Accepted;
            }
            Ok((StatusCode::NOT_FOUND | StatusCode::GONE, _)) => {
                counters.gone.fetch_add(1, Ordering::Relaxed);
                return SendOutcome::Gone;
            }
            Ok((status, headers)) => (format!("status {status}"), retry_after(&headers)),
            Err(error) => (error, None),
        };
        counters.failed.fetch_add(1, Ordering::Relaxed);
        tracing::info!(service = origin, error, "cannot send a push message");
        SendOutcome::Failed(delay.unwrap_or_default())
    }

    async fn build_request(
        &self,
        to: &Subscription,
        origin: &str,
        message: PushMessage,
    ) -> Result<(HeaderMap, Bytes), String> {
        let key = self.key().await.map_err(text)?;
        let authorization =
            key.authorization(origin, &self.services.contact, Timestamp::now()).map_err(text)?;
        let urgency = if message.is_urgent { "high" } else { "normal" };
        let mut fields = vec![
            ("authorization", authorization),
            ("content-type", "application/json".to_owned()),
            ("ttl", message.ttl_seconds.to_string()),
            ("urgency", urgency.to_owned()),
        ];
        if let Some(subject) = message.subject {
            // The push service sees the topic, so it is keyed with a secret.
            let topic = blake3::hash(format!("{}{subject}", to.verification_code).as_bytes());
            fields.push(("topic", topic.to_hex()[..32].to_owned()));
        }
        let mut body = message.json.into_bytes();
        if let Some(keys) = &to.keys {
            body = keys.encrypt(&body).map_err(text)?;
            fields.push(("content-encoding", "aes128gcm".to_owned()));
        }
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.insert(name, HeaderValue::try_from(value).map_err(text)?);
        }
        Ok((headers, body.into()))
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

/// Parses `Retry-After`: seconds or a date (RFC 9110 §10.2.3).
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
    date.checked_sub(Timestamp::now().since_epoch())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_many_accounts_is_split_into_messages_that_fit() {
        let account = |number| (format!("a{number}"), json!({"Email": "x".repeat(100)}));
        let changed: Map<String, Value> = (0..200).map(account).collect();
        let change =
            StateChange { changed: changed.clone(), push_state: String::new(), is_delivery: false };
        let mut sent = Map::new();
        for message in PushMessage::of_change(change) {
            assert!(message.json.len() <= PLAINTEXT_BYTES_MAX);
            let object: Value = serde_json::from_str(&message.json).unwrap();
            sent.extend(object["changed"].as_object().unwrap().clone());
        }
        assert_eq!(sent, changed);
    }
}
