//! Limit on the uploads of an account whose expunged mail takes too much of a disk.
//!
//! The disks of this node and of the shard's leader are checked, before any chunk is sent. The
//! request to the leader is the body of a [`StoreRequestKind::Time`].

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mailrook_kv::{decode, encode};
use mailrook_mailbox::CommandRefusal;
use mailrook_pacing::LogLimiter;
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, ShardId};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::GroupClient;
use crate::{
    StoreClient,
    wire::{self, GroupFailure, StoreRequestKind},
};

/// Bytes that an account uploads between checks on another node, so that small messages rarely
/// cost a round trip.
const CHECK_EVERY_BYTES: u64 = 1 << 20;

/// Timeout of a check. The upload then proceeds, and handles a failover itself.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of accounts at which all counts start again.
const ACCOUNTS_MAX: usize = 10_000;

static REFUSAL_LOG: LogLimiter = LogLimiter::new(10, Duration::from_secs(60));

/// Bytes that each account has offered since the leader last allowed an upload.
#[derive(Default)]
pub(super) struct UncheckedUploads(Mutex<BTreeMap<AccountId, u64>>);

impl UncheckedUploads {
    /// Counts an upload, and returns true if a check is due.
    fn add(&self, account: AccountId, bytes: u64) -> bool {
        let mut accounts = self.0.lock();
        if accounts.len() >= ACCOUNTS_MAX {
            accounts.clear();
        }
        let unchecked = accounts.entry(account).or_default();
        *unchecked = unchecked.saturating_add(bytes);
        *unchecked >= CHECK_EVERY_BYTES
    }

    fn reset(&self, account: AccountId) {
        self.0.lock().remove(&account);
    }
}

impl StoreClient {
    pub(crate) async fn check_upload_now(
        &self,
        account: AccountId,
        bytes: u64,
    ) -> Result<Result<(), CommandRefusal>, StoreError> {
        let Some(shard) = self.shard_of(account).await? else {
            return Ok(Ok(()));
        };
        let Some(delay) = self.inner.groups.upload_delay(shard, account, bytes).await else {
            return Ok(Ok(()));
        };
        let minutes = delay.as_secs() / 60 + 1;
        if let Some(suppressed) = REFUSAL_LOG.try_take(Instant::now().into_std()) {
            tracing::warn!(
                %account,
                bytes,
                retry_minutes = minutes,
                suppressed,
                "an upload was refused: the account's expunged mail takes too much disk space"
            );
        }
        Ok(Err(CommandRefusal::Limit(format!(
            "the server is short of disk space, and messages that this account recently saved and \
             deleted are not freed yet; try again in {minutes} min"
        ))))
    }
}

impl GroupClient {
    async fn upload_delay(
        &self,
        shard: ShardId,
        account: AccountId,
        bytes: u64,
    ) -> Option<Duration> {
        let replicas = &self.routes.connectivity.replicas;
        if let Some(delay) = replicas.upload_delay(shard, account, bytes) {
            return Some(delay);
        }
        let leader = self.remote_leader(shard)?;
        if !self.unchecked_uploads.add(account, bytes) {
            return None;
        }
        let request =
            wire::encode_request(shard, StoreRequestKind::Time, &encode(&(account, bytes)));
        let call = Box::pin(timeout(CHECK_TIMEOUT, self.call(leader, request)));
        let reply = call.await.ok().and_then(Result::ok);
        let delay = reply.and_then(|reply| decode_delay(&reply));
        if delay.is_none() {
            self.unchecked_uploads.reset(account);
        }
        delay
    }

    /// Answers another node's check.
    pub(crate) fn serve_upload_check(
        &self,
        shard: ShardId,
        body: &[u8],
    ) -> Result<Bytes, GroupFailure> {
        let (account, bytes) = decode::<(AccountId, u64)>(body).map_err(GroupFailure::internal)?;
        let replicas = &self.routes.connectivity.replicas;
        Ok(encode(&replicas.upload_delay(shard, account, bytes)).into())
    }
}

fn decode_delay(reply: &[u8]) -> Option<Duration> {
    decode::<Option<Duration>>(reply).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_time_from_an_older_leader_is_no_delay() {
        for time_ms in (0..300_i64).chain(1_800_000_000_000..1_800_000_000_300) {
            assert_eq!(decode_delay(&encode(&time_ms)), None);
        }
    }
}
