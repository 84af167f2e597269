//! Takes in the mail that this machine's programs left in the [spool](crate::spool), through
//! sessions of the SMTP front end like those of users.
//!
//! A mail is stored exactly once, whenever this process dies. Its file is removed after the `250`,
//! and only then does the session continue, which tells the store that its client has read the
//! reply: until then, the same octets from the same sender count as a repetition. A header field
//! with the file's name makes sure that two mails of a program never have the same octets.
//!
//! `sendmail` has acknowledged each mail, so a file is removed only when its text is stored: for a
//! recipient, or inside a bounce in a local mailbox. Otherwise it is kept as failed.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{StreamExt, stream::FuturesUnordered};
use mailrook_net::{
    ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionId, ShutdownSignal,
    Stream,
};
use mailrook_smtp_server::{RelayPermission, SmtpEndpoint, SmtpServiceKind, local_domain};
use mailrook_store_api::{AccountDirectory, meta::RecipientResolution};
use mailrook_types::{Address, AddressPattern, Domain, Timestamp};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tracing::{debug, info, warn};

use super::{running_server::RunningServer, settings, spool_notice::SpoolNotice};
use crate::spool::{self, SpoolHealth, SpooledMail, UserSpoolFolder};

/// Interval between checks for mail: reading a folder costs next to nothing.
const EVERY: Duration = Duration::from_secs(1);

/// Interval between checks of the spool's health, so that a status request reads no folder.
const HEALTH_EVERY: Duration = Duration::from_secs(5);

/// Mails taken in at a time, each of another user: slow or plentiful mail of one user delays nobody
/// else.
const AT_ONCE: usize = 64;

/// Large mails among these: each is held in memory as a whole.
const LARGE_AT_ONCE: usize = 4;

/// Size from which a mail counts as large.
const LARGE: u64 = 1 << 20;

/// First and longest pause before a deferred mail is tried again.
const RETRY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(900));

/// Time after which a mail is returned, as for mail to other systems by default.
const EXPIRES_AFTER: Duration = Duration::from_secs(5 * 86_400);

/// Session timeout: a slow store is waited for, and the session has its own limits.
const SESSION_TIMEOUT: Duration = Duration::from_secs(900);

/// Most author domains of one message.
const AUTHORS_MAX: usize = 20;

/// A user's folder with the names of its mails, oldest first.
type SpooledFolder = (Arc<UserSpoolFolder>, Vec<String>);

/// Worker that takes mail in from the spool.
pub struct SpoolPickup {
    running: Arc<RunningServer>,
    directory: Arc<dyn AccountDirectory>,
    spool: PathBuf,
    endpoint: Arc<SmtpEndpoint>,
    shutdown: ShutdownSignal,
    /// Deferred mails: time of the next attempt, and the length of the pause.
    waiting: Mutex<BTreeMap<(u32, String), (Instant, Duration)>>,
    /// Permits to take in a mail. They are granted in the order of requests, so that users take
    /// turns.
    turns: RetrySchedule,
}

struct RetrySchedule {
    small: Semaphore,
    large: Semaphore,
}

/// Result of submitting a message.
enum PickupOutcome {
    /// Stored. The session still waits; these recipients were refused permanently.
    Taken(LocalSmtpClient, Vec<String>),
    /// Refused permanently.
    Refused(String),
}

/// Client side of a session with the front end.
struct LocalSmtpClient(BufReader<Stream>);

impl SpoolPickup {
    /// Makes a worker for the configured spool.
    pub fn new(
        running: &Arc<RunningServer>,
        directory: Arc<dyn AccountDirectory>,
        shutdown: &ShutdownSignal,
    ) -> SpoolPickup {
        let config = running.config.read();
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
            running: Arc::clone(running),
            directory,
            spool: config.local.spool.clone(),
            endpoint: Arc::new(endpoint),
            shutdown: shutdown.clone(),
            waiting: Mutex::default(),
            turns: RetrySchedule {
                small: Semaphore::new(AT_ONCE),
                large: Semaphore::new(LARGE_AT_ONCE),
            },
        }
    }

    /// Takes mail in until the server stops.
    pub async fn run(self) {
        let mut shutdown = self.shutdown.clone();
        tokio::select! {
            _ = self.keep_looking() => {}
            _ = self.watch_health() => {}
            () = shutdown.wait_for_request() => {}
        }
    }

    async fn watch_health(&self) -> Infallible {
        loop {
            let spool = self.spool.clone();
            let read = spawn_blocking(move || SpoolHealth::read(&spool, SystemTime::now()));
            if let Ok(health) = read.await {
                let mut known = self.running.spool_health.write();
                if let (None, Some(error)) = (&known.unreadable, &health.unreadable) {
                    warn!(path = %self.spool.display(), error, "cannot read the sendmail spool: mail of programs is not delivered");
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

    /// Users with mail, except those who are `busy`, with their folders and mails.
    async fn look(&self, busy: &BTreeSet<u32>) -> BTreeMap<u32, Vec<SpooledFolder>> {
        let (spool, busy) = (self.spool.clone(), busy.clone());
        let looked = spawn_blocking(move || {
            let mut waiting: BTreeMap<u32, Vec<SpooledFolder>> = BTreeMap::new();
            for user in spool::users(&spool)? {
                if busy.contains(&user.uid) {
                    continue;
                }
                let mails = user.mails().unwrap_or_else(|error| {
                    warn!(uid = user.uid, %error, "mail of a user of this machine cannot be read");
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
            Ok(Err(error)) => debug!(%error, "the spool cannot be read"),
            Err(error) => warn!(%error, "the spool was not read"),
        }
        BTreeMap::new()
    }

    /// Takes in a user's mails, one after the other.
    async fn take_of(&self, uid: u32, folders: Vec<SpooledFolder>) {
        let is_there = |name: &String| {
            let mut folders = folders.iter();
            folders.any(|(_, mails)| mails.binary_search(name).is_ok())
        };
        self.waiting
            .lock()
            .retain(|(of, name), _| *of != uid || is_there(name));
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
                Err(why) => self.put_off(key, until.map(|(_, pause)| pause), &why),
            }
        }
    }

    /// Defers a mail, which has waited for `before` already.
    fn put_off(&self, key: (u32, String), before: Option<Duration>, why: &str) {
        let (first, last) = RETRY;
        let pause = before.map_or(first, |pause| (pause * 2).min(last));
        let (uid, mail) = (key.0, &*key.1);
        let mut waiting = self.waiting.lock();
        let mut of_user = waiting.range((uid, String::new())..);
        // One cause may delay thousands of a user's mails: only the first is logged.
        match of_user.next().is_some_and(|((of, _), _)| *of == uid) {
            true => {
                debug!(uid, mail, why, again_in = ?pause, "mail of a program waits in the spool")
            }
            false => {
                warn!(uid, mail, why, again_in = ?pause, "mail of a program waits in the spool")
            }
        }
        waiting.insert(key, (Instant::now() + pause, pause));
    }

    /// Takes in one mail, and removes its file. An error defers it.
    async fn take(&self, user: &Arc<UserSpoolFolder>, name: &str) -> Result<(), String> {
        let size_max = self.running.config.read().smtp.message_size_max.0;
        let read = {
            let (user, name) = (Arc::clone(user), name.to_owned());
            spawn_blocking(move || user.read(&name, size_max)).await
        };
        let mail = match read.map_err(|error| error.to_string())? {
            Ok(mail) => mail,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                warn!(uid = user.uid, mail = name, %error, "a file in the spool is no mail, and is kept as failed");
                return finish(user, name, UserSpoolFolder::keep_as_failed).await;
            }
            Err(error) => return Err(error.to_string()),
        };
        let permit = Arc::new(self.permit(user.uid, &mail).await?);
        let written = Timestamp(
            name.get(..14)
                .and_then(|ms| ms.parse().ok())
                .unwrap_or_default(),
        );
        let hostname = self.running.config.read().hostname.clone();
        let mut trace = format!(
            "Received: by {hostname} (sendmail, from uid {})\r\n\tid {name};\r\n\t{}\r\n",
            user.uid,
            written.rfc5322_date(),
        );
        // The server recognises a retry only by a message that has an id.
        if !mailrook_mime::parse_header_fields(&mail.message)
            .any(|field| field.has_name("Message-ID"))
        {
            trace += &format!("Message-ID: <{name}@{hostname}>\r\n");
        }
        let mut outcome = self.send(&permit, &mail, &trace).await;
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
            "took mail of a program"
        );
        let notice = SpoolNotice {
            hostname: &hostname,
            domain: &permit.domain,
            name,
            results: &failures,
        };
        let is_delivered = session.is_some();
        let (notified, is_kept) = if mail.envelope.verify_only {
            let write = |to: &str| notice.verification(to);
            let notified = self.notify(&permit, &mail, user.uid, write).await?;
            (notified.map(|(session, _)| session), false)
        } else if failures.is_empty() {
            (None, false)
        } else {
            self.bounce(&permit, &mail, user.uid, &notice, is_delivered)
                .await?
        };
        if is_kept {
            let path = self.failed_path(user.uid, name);
            warn!(path = %path.display(), ?failures, "refused mail of a program is kept in the spool");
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
        self.spool
            .join(format!("{uid}/{name}{}", spool::FAILED_SUFFIX))
    }

    /// Sender addresses that a user of the machine may use. Of all local domains, only those of the
    /// message's authors matter.
    async fn permit(&self, uid: u32, mail: &SpooledMail) -> Result<RelayPermission, String> {
        let config = self.running.config.read().clone();
        let domain = local_domain(&*self.directory, &config.hostname).await?;
        let authors = mailrook_mime::parse_header_fields(&mail.message)
            .filter(|field| {
                ["From", "Sender", "Resent-From"]
                    .iter()
                    .any(|name| field.has_name(name))
            })
            .flat_map(|field| mailrook_mime::parse_address_list(field.value))
            .filter_map(|author| {
                Domain::parse(std::str::from_utf8(author.host.as_deref()?).ok()?).ok()
            });
        let sender = mail.envelope.from.rsplit_once('@');
        let sender = sender.and_then(|(_, domain)| Domain::parse(domain).ok());
        let mut named: Vec<Domain> = sender
            .into_iter()
            .chain(authors.take(AUTHORS_MAX))
            .collect();
        named.sort_unstable();
        named.dedup();
        let mut senders = config.local.senders.clone();
        senders.extend([&domain, &config.hostname].map(|own| AddressPattern::Domain(own.clone())));
        for domain in named {
            let address = Address::parse(&format!("postmaster@{domain}"));
            let address = address.map_err(|error| error.to_string())?;
            let found = self.directory.resolve(&address).await;
            if found.map_err(|error| error.to_string())? != RecipientResolution::NotLocal {
                senders.push(AddressPattern::Domain(domain));
            }
        }
        Ok(RelayPermission {
            name: format!("uid {uid} at {}", config.hostname),
            networks: Vec::new(),
            senders,
            domain,
            limits: settings::sending_limits(
                config.local.messages_per_hour,
                config.local.recipients_per_hour,
            ),
            may_relay: true,
        })
    }

    /// Submits a message to the front end. An error is temporary.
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
            permit: admission.map_err(|_| "too much is under way".to_owned())?,
            shutdown: self.shutdown.clone(),
        };
        let front = self.running.acceptors.front();
        let session = front.run_permitted_session(
            Arc::clone(&self.endpoint),
            connection,
            Some(Arc::clone(permit)),
        );
        tokio::spawn(session);
        let mut conversation = LocalSmtpClient(BufReader::new(ours));
        let said = timeout(SESSION_TIMEOUT, conversation.send(mail, trace)).await;
        let said = said.map_err(|_| "the server took too long".to_owned())?;
        Ok(match said.map_err(|error| error.to_string())? {
            Ok(failures) => PickupOutcome::Taken(conversation, failures),
            Err(refusal) if refusal.starts_with('5') => PickupOutcome::Refused(refusal),
            Err(refusal) => return Err(refusal),
        })
    }

    /// Bounces a mail that some or all recipients did not get. Returns the session of the bounce,
    /// and true if the file must be kept.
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
            return Ok((None, !is_delivered));
        }
        if !dsn.headers_only {
            let write = |to: &str| notice.bounce_with_message(to, &mail.message);
            if let Some((session, to)) = self.notify(permit, mail, uid, write).await? {
                // Another server may still refuse the bounce, and nothing bounces a bounce.
                let is_stored = is_delivered || self.reaches_mailbox(&to, &permit.domain).await;
                return Ok((Some(session), !is_stored));
            }
        }
        let is_kept = !(dsn.headers_only && is_delivered);
        let path = is_kept.then(|| self.failed_path(uid, notice.name));
        let write = |to: &str| notice.bounce_with_header(to, &mail.message, path.as_deref());
        let notified = self.notify(permit, mail, uid, write).await?;
        Ok((notified.map(|(session, _)| session), is_kept))
    }

    /// True if a notice that was accepted for `to` is known to be in a local mailbox.
    async fn reaches_mailbox(&self, to: &str, domain: &Domain) -> bool {
        let (hostname, mail_to) = {
            let config = self.running.config.read();
            (config.hostname.clone(), config.local.mail_to.clone())
        };
        let in_domain = |user: &str| Address::parse_lenient(&format!("{user}@{domain}")).ok();
        let address = match Address::parse_lenient(to) {
            Ok(address) if address.domain == hostname => in_domain(address.local.as_str()),
            Ok(address) => Some(address),
            Err(_) => in_domain(to),
        };
        let Some(address) = address else { return false };
        let mut found = self.directory.resolve(&address).await;
        if matches!(found, Ok(RecipientResolution::NoSuchUser))
            && let Some(reader) = mail_to.or_else(|| in_domain("postmaster"))
        {
            found = self.directory.resolve(&reader).await;
        }
        matches!(found, Ok(RecipientResolution::Local { accounts, .. }) if !accounts.is_empty())
    }

    /// Sends a notice to the sender of a mail, or else to the machine's user. `write` builds it for
    /// a recipient. Returns the session and the recipient, or `None` if it is refused for both.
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
                    info!(uid, to, why, "a notice about a program's mail was refused")
                }
            }
        }
        Ok(None)
    }
}

/// True if the program may use this sender. Any other may be forged, and must get no bounce.
fn may_notify(permit: &RelayPermission, sender: &str) -> bool {
    match Address::parse_lenient(sender) {
        Ok(address) => permit
            .senders
            .iter()
            .any(|allowed| allowed.matches(&address)),
        Err(_) => !sender.is_empty() && !sender.contains('@'),
    }
}

/// Takes a file out of the waiting mails, by removing or renaming it.
async fn finish(
    user: &Arc<UserSpoolFolder>,
    name: &str,
    action: fn(&UserSpoolFolder, &str) -> io::Result<()>,
) -> Result<(), String> {
    let (user, name) = (Arc::clone(user), name.to_owned());
    let done = spawn_blocking(move || action(&user, &name)).await;
    let done = done.map_err(|error| error.to_string())?;
    done.map_err(|error| format!("it is processed, and cannot be taken out of the spool: {error}"))
}

impl LocalSmtpClient {
    /// Returns the refused recipients, or the reply that refuses the message for all. With
    /// `verify_only`, it returns the reply for each recipient and sends no message.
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
        let envid = dsn
            .envid
            .as_ref()
            .map(|id| format!(" ENVID={id}"))
            .unwrap_or_default();
        let notify = dsn
            .notify
            .as_ref()
            .map(|events| format!(" NOTIFY={events}"))
            .unwrap_or_default();
        let from = format!(
            "MAIL FROM:<{}> SIZE={size} BODY=8BITMIME RET={ret}{envid}{extension}",
            envelope.from
        );
        let greeting = self.reply().await?;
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
                // All recipients get the message together, so that none gets it twice.
                _ => return Ok(Err(reply)),
            }
        }
        if envelope.verify_only {
            return Ok(Ok(failures));
        }
        if failures.len() == envelope.to.len() {
            return Ok(Err(format!(
                "550 nobody can get it: {}",
                failures.join("; ")
            )));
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
        let end = if message.ends_with(b"\r\n") {
            "."
        } else {
            "\r\n."
        };
        let reply = self.ask(end).await?;
        Ok(match reply.starts_with('2') {
            true => Ok(failures),
            false => Err(reply),
        })
    }

    async fn ask(&mut self, line: &str) -> io::Result<String> {
        // The addresses come from a user of the machine.
        if line.trim_start_matches("\r\n").contains(char::is_control) {
            return Ok("501 5.1.3 an address has control characters".to_owned());
        }
        self.0
            .get_mut()
            .write_all(format!("{line}\r\n").as_bytes())
            .await?;
        self.reply().await
    }

    async fn reply(&mut self) -> io::Result<String> {
        loop {
            let mut line = String::new();
            if self.0.read_line(&mut line).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if line.as_bytes().get(3) != Some(&b'-') {
                return Ok(line.trim_end().to_owned());
            }
        }
    }

    /// Ends the session, which confirms that the reply was read.
    async fn quit(mut self) {
        if let Err(error) = self.ask("QUIT").await {
            debug!(%error, "the session of a program's mail ended early");
        }
    }
}

/// Prepares the spool for programs; failures are logged.
pub fn make_spool(path: &Path, give: impl Fn(&Path) -> io::Result<()>) {
    if let Err(error) = spool::make(path, give) {
        warn!(
            path = %path.display(), %error,
            "programs cannot send by `mailrook sendmail`: make the folder with `install -d -o mailrook -g mailrook -m 3733`, or set local.spool"
        );
    }
}
