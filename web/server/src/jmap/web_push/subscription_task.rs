//! The task that sends the changes of one subscription.
//!
//! After each message, the push state is stored. A failure is handled like a takeover by another
//! node: the task follows the changes from that state again. No message is queued, so a retry
//! reports only what the user may still see.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::StreamExt;
use mailrook_auth::RequestUser;
use mailrook_pacing::Backoff;
use mailrook_shared_state::{Codec, Table, table_ids::PUSH};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Timestamp};
use tokio::time::{Instant, sleep};

use super::{
    WebPush,
    push_service::{PushMessage, SendOutcome},
    subscription::{LIFETIME_MAX, Subscription, Subscriptions},
};
use crate::jmap::{
    JmapServer,
    account_row::{self, account_key},
    state_changes::{self, Consumer, StateChange},
};

/// Average interval between the messages of a subscription. Changes in between are combined.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(5);

/// Number of messages that may follow the first in a burst, ignoring [`MESSAGE_INTERVAL`].
const BURST: u32 = 10;

/// Maximum delay after a failure, even if the push service asks for more.
const BACKOFF_MAX: Duration = Duration::from_secs(3600);

/// Backoff after failed pushes.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), BACKOFF_MAX);

/// Push state after the last message of each subscription.
const STATES: Table<Vec<u8>> = Table::new(PUSH, Codec::BYTES);

/// Sends the changes of one subscription.
pub(super) struct SubscriptionTask {
    server: Arc<JmapServer>,
    push: Arc<WebPush>,
    account: AccountId,
    id: String,
    backoff: Backoff,
    /// Rate limiter state: when the messages so far would have been sent at the average interval.
    paced_until: Instant,
}

/// Reason why the task stopped following the account's changes.
enum Interruption {
    /// The subscription or its login has ended.
    Ended,
    /// The push service has failed, and may have asked for a delay.
    Service(Duration),
    /// The store has failed.
    Store,
}

impl From<StoreError> for Interruption {
    fn from(error: StoreError) -> Interruption {
        tracing::debug!(%error, "cannot serve a push subscription");
        Interruption::Store
    }
}

impl SubscriptionTask {
    pub(super) fn new(
        server: &Arc<JmapServer>,
        push: &Arc<WebPush>,
        account: AccountId,
        id: String,
    ) -> SubscriptionTask {
        SubscriptionTask {
            server: Arc::clone(server),
            push: Arc::clone(push),
            account,
            id,
            backoff: BACKOFF,
            paced_until: Instant::now(),
        }
    }

    /// Serves the subscription until it ends, and removes it.
    pub(super) async fn run(mut self) {
        loop {
            let Err(interruption) = self.follow().await;
            let delay = match interruption {
                Interruption::Ended if self.remove().await.is_ok() => return,
                Interruption::Store => MESSAGE_INTERVAL,
                Interruption::Ended => self.backoff.next_delay(),
                Interruption::Service(asked) => asked.clamp(self.backoff.next_delay(), BACKOFF_MAX),
            };
            sleep(delay).await;
        }
    }

    async fn follow(&mut self) -> Result<Infallible, Interruption> {
        // Subscribe before the first check, so that no revocation is missed in between.
        let mut logins = self.server.logins.watch_logins(self.account);
        let (mut subscription, user) = self.current().await?;
        let state = match STATES.get(&*self.push.tables, &self.state_key()).await? {
            Some(stored) => String::from_utf8_lossy(&stored).into_owned(),
            None => subscription.first_state.to_string(),
        };
        let (types, consumer) = (subscription.types.as_deref(), Consumer::Subscription);
        let following = state_changes::follow(&self.server, &user, types, Some(&state), consumer);
        let mut changes = following.await?;
        loop {
            let left = subscription.expires.saturating_since(Timestamp::now());
            tokio::select! {
                Some(change) = changes.next() => self.send(change).await?,
                _ = logins.changed() => subscription = self.current().await?.0,
                () = sleep(left.max(MESSAGE_INTERVAL)) => subscription = self.current().await?.0,
            }
        }
    }

    /// Reads the subscription, and checks its login.
    async fn current(&self) -> Result<(Subscription, RequestUser), Interruption> {
        let row: Subscriptions = account_row::read(&*self.push.tables, self.account).await?;
        let subscription =
            row.list.into_iter().find(|known| known.id == self.id && known.is_verified);
        let subscription = subscription.ok_or(Interruption::Ended)?;
        let user = self.server.logins.user_of_login(self.account, &subscription.login).await?;
        Ok((subscription, user.ok_or(Interruption::Ended)?))
    }

    /// Sends a change, stores its push state, and waits until the next one may be sent.
    async fn send(&mut self, change: StateChange) -> Result<(), Interruption> {
        let state = change.push_state.clone().into_bytes();
        for message in PushMessage::of_change(change) {
            // The semaphore is never closed.
            let _turn = self.push.turns.acquire().await;
            let (subscription, _) = self.current().await?;
            match self.push.send(&subscription, message).await {
                SendOutcome::Accepted => {}
                SendOutcome::Gone => return Err(Interruption::Ended),
                SendOutcome::Failed(delay) => return Err(Interruption::Service(delay)),
            }
        }
        self.backoff.reset();
        let expires = Some(Timestamp::now().saturating_add(LIFETIME_MAX));
        let put = STATES.put(&self.state_key(), &state, expires);
        // Without the state, the worst case is that a later sender repeats this message.
        if let Err(error) = put.apply(&*self.push.tables).await {
            tracing::debug!(%error, "cannot store the state of a push subscription");
        }
        let now = Instant::now();
        self.paced_until = self.paced_until.max(now) + MESSAGE_INTERVAL;
        sleep((self.paced_until - now).saturating_sub(MESSAGE_INTERVAL * BURST)).await;
        Ok(())
    }

    async fn remove(&self) -> Result<(), StoreError> {
        let tables = &*self.push.tables;
        let remove = |row: &mut Subscriptions| {
            row.list.retain(|known| known.id != self.id || !known.is_verified);
        };
        account_row::update(tables, self.account, remove).await?;
        STATES.delete(&self.state_key()).apply(tables).await
    }

    fn state_key(&self) -> Vec<u8> {
        [account_key(b'p', self.account).as_slice(), self.id.as_bytes()].concat()
    }
}
