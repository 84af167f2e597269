//! Picks up the messages that local programs left in the [`spool`], and submits them
//! through ordinary SMTP sessions.
//!
//! Each message is stored exactly once, even if this process crashes. The spool file is removed
//! after the `250`. Only then does the session continue, which confirms to the store that the
//! client has read the reply; until that point, identical bytes from the same sender count as a
//! retry. A header field with the file name ensures that two distinct messages never have identical
//! bytes.
//!
//! `sendmail` has already acknowledged each message, so a file is removed only once the sender has
//! been notified of each rejected recipient, and the content is stored: for another recipient, or
//! inside a bounce in a local mailbox. Otherwise the file is kept as failed.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mailrook_config::{Config, LocalMailConfig};
use mailrook_net::{
    ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionId, ShutdownSignal,
    Stream,
};
use mailrook_pacing::Backoff;
use mailrook_smtp_server::{
    RelayPermission, Right, SendingLimits, SmtpEndpoint, SmtpServer, SmtpServiceKind, local_domain,
    read_reply,
};
use mailrook_store_api::{AccountDirectory, meta::RecipientResolution};
use mailrook_types::{Address, AddressPattern, Domain, Timestamp};
use parking_lot::{Mutex, RwLock};
use tokio::{
    io::{AsyncWriteExt, BufReader},
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tracing::{debug, info, warn};

use crate::{
    notice::SpoolNotice,
    spool::{self, SpoolHealth, SpooledMail, UserSpoolFolder},
};

/// Interval between spool scans. Reading a directory is cheap.
const EVERY: Duration = Duration::from_secs(1);

/// Interval between spool health checks. The result is cached, so that status requests read no
/// directories.
const HEALTH_EVERY: Duration = Duration::from_secs(5);

/// Maximum number of concurrent pickups, at most one per user, so that one user's slow or bulk mail
/// does not delay other users.
const AT_ONCE: usize = 64;

/// Maximum number of concurrent pickups of large messages, each of which is held in memory in full.
const LARGE_AT_ONCE: usize = 4;

/// Size at which a message counts as large.
const LARGE: u64 = 1 << 20;

/// Backoff before a deferred message is retried.
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(900));

/// Time after which a deferred message is bounced, matching the default for outbound mail.
const EXPIRES_AFTER: Duration = Duration::from_secs(5 * 86_400);

/// Overall session timeout. It is long enough to wait for a slow store; the session enforces its
/// own limits.
const SESSION_TIMEOUT: Duration = Duration::from_secs(900);

/// Maximum number of author domains per message.
const AUTHORS_MAX: usize = 20;

/// A user's spool directory with the names of its messages, oldest first.
type SpooledFolder = (Arc<UserSpoolFolder>, Vec<String>);

/// Worker that picks up mail from the spool.
pub struct SpoolPickup {
    /// Returns the SMTP server for new sessions, which a reload replaces.
    front: Box<dyn Fn() -> SmtpServer + Send + Sync>,
    directory: Arc<dyn AccountDirectory>,
    hostname: Domain,
    local: LocalMailConfig,
    health: Arc<RwLock<SpoolHealth>>,
    endpoint: Arc<SmtpEndpoint>,
    shutdown: ShutdownSignal,
    /// Deferred messages, each with its next attempt time and current backoff.
    waiting: Mutex<BTreeMap<(u32, String), (Instant, Backoff)>>,
    /// Pickup permits. They are granted in FIFO order, so that users take turns.
    turns: RetrySchedule,
}

struct RetrySchedule {
    small: Semaphore,
    large: Semaphore,
}

/// Result of submitting a message.
enum PickupOutcome {
    /// The message was stored. Contains the still open SMTP session and the permanently rejected
    /// recipients.
    Taken(LocalSmtpClient, Vec<String>),
    /// The SMTP server rejected the message permanently.
    Refused(String),
}

/// In-process SMTP client that submits spooled mail to the server.
struct LocalSmtpClient(BufReader<Stream>);

impl SpoolPickup {
    /// Creates a worker for the configured spool. `front` returns the SMTP server for a new
    /// session. The worker keeps `health` up to date.
    pub fn new(
        config: &Config,
        front: impl Fn() -> SmtpServer + Send + Sync + 'static,
        directory: Arc<dyn AccountDirectory>,
        health: Arc<RwLock<SpoolHealth>>,
        shutdown: &ShutdownSignal,
    ) -> SpoolPickup {
        let endpoint = SmtpEndpoint {
            name: "sendmail",
            service: SmtpServiceKind::Submission,
            tls: None,
            implicit_tls: false,
            plaintext_auth: false,
            proxies: Vec::new(),
            limiter: ConnectionLimiter::new(ConnectionLimits {
                login_timeout: None,
                ..ConnectionLimits::default()
            }),
            drain_timeout: config.connections.drain_timeout.0,
        };
        SpoolPickup {
            front: Box::new(front),
            directory,
            hostname: config.hostname.clone(),
            local: config.local.clone(),
            health,
            endpoint: Arc::new(endpoint),
            shutdown: shutdown.clone(),
            waiting: Mutex::default(),
            turns: RetrySchedule {
                small: Semaphore::new(AT_ONCE),
                large: Semaphore::new(LARGE_AT_ONCE),
            },
        }
    }

    /// Picks up mail until the server stops.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(self.run_unboxed())
    }

    async fn run_unboxed(self) {
        let mut shutdown = self.shutdown.clone();
        tokio::select! {
            _ = self.keep_looking() => {}
            _ = self.watch_health() => {}
            () = shutdown.wait_for_request() => {}
        }
    }

    async fn watch_health(&self) -> Infallible {
        loop {
            let spool = self.local.spool.clone();
            let read = spawn_blocking(move || SpoolHealth::read(&spool, SystemTime::now()));
            if let Ok(health) = read.await {
                let mut known = self.health.write();
                if let (None, Some(error)) = (&known.unreadable, &health.unreadable) {
                    warn!(path = %self.local.spool.display(), error, "cannot read the sendmail spool: locally submitted mail is not being delivered");
                }
                *known = health;
            }
            sleep(HEALTH_EVERY).await;
        }
    }

    async fn keep_looking(&self) -> Infallible {
        let mut served = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        let mut looks = interval(EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = looks.tick() => {
                    for (uid, folders) in self.look(&busy).await {
                        busy.insert(uid);
                        served.push(async move {
                            self.take_of(uid, folders).await;
                            uid
                        });
                    }
                }
                Some(uid) = served.next() => {
                    busy.remove(&uid);
                }
            }
        }
    }

    /// Returns the users that have spooled mail and are not `busy`, with their directories and
    /// messages.
    async fn look(&self, busy: &BTreeSet<u32>) -> BTreeMap<u32, Vec<SpooledFolder>> {
        let (spool, busy) = (self.local.spool.clone(), busy.clone());
        let looked = spawn_blocking(move || {
            let mut waiting: BTreeMap<u32, Vec<SpooledFolder>> = BTreeMap::new();
            for user in spool::users(&spool)? {
                if busy.contains(&user.uid) {
                    continue;
                }
                let mails = user.mails().unwrap_or_else(|error| {
                    warn!(uid = user.uid, %error, "cannot read a local user's spool directory");
                    Vec::new()
                });
                if !mails.is_empty() {
                    let of_user = waiting.entry(user.uid).or_default();
                    of_user.push((Arc::new(user), mails));
                }
            }
            io::Result::Ok(waiting)
        });
        match looked.await {
            Ok(Ok(waiting)) => return waiting,
            Ok(Err(error)) => debug!(%error, "cannot read the spool"),
            Err(error) => warn!(%error, "the spool scan failed"),
        }
        BTreeMap::new()
    }

    /// Picks up one user's messages sequentially.
    async fn take_of(&self, uid: u32, folders: Vec<SpooledFolder>) {
        let is_there = |name: &String| {
            let mut folders = folders.iter();
            folders.any(|(_, mails)| mails.binary_search(name).is_ok())
        };
        self.waiting.lock().retain(|(of, name), _| *of != uid || is_there(name));
        for (user, mails) in folders {
            self.take_all(&user, mails).await;
        }
    }

    async fn take_all(&self, user: &Arc<UserSpoolFolder>, mails: Vec<String>) {
        for name in mails {
            let key = (user.uid, name);
            let until = self.waiting.lock().get(&key).copied();
            if until.is_some_and(|(until, _)| until > Instant::now()) {
                continue;
            }
            let turns = match user.size(&key.1) {
                Ok(size) if size > LARGE => &self.turns.large,
                _ => &self.turns.small,
            };
            let _turn = turns.acquire().await;
            match self.take(user, &key.1).await {
                Ok(()) => {
                    self.waiting.lock().remove(&key);
                }
                Err(why) => self.put_off(key, until.map_or(RETRY, |(_, backoff)| backoff), &why),
            }
        }
    }

    /// Defers a message by the next delay of its backoff.
    fn put_off(&self, key: (u32, String), mut backoff: Backoff, why: &str) {
        let pause = backoff.next_delay();
        let (uid, mail) = (key.0, &*key.1);
        let mut waiting = self.waiting.lock();
        let mut of_user = waiting.range((uid, String::new())..);
        // A single cause may defer thousands of a user's messages, so log only the first.
        match of_user.next().is_some_and(|((of, _), _)| *of == uid) {
            true => {
                debug!(uid, mail, why, again_in = ?pause, "sendmail message deferred")
            }
            false => {
                warn!(uid, mail, why, again_in = ?pause, "sendmail message deferred")
            }
        }
        waiting.insert(key, (Instant::now() + pause, backoff));
    }

    /// Picks up one message and removes its file. An error defers the message.
    async fn take(&self, user: &Arc<UserSpoolFolder>, name: &str) -> Result<(), String> {
        let size_max = (self.front)().message_size_max();
        let read = {
            let (user, name) = (Arc::clone(user), name.to_owned());
            spawn_blocking(move || user.read(&name, size_max)).await
        };
        let mail = match read.map_err(|error| error.to_string())? {
            Ok(mail) => mail,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                warn!(uid = user.uid, mail = name, %error, "invalid file in the spool, kept as failed");
                return finish(user, name, UserSpoolFolder::keep_as_failed).await;
            }
            Err(error) => return Err(error.to_string()),
        };
        let permit = Arc::new(self.permit(user.uid, &mail).await?);
        let written = Timestamp(name.get(..14).and_then(|ms| ms.parse().ok()).unwrap_or_default());
        let hostname = &self.hostname;
        let mut trace = format!(
            "Received: by {hostname} (sendmail, from uid {})\r\n\tid {name};\r\n\t{}\r\n",
            user.uid,
            written.rfc5322_date(),
        );
        // The server detects a retry only if the message has a `Message-ID`.
        if !mailrook_mime::parse_header_fields(&mail.message)
            .any(|field| field.has_name("Message-ID"))
        {
            trace += &format!("Message-ID: <{name}@{hostname}>\r\n");
        }
        let mut outcome = self.submit(&permit, &mail, &trace).await;
        let age = Timestamp::now().saturating_since(written);
        let is_expired = age.saturating_sub(Timestamp::unconfirmed_jump()) > EXPIRES_AFTER;
        if let (Err(why), true) = (&outcome, is_expired) {
            outcome = Ok(PickupOutcome::Refused(why.clone()));
        }
        let (session, failures) = match outcome? {
            PickupOutcome::Taken(session, failures) => (Some(session), failures),
            PickupOutcome::Refused(why) => (None, vec![why]),
        };
        info!(
            uid = user.uid,
            mail = name,
            from = mail.envelope.from,
            to = mail.envelope.to.len(),
            ?failures,
            "sendmail message accepted"
        );
        let notice = SpoolNotice { hostname, domain: &permit.domain, name, results: &failures };
        let is_delivered = session.is_some();
        let (notified, is_kept) = if mail.envelope.verify_only {
            let write = |to: &str| notice.verification(to);
            let notified = self.notify(&permit, &mail, user.uid, write).await?;
            (notified.map(|(session, _)| session), false)
        } else if failures.is_empty() {
            (None, false)
        } else {
            self.bounce(&permit, &mail, user.uid, &notice, is_delivered).await?
        };
        if is_kept {
            let path = self.failed_path(user.uid, name);
            warn!(path = %path.display(), ?failures, "sendmail message rejected, kept in the spool");
            finish(user, name, UserSpoolFolder::keep_as_failed).await?;
        } else {
            finish(user, name, UserSpoolFolder::remove).await?;
        }
        for session in [session, notified].into_iter().flatten() {
            session.quit().await;
        }
        Ok(())
    }

    fn failed_path(&self, uid: u32, name: &str) -> PathBuf {
        self.local.spool.join(format!("{uid}/{name}{}", spool::FAILED_SUFFIX))
    }

    /// Builds the relay permission with the sender addresses that a local user may use. Only local
    /// domains that appear among the message's authors are considered.
    async fn permit(&self, uid: u32, mail: &SpooledMail) -> Result<RelayPermission, String> {
        let domain = local_domain(&*self.directory, &self.hostname).await?;
        let authors = mailrook_mime::parse_header_fields(&mail.message)
            .filter(|field| {
                ["From", "Sender", "Resent-From"].iter().any(|name| field.has_name(name))
            })
            .flat_map(|field| mailrook_mime::parse_address_list(field.value))
            .filter_map(|author| {
                Domain::parse(std::str::from_utf8(author.host.as_deref()?).ok()?).ok()
            });
        let sender = mail.envelope.from.rsplit_once('@');
        let sender = sender.and_then(|(_, domain)| Domain::parse(domain).ok());
        let mut named: Vec<Domain> = sender.into_iter().chain(authors.take(AUTHORS_MAX)).collect();
        named.sort_unstable();
        named.dedup();
        let mut senders = self.local.senders.clone();
        senders.extend([&domain, &self.hostname].map(|own| AddressPattern::Domain(own.clone())));
        for domain in named {
            let address = Address::parse(&format!("postmaster@{domain}"));
            let address = address.map_err(|error| error.to_string())?;
            let found = self.directory.resolve(&address).await;
            if found.map_err(|error| error.to_string())? != RecipientResolution::NotLocal {
                senders.push(AddressPattern::Domain(domain));
            }
        }
        let name = format!("uid {uid} at {}", self.hostname);
        let limits =
            SendingLimits::per_hour(self.local.messages_per_hour, self.local.recipients_per_hour);
        let defaults = RelayPermission::for_program(name, senders, domain, limits);
        // The lookup may ask a directory server.
        let user = spawn_blocking(move || spool::user_name(uid)).await;
        let user = user.map_err(|error| error.to_string())?;
        Ok((self.front)().program_permission(uid, user.as_deref(), defaults))
    }

    /// Submits a program's message. If its author may not be relayed, SMTP refuses it for all
    /// recipients, so it is submitted again for the local ones.
    async fn submit(
        &self,
        permit: &Arc<RelayPermission>,
        mail: &SpooledMail,
        trace: &str,
    ) -> Result<PickupOutcome, String> {
        let why = match self.send(permit, mail, trace).await? {
            PickupOutcome::Refused(why) if Right::Authors.is_missing_in(&why) => why,
            outcome => return Ok(outcome),
        };
        let local = Arc::new(permit.without_relaying());
        let PickupOutcome::Taken(session, mut failures) = self.send(&local, mail, trace).await?
        else {
            return Ok(PickupOutcome::Refused(why));
        };
        for failure in &mut failures {
            *failure = failure.replace(Right::Relay.hint(), Right::Authors.hint());
        }
        Ok(PickupOutcome::Taken(session, failures))
    }

    /// Submits a message to the SMTP server. Any returned error is a temporary failure.
    async fn send(
        &self,
        permit: &Arc<RelayPermission>,
        mail: &SpooledMail,
        trace: &str,
    ) -> Result<PickupOutcome, String> {
        let admission = self.endpoint.limiter.admit(None);
        let (ours, theirs) = Stream::duplex(64 * 1024);
        let connection = ClientConnection {
            stream: theirs,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: admission.map_err(|_| "too many concurrent sessions".to_owned())?,
            shutdown: self.shutdown.clone(),
        };
        let front = (self.front)();
        let session = front.run_permitted_session(
            Arc::clone(&self.endpoint),
            connection,
            Some(Arc::clone(permit)),
        );
        tokio::spawn(session);
        let mut conversation = LocalSmtpClient(BufReader::new(ours));
        let said = timeout(SESSION_TIMEOUT, conversation.send(mail, trace)).await;
        let said = said.map_err(|_| "the SMTP session timed out".to_owned())?;
        Ok(match said.map_err(|error| error.to_string())? {
            Ok(failures) => PickupOutcome::Taken(conversation, failures),
            Err(refusal) if refusal.starts_with('5') => PickupOutcome::Refused(refusal),
            Err(refusal) => return Err(refusal),
        })
    }

    /// Bounces a message that some or all recipients did not get. Returns the bounce's session, and
    /// true if the file must be kept.
    async fn bounce(
        &self,
        permit: &Arc<RelayPermission>,
        mail: &SpooledMail,
        uid: u32,
        notice: &SpoolNotice<'_>,
        is_delivered: bool,
    ) -> Result<(Option<LocalSmtpClient>, bool), String> {
        let dsn = &mail.envelope.dsn;
        if !dsn.wants_bounce() {
            return Ok((None, true));
        }
        if !dsn.headers_only {
            let write = |to: &str| notice.bounce_with_message(to, &mail.message);
            if let Some((session, to)) = self.notify(permit, mail, uid, write).await? {
                // A remote host may still reject the bounce, and a bounce is never bounced.
                let is_stored = is_delivered || (self.front)().bounce_reaches_mailbox(&to).await;
                return Ok((Some(session), !is_stored));
            }
        }
        let is_kept = !(dsn.headers_only && is_delivered);
        let path = is_kept.then(|| self.failed_path(uid, notice.name));
        let write = |to: &str| notice.bounce_with_header(to, &mail.message, path.as_deref());
        let notified = self.notify(permit, mail, uid, write).await?;
        let is_kept = is_kept || notified.is_none();
        Ok((notified.map(|(session, _)| session), is_kept))
    }

    /// Sends a notification to the message's sender, falling back to the local user. `write` builds
    /// it for a given recipient. Returns the session and the recipient, or `None` if both are
    /// rejected.
    async fn notify(
        &self,
        permit: &Arc<RelayPermission>,
        mail: &SpooledMail,
        uid: u32,
        write: impl Fn(&str) -> SpooledMail,
    ) -> Result<Option<(LocalSmtpClient, String)>, String> {
        let user = spool::user_name(uid).unwrap_or_else(|| "postmaster".to_owned());
        let sender = Some(mail.envelope.from.clone())
            .filter(|sender| *sender != user && may_notify(permit, sender));
        for to in sender.into_iter().chain([user]) {
            let notice = write(&to);
            match self.send(permit, &notice, "").await? {
                PickupOutcome::Taken(session, _) => return Ok(Some((session, to))),
                PickupOutcome::Refused(why) => {
                    info!(uid, to, why, "the notification for a sendmail message was rejected")
                }
            }
        }
        Ok(None)
    }
}

/// True if the program may use this sender. Any other sender may be spoofed, and must not receive a
/// bounce.
fn may_notify(permit: &RelayPermission, sender: &str) -> bool {
    match Address::parse_lenient(sender) {
        Ok(address) => permit.is_sender_allowed(&address),
        Err(_) => !sender.is_empty() && !sender.contains('@'),
    }
}

/// Takes a file out of the pending messages by removing or renaming it.
async fn finish(
    user: &Arc<UserSpoolFolder>,
    name: &str,
    action: fn(&UserSpoolFolder, &str) -> io::Result<()>,
) -> Result<(), String> {
    let (user, name) = (Arc::clone(user), name.to_owned());
    let done = spawn_blocking(move || action(&user, &name)).await;
    let done = done.map_err(|error| error.to_string())?;
    done.map_err(|error| {
        format!("the message was processed, but cannot be removed from the spool: {error}")
    })
}

impl LocalSmtpClient {
    /// Returns the rejected recipients, or the reply that rejects the entire message. With
    /// `verify_only`, returns the reply for each recipient and sends no message.
    async fn send(
        &mut self,
        mail: &SpooledMail,
        trace: &str,
    ) -> io::Result<Result<Vec<String>, String>> {
        let SpooledMail { envelope, message } = mail;
        let is_ascii = envelope.from.is_ascii() && envelope.to.iter().all(|to| to.is_ascii());
        let extension = if is_ascii { "" } else { " SMTPUTF8" };
        let size = message.len() + trace.len();
        let hello = "EHLO localhost".to_owned();
        let dsn = &envelope.dsn;
        let ret = if dsn.headers_only { "HDRS" } else { "FULL" };
        let envid = dsn.envid.as_ref().map(|id| format!(" ENVID={id}")).unwrap_or_default();
        let notify =
            dsn.notify.as_ref().map(|events| format!(" NOTIFY={events}")).unwrap_or_default();
        let from = format!(
            "MAIL FROM:<{}> SIZE={size} BODY=8BITMIME RET={ret}{envid}{extension}",
            envelope.from
        );
        let greeting = read_reply(&mut self.0).await?;
        if !greeting.starts_with('2') {
            return Ok(Err(greeting));
        }
        for line in [hello, from] {
            let reply = self.ask(&line).await?;
            if !reply.starts_with('2') {
                return Ok(Err(reply));
            }
        }
        let mut failures = Vec::new();
        for to in &envelope.to {
            let reply = self.ask(&format!("RCPT TO:<{to}>{notify}")).await?;
            match reply.as_bytes().first() {
                Some(b'2') if !envelope.verify_only => {}
                Some(b'2' | b'5') => failures.push(format!("{to}: {reply}")),
                // Send to all recipients or none, so that a retry causes no duplicates.
                _ => return Ok(Err(reply)),
            }
        }
        if envelope.verify_only {
            return Ok(Ok(failures));
        }
        if failures.len() == envelope.to.len() {
            return Ok(Err(format!("550 all recipients were rejected: {}", failures.join("; "))));
        }
        let reply = self.ask("DATA").await?;
        if !reply.starts_with('3') {
            return Ok(Err(reply));
        }
        let stream = self.0.get_mut();
        stream.write_all(trace.as_bytes()).await?;
        for line in message.split_inclusive(|byte| *byte == b'\n') {
            if line.starts_with(b".") {
                stream.write_all(b".").await?;
            }
            stream.write_all(line).await?;
        }
        let end = if message.ends_with(b"\r\n") { "." } else { "\r\n." };
        let reply = self.ask(end).await?;
        Ok(match reply.starts_with('2') {
            true => Ok(failures),
            false => Err(reply),
        })
    }

    async fn ask(&mut self, line: &str) -> io::Result<String> {
        // The addresses are untrusted input from a local user.
        if line.trim_start_matches("\r\n").contains(char::is_control) {
            return Ok("501 5.1.3 an address contains control characters".to_owned());
        }
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).await?;
        read_reply(&mut self.0).await
    }

    /// Ends the SMTP session, which confirms to the server that its last reply was read.
    async fn quit(mut self) {
        if let Err(error) = self.ask("QUIT").await {
            debug!(%error, "the SMTP session for a sendmail message ended early");
        }
    }
}

/// Prepares the spool directory so that local programs can write to it. Failures are logged. Root
/// passes the user that the server will switch to.
pub fn make_spool(path: &Path, user: Option<&str>) {
    let owner = user.map(spool::user_ids).transpose();
    if let Err(error) = owner.and_then(|owner| spool::make(path, owner)) {
        warn!(
            path = %path.display(), %error,
            "`mailrook sendmail` is unavailable: create the spool directory with `install -d -o \
             mailrook -g mailrook -m 3733`, or set local.spool"
        );
    }
}
