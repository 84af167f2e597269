//! Per-user limits on concurrent requests on this node.

use std::{collections::HashMap, sync::Arc};

use mailrook_jmap::{Limits, RequestError};
use mailrook_types::AccountId;
use parking_lot::Mutex;

/// Maximum event streams and WebSockets per user and node: many browser windows and several devices.
const EVENT_STREAMS_MAX: u32 = 32;

/// Maximum concurrent image fetches per user and node. A page requests four at a time.
const IMAGES_MAX: u32 = 12;

/// Maximum concurrent requests to unsubscribe per user and node. Each is triggered by a click.
const UNSUBSCRIBES_MAX: u32 = 4;

/// Kind of request. Each has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RequestKind {
    /// Method calls.
    Api,
    /// Upload of a file.
    Upload,
    /// Push event stream, or WebSocket.
    Events,
    /// Proxied remote image.
    Image,
    /// One-click unsubscribing.
    Unsubscribe,
}

/// Counts each user's requests in flight.
pub(crate) struct UserUsage {
    api_max: u32,
    uploads_max: u32,
    under_way: Mutex<HashMap<(AccountId, RequestKind), u32>>,
}

/// Permit for one request, released on drop.
pub(crate) struct UsagePermit {
    usage: Arc<UserUsage>,
    counted: (AccountId, RequestKind),
}

impl UserUsage {
    pub(crate) fn new(limits: &Limits) -> Arc<UserUsage> {
        Arc::new(UserUsage {
            api_max: limits.max_concurrent_requests,
            uploads_max: limits.max_concurrent_upload,
            under_way: Mutex::default(),
        })
    }

    /// Acquires a permit, unless the user has too many requests in flight.
    pub(crate) fn begin(
        self: &Arc<UserUsage>,
        account: AccountId,
        kind: RequestKind,
    ) -> Result<UsagePermit, RequestError> {
        let (max, limit) = match kind {
            RequestKind::Api => (self.api_max, "maxConcurrentRequests"),
            RequestKind::Upload => (self.uploads_max, "maxConcurrentUpload"),
            RequestKind::Events => (EVENT_STREAMS_MAX, "maxConcurrentRequests"),
            RequestKind::Image => (IMAGES_MAX, "maxConcurrentRequests"),
            RequestKind::Unsubscribe => (UNSUBSCRIBES_MAX, "maxConcurrentRequests"),
        };
        let counted = (account, kind);
        let mut under_way = self.under_way.lock();
        let count = under_way.entry(counted).or_default();
        if *count >= max {
            let detail = format!("{max} requests of this kind are already in progress");
            return Err(RequestError::Limit { limit, detail });
        }
        *count += 1;
        Ok(UsagePermit { usage: Arc::clone(self), counted })
    }
}

impl Drop for UsagePermit {
    fn drop(&mut self) {
        let mut under_way = self.usage.under_way.lock();
        if let Some(count) = under_way.get_mut(&self.counted) {
            *count -= 1;
            if *count == 0 {
                under_way.remove(&self.counted);
            }
        }
    }
}
