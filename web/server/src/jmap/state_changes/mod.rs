//! The changes that are pushed to a user (RFC 8620 §7.1): the common source for the event stream, the
//! WebSocket and push subscriptions.
//!
//! Each change comes with a *push state*, `MODSEQ[-[POLLED][~SHARED]]`: the state of the user's own
//! mail up to which the client has been notified, and digests of the polled states and of the
//! states of shared accounts. A client that returns to any node with its last push state learns
//! immediately whether it missed anything.
//!
//! States are read only when the consumer asks for the next change, so a slow consumer gets fewer
//! changes and nothing is queued.

mod own_account;
mod shared_accounts;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream, stream::BoxStream};
use mailrook_auth::RequestUser;
use mailrook_store_api::StoreError;
use mailrook_types::ModSeq;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep_until};

use super::{JmapServer, polled_states::PolledStates};
use own_account::{MailboxScope, OwnAccount};
use shared_accounts::SharedAccounts;

/// Data types whose states are the MODSEQ of the user's own account.
const MAIL_TYPES: [&str; 3] = ["Email", "Mailbox", "Thread"];

/// Type that changes only when an email is added, so that a client can ask for new mail alone (RFC 8621 §1.5).
const EMAIL_DELIVERY: &str = "EmailDelivery";

/// Mailrook's type for unread mail that arrives in the user's own inbox. Browsers expect a
/// notification for every push, and `EmailDelivery` also changes for drafts and spam. Only clients
/// that name this type get it, because some cannot parse an unknown one.
const INBOX_DELIVERY: &str = "InboxDelivery";

/// Polling interval for states that have no change notifications, for a connected client.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Polling interval for a push subscription, as one node may serve very many subscriptions.
const SUBSCRIPTION_POLL_INTERVAL: Duration = Duration::from_secs(900);

/// Consumer of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consumer {
    /// Open connection, which gets each part of a change as soon as it is known.
    Stream,
    /// Request that ends after the first change, which must therefore be complete.
    LongPoll,
    /// Push subscription.
    Subscription,
}

/// New states of the data types that have changed.
pub(super) struct StateChange {
    /// States by account id and data type. An account that the user can no longer access is listed
    /// without states.
    pub(super) changed: Map<String, Value>,
    /// Push state from which a client resumes after this change.
    pub(super) push_state: String,
    /// True if the change reports incoming mail. Set only for a [`Consumer::Subscription`].
    pub(super) is_delivery: bool,
}

impl StateChange {
    /// Returns the `StateChange` object.
    pub(super) fn to_json(&self) -> Value {
        json!({"@type": "StateChange", "changed": self.changed})
    }
}

/// Starts following the data types that a client names, or all. Changes since `push_state` come
/// first; without one, the client is expected to fetch the current states itself. The stream never
/// ends: its consumer must drop it when the user's login is revoked.
pub(super) async fn follow(
    server: &Arc<JmapServer>,
    user: &RequestUser,
    types: Option<&[String]>,
    push_state: Option<&str>,
    consumer: Consumer,
) -> Result<BoxStream<'static, StateChange>, StoreError> {
    let is_named = |name: &str| types.is_some_and(|types| types.iter().any(|named| named == name));
    let is_wanted = |name: &str| match name {
        INBOX_DELIVERY => is_named(name),
        _ => types.is_none() || is_named("*") || is_named(name),
    };
    let wanted = |names: &[&'static str]| -> Vec<&'static str> {
        names.iter().copied().filter(|name| is_wanted(name)).collect()
    };
    let last = push_state.filter(|text| !text.is_empty()).map(PushState::parse);
    let since = last.as_ref().and_then(|last| last.mail);
    let own = OwnAccount::open(Arc::clone(&server.mailstore), user.account, since).await?;

    let mut polled = PolledStates::new(server, server.accounts(user), is_wanted);
    polled.take_changed().await;
    let last_polled = last.as_ref().and_then(|last| last.polled);
    let has_missed = last_polled.is_some_and(|last| polled.digest().is_some_and(|now| now != last));
    if has_missed {
        polled.forget_told();
    }

    let mail_types = wanted(&MAIL_TYPES);
    let shared_types = [mail_types.clone(), wanted(&[EMAIL_DELIVERY])].concat();
    let mut shared = SharedAccounts::new(server, user.account, shared_types, consumer);
    shared.take_changed().await;
    if last.is_some_and(|last| last.shared != shared.digest().as_deref()) {
        shared.forget_told();
    }

    let changes = StateChanges {
        consumer,
        mail_types,
        delivery_types: wanted(&[EMAIL_DELIVERY, INBOX_DELIVERY]),
        is_mail_due: false,
        reported: own.state(),
        own,
        polled,
        is_poll_due: has_missed,
        next_poll: Instant::now() + consumer.poll_interval(),
        shared,
    };
    let next = |mut changes: StateChanges| async move { Some((changes.next().await, changes)) };
    Ok(stream::unfold(changes, next).boxed())
}

impl Consumer {
    fn poll_interval(self) -> Duration {
        match self {
            Consumer::Stream | Consumer::LongPoll => POLL_INTERVAL,
            Consumer::Subscription => SUBSCRIPTION_POLL_INTERVAL,
        }
    }
}

/// Parts of a push state that a client has sent.
struct PushState<'a> {
    mail: Option<ModSeq>,
    polled: Option<&'a str>,
    shared: Option<&'a str>,
}

impl<'a> PushState<'a> {
    fn parse(text: &'a str) -> PushState<'a> {
        let split = |text: &'a str, separator: char| match text.split_once(separator) {
            Some((first, second)) => (first, Some(second)),
            None => (text, None),
        };
        let (own, shared) = split(text, '~');
        let (mail, polled) = split(own, '-');
        PushState { mail: mail.parse().ok().map(ModSeq), polled, shared }
    }
}

struct StateChanges {
    consumer: Consumer,
    mail_types: Vec<&'static str>,
    delivery_types: Vec<&'static str>,
    own: OwnAccount,
    /// True if the mail types have not been reported in the account's latest state.
    is_mail_due: bool,
    /// MODSEQ up to which both the mail data types and new deliveries have been reported. A client
    /// that disconnects between the two notifications gets both again.
    reported: ModSeq,
    polled: PolledStates,
    /// True if the polled states may have changed.
    is_poll_due: bool,
    next_poll: Instant,
    shared: SharedAccounts,
}

impl StateChanges {
    async fn next(&mut self) -> StateChange {
        loop {
            let since = self.reported;
            let own = self.take_own().await;
            let mut changed = Map::new();
            if !self.is_ready(&own) {
                changed = self.shared.take_changed().await;
            }
            // `EmailDelivery` also changes for the user's drafts and sent mail.
            let is_reported = own.contains_key(INBOX_DELIVERY)
                || changed.values().any(|shared| shared.get(EMAIL_DELIVERY).is_some());
            let is_delivery = self.consumer == Consumer::Subscription
                && (is_reported
                    || (own.contains_key(EMAIL_DELIVERY)
                        && self.own.may_have_new_unread(since, MailboxScope::All).await));
            if !own.is_empty() {
                changed.insert(self.own.account().to_string(), own.into());
            }
            if !changed.is_empty() {
                let push_state = self.push_state();
                return StateChange { changed, push_state, is_delivery };
            }
            self.wait().await;
        }
    }

    /// True if these states are to be sent without waiting for further reads.
    fn is_ready(&self, states: &Map<String, Value>) -> bool {
        self.consumer == Consumer::Stream && !states.is_empty()
    }

    /// Returns unreported states of the user's own account, the cheapest first.
    async fn take_own(&mut self) -> Map<String, Value> {
        let state = self.own.state();
        let entry = |name: &str| (name.to_owned(), json!(state.to_string()));
        let mut states = Map::new();
        if std::mem::take(&mut self.is_mail_due) {
            states.extend(self.mail_types.iter().map(|name| entry(name)));
        }
        if self.reported < state && (self.delivery_types.is_empty() || !self.is_ready(&states)) {
            for name in self.delivery_types.clone() {
                let has_changed = match name {
                    INBOX_DELIVERY => {
                        self.own.may_have_new_unread(self.reported, MailboxScope::Inbox).await
                    }
                    _ => self.own.may_have_new_emails(self.reported).await,
                };
                states.extend(has_changed.then(|| entry(name)));
            }
            self.reported = state;
        }
        if !self.is_ready(&states) && std::mem::take(&mut self.is_poll_due) {
            states.extend(self.polled.take_changed().await);
        }
        states
    }

    /// Waits until something may have changed.
    async fn wait(&mut self) {
        tokio::select! {
            () = self.own.wait_for_change() => (self.is_mail_due, self.is_poll_due) = (true, true),
            () = self.shared.wait_for_change() => {}
            () = sleep_until(self.next_poll), if !self.polled.is_empty() => {
                self.next_poll = Instant::now() + self.consumer.poll_interval();
                self.is_poll_due = true;
            }
        }
    }

    fn push_state(&self) -> String {
        let shared = self.shared.digest().map(|digest| format!("~{digest}"));
        let digests: String = self.polled.digest().into_iter().chain(shared).collect();
        // Nodes of the previous release read the MODSEQ up to a hyphen.
        match digests.is_empty() {
            true => self.reported.to_string(),
            false => format!("{}-{digests}", self.reported),
        }
    }
}

/// Returns a short digest of states, for a push state.
pub(super) fn digest_of(states: &Value) -> String {
    blake3::hash(states.to_string().as_bytes()).to_hex()[..16].to_owned()
}
