//! Record of one session, written by the session and read by listings.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use mailrook_types::{AccountId, StalledCall};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::{
    session_end::SessionEndMessage,
    stall_history::{StallHistory, StalledCommand},
};
use crate::{ClientConnection, PeerAddress, SessionId, UserSessionPermit, stream::ByteCounters};

pub(crate) struct SessionRecord {
    id: SessionId,
    protocol: &'static str,
    since: SystemTime,
    traffic: Arc<ByteCounters>,
    /// Mutable session state. Locked only briefly, and usually by the session itself.
    state: Mutex<State>,
    ended: OnceLock<AdminEnd>,
    end_notify: Notify,
}

struct State {
    peer: PeerAddress,
    originating_ip: Option<IpAddr>,
    tls: bool,
    user: Option<Box<str>>,
    account: Option<AccountId>,
    /// Name of the password that was used.
    password: Option<Box<str>>,
    credentials_version: Option<u64>,
    master: Option<(AccountId, u64)>,
    backend: Option<Box<str>>,
    mailbox: Option<Box<str>>,
    /// Current command.
    command: Option<&'static str>,
    /// Time at which the current command began, or the last one ended.
    command_changed_at: Instant,
    stalls: Option<Box<StallHistory>>,
    /// Permit from the per-user session limiter.
    user_permit: Option<UserSessionPermit>,
}

/// Termination of a session by an administrator.
pub(super) struct AdminEnd {
    pub(super) reason: SessionEndMessage,
    /// Deadline after which the session is closed forcibly.
    pub(super) deadline: Instant,
}

/// Session in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionEntry {
    /// Id, as in the log.
    pub id: SessionId,
    /// Service that the client connected to, such as `imaps`.
    pub protocol: &'static str,
    /// Address of the client.
    pub peer: PeerAddress,
    /// Address that the client, a front end, has named as that of its own client.
    pub originating_ip: Option<IpAddr>,
    /// True if TLS is active.
    pub tls: bool,
    /// Time at which the session began.
    pub started_at: SystemTime,
    /// Name of the user who has logged in.
    pub user: Option<String>,
    /// Account id of the user; stable across renames.
    pub account: Option<AccountId>,
    /// Name of the password used to log in; `None` for a token.
    pub password: Option<String>,
    /// Credentials version of the account at login; `None` if each request is authenticated
    /// separately.
    pub credentials_version: Option<u64>,
    /// Account and credentials version of the master user who logged in as this user.
    pub master: Option<(AccountId, u64)>,
    /// External back end to which the session is proxied.
    pub backend: Option<String>,
    /// Selected mailbox.
    pub mailbox: Option<String>,
    /// Current command.
    pub command: Option<&'static str>,
    /// Time since the current command began, or since the last one ended.
    pub command_duration: Duration,
    /// Number of bytes received from the client.
    pub received: u64,
    /// Number of bytes sent to the client.
    pub sent: u64,
    /// Number of stalled commands that eventually completed.
    pub stalled_commands: u32,
    /// Number of store calls that were retried.
    pub retried_calls: u32,
    /// Administrator's message, if the session is being terminated.
    pub end_message: Option<SessionEndMessage>,
}

impl SessionRecord {
    pub(super) fn new(protocol: &'static str, connection: &ClientConnection) -> SessionRecord {
        let ClientConnection { stream, peer, id, .. } = connection;
        let state = State {
            peer: *peer,
            originating_ip: None,
            tls: stream.is_tls(),
            user: None,
            account: None,
            password: None,
            credentials_version: None,
            master: None,
            backend: None,
            mailbox: None,
            command: None,
            command_changed_at: Instant::now(),
            stalls: None,
            user_permit: None,
        };
        SessionRecord {
            id: *id,
            protocol,
            since: SystemTime::now(),
            traffic: Arc::clone(stream.byte_counters()),
            state: Mutex::new(state),
            ended: OnceLock::new(),
            end_notify: Notify::new(),
        }
    }

    pub(super) fn id(&self) -> SessionId {
        self.id
    }

    pub(super) fn protocol(&self) -> &'static str {
        self.protocol
    }

    pub(super) fn peer(&self) -> PeerAddress {
        self.state.lock().peer
    }

    pub(super) fn set_peer(&self, peer: PeerAddress) {
        self.state.lock().peer = peer;
    }

    pub(super) fn originating_ip(&self) -> Option<IpAddr> {
        self.state.lock().originating_ip
    }

    pub(super) fn set_originating_ip(&self, address: Option<IpAddr>) {
        self.state.lock().originating_ip = address;
    }

    pub(super) fn set_user_permit(&self, permit: Option<UserSessionPermit>) {
        self.state.lock().user_permit = permit;
    }

    pub(super) fn set_tls(&self) {
        self.state.lock().tls = true;
    }

    pub(super) fn set_user(&self, user: &str, account: Option<AccountId>) {
        let mut state = self.state.lock();
        state.user = Some(user.into());
        state.account = account;
    }

    pub(super) fn set_password(&self, name: Option<&str>) {
        self.state.lock().password = name.map(Box::from);
    }

    pub(super) fn set_credentials_version(&self, version: u64) {
        self.state.lock().credentials_version = Some(version);
    }

    pub(super) fn set_master(&self, master: Option<(AccountId, u64)>) {
        self.state.lock().master = master;
    }

    pub(super) fn set_backend(&self, backend: &str) {
        self.state.lock().backend = Some(backend.into());
    }

    pub(super) fn clear_user(&self) {
        let mut state = self.state.lock();
        (state.user, state.account, state.password) = (None, None, None);
        (state.credentials_version, state.master, state.backend) = (None, None, None);
    }

    pub(super) fn set_mailbox(&self, mailbox: Option<&str>) {
        self.state.lock().mailbox = mailbox.map(Box::from);
    }

    pub(super) fn begin_command(&self, command: &'static str) {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.command = Some(command);
        state.command_changed_at = now;
    }

    /// Ends the current command. Returns its stall, if there was one.
    pub(super) fn end_command(&self) -> Option<StalledCommand> {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.command_changed_at = now;
        let command = state.command.take();
        state.stalls.as_mut()?.finish_command(command)
    }

    /// Records a stalled call of the session.
    pub(super) fn record_stall(&self, stall: StalledCall) {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.stalls.get_or_insert_default().record_stall(stall, now);
    }

    /// Takes the stall recorded so far for the running command.
    pub(super) fn take_command_stall(&self) -> Option<StalledCommand> {
        let mut state = self.state.lock();
        let command = state.command;
        state.stalls.as_mut()?.finish_command(command)
    }

    /// Latest stalled commands, the oldest first.
    pub(super) fn recent_stalls(&self) -> Vec<StalledCommand> {
        let state = self.state.lock();
        let history = state.stalls.iter();
        history.flat_map(|history| history.last.iter().cloned()).collect()
    }

    /// Requests termination of the session. Returns false if it was already requested.
    pub(super) fn request_end(&self, reason: SessionEndMessage, time_limit: Duration) -> bool {
        let deadline = Instant::now() + time_limit;
        let is_first = self.ended.set(AdminEnd { reason, deadline }).is_ok();
        self.end_notify.notify_waiters();
        is_first
    }

    pub(super) fn admin_end(&self) -> Option<&AdminEnd> {
        self.ended.get()
    }

    /// Waits until an administrator ends the session.
    pub(super) async fn wait_for_admin_end(&self) -> &AdminEnd {
        loop {
            // Subscribed before the check, so that no notification between the two is missed.
            let notification = self.end_notify.notified();
            if let Some(ended) = self.ended.get() {
                return ended;
            }
            notification.await;
        }
    }

    pub(super) fn entry(&self) -> SessionEntry {
        let state = self.state.lock();
        let counts = state.stalls.as_ref();
        SessionEntry {
            id: self.id,
            protocol: self.protocol,
            peer: state.peer,
            originating_ip: state.originating_ip,
            tls: state.tls,
            started_at: self.since,
            user: state.user.as_deref().map(str::to_owned),
            account: state.account,
            password: state.password.as_deref().map(str::to_owned),
            credentials_version: state.credentials_version,
            master: state.master,
            backend: state.backend.as_deref().map(str::to_owned),
            mailbox: state.mailbox.as_deref().map(str::to_owned),
            command: state.command,
            command_duration: state.command_changed_at.elapsed(),
            received: self.traffic.received(),
            sent: self.traffic.sent(),
            stalled_commands: counts.map_or(0, |history| history.stalled_commands),
            retried_calls: counts.map_or(0, |history| history.retried_calls),
            end_message: self.ended.get().map(|ended| ended.reason.clone()),
        }
    }
}
