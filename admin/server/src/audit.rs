//! Identifies the originator of a request, and records the request in the audit log.

use std::{
    collections::HashMap,
    convert::Infallible,
    fmt,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use axum::{
    extract::{ConnectInfo, FromRequestParts, connect_info::Connected},
    http::request::Parts,
    serve::IncomingStream,
};
use mailrook_admin_api::{LOGIN_UID_HEADER, login_uid};
use mailrook_trace::{Actor, AuditEntry, AuditLog, AuditOutcome};
use nix::unistd::{Uid, User};
use tokio::{
    net::{TcpListener, UnixListener},
    task::spawn_blocking,
    time::{Instant, timeout},
};

use super::request_handler::AdminError;

/// Time for which the requests of a series share an audit entry.
const SERIES_INTERVAL: Duration = Duration::from_secs(600);

/// Timeout for looking up a user's name, which may ask a directory server.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum length of the text that a reply adds to an entry.
const DETAIL_BYTES_MAX: usize = 600;

/// Other end of an admin connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Peer {
    /// A process on the Unix socket.
    Unix {
        /// `None` if the kernel does not tell.
        uid: Option<u32>,
        login_uid: Option<u32>,
        is_login_verified: bool,
    },
    /// A client on a TCP port, which needs the token.
    Token(IpAddr),
}

/// Writer of audit entries for requests.
pub(super) struct Auditor {
    log: AuditLog,
    /// Series that have an entry, with its time.
    series: Mutex<HashMap<Series, Instant>>,
}

/// Originator, name and subject that the requests of a series have in common.
type Series = (Peer, &'static str, Option<String>);

/// Request that is to be audited.
pub(super) struct AuditedRequest {
    pub(super) name: &'static str,
    pub(super) subject: Option<String>,
    pub(super) is_part_of_series: bool,
}

/// Entry of a running request. If it is dropped, the entry stays without an outcome.
pub(super) struct OpenEntry<'a> {
    auditor: &'a Auditor,
    entry: AuditEntry,
    series: Option<Series>,
}

impl Connected<IncomingStream<'_, UnixListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, UnixListener>) -> Peer {
        let credentials = stream.io().peer_cred().ok();
        let pid = credentials.and_then(|credentials| credentials.pid());
        let login_uid = pid.and_then(|pid| login_uid(&pid.to_string()));
        Peer::Unix {
            uid: credentials.map(|credentials| credentials.uid()),
            login_uid,
            is_login_verified: login_uid.is_some(),
        }
    }
}

impl Connected<IncomingStream<'_, TcpListener>> for Peer {
    fn connect_info(stream: IncomingStream<'_, TcpListener>) -> Peer {
        Peer::Token(stream.remote_addr().ip())
    }
}

impl<S: Sync> FromRequestParts<S> for Peer {
    type Rejection = Infallible;

    /// Takes the peer of the connection, and the client's word for its login if the kernel gave none.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Peer, Infallible> {
        let connection = parts.extensions.get::<ConnectInfo<Peer>>();
        let mut peer = connection.expect("both listeners add the peer").0;
        if let Peer::Unix { login_uid, .. } = &mut peer {
            let named = parts.headers.get(LOGIN_UID_HEADER);
            *login_uid = login_uid.or_else(|| named?.to_str().ok()?.parse().ok());
        }
        Ok(peer)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Unix { uid: Some(uid), .. } => write!(f, "uid:{uid}"),
            Peer::Unix { uid: None, .. } => f.write_str("unknown"),
            Peer::Token(ip) => write!(f, "token:{ip}"),
        }
    }
}

impl Peer {
    async fn actor(self) -> Actor {
        match self {
            Peer::Token(ip) => Actor::Token(ip),
            Peer::Unix {
                uid,
                login_uid,
                is_login_verified,
            } => {
                let login = user_name(login_uid.filter(|login| Some(*login) != uid)).await;
                Actor::Unix {
                    user: user_name(uid).await.unwrap_or("unknown".to_owned()),
                    is_login_verified: is_login_verified && login.is_some(),
                    login,
                }
            }
        }
    }
}

impl Auditor {
    pub(super) fn new(log: AuditLog) -> Auditor {
        Auditor {
            log,
            series: Mutex::default(),
        }
    }

    /// Records the start of a request. Returns `None` if an earlier entry covers it.
    pub(super) async fn begin(&self, peer: Peer, request: AuditedRequest) -> Option<OpenEntry<'_>> {
        let AuditedRequest { name, subject, .. } = request;
        let series = (request.is_part_of_series).then(|| (peer, name, subject.clone()));
        if series.as_ref().is_some_and(|series| self.has_entry(series)) {
            return None;
        }
        Some(OpenEntry {
            auditor: self,
            entry: self.log.begin(peer.actor().await, name, subject),
            series,
        })
    }

    fn has_entry(&self, series: &Series) -> bool {
        let known = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        (known.get(series)).is_some_and(|at| at.elapsed() < SERIES_INTERVAL)
    }

    fn add_series(&self, series: Series) {
        let mut known = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, at| at.elapsed() < SERIES_INTERVAL);
        known.insert(series, Instant::now());
    }
}

impl OpenEntry<'_> {
    /// Adds text from the reply to the subject.
    pub(super) fn add_detail(&mut self, detail: &str) {
        let detail = &detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)];
        let subject = self.entry.subject.get_or_insert_default();
        subject.push_str(&format!(" ({detail})"));
    }

    /// Records the outcome. A series begins only with a request that succeeds.
    pub(super) async fn finish(self, error: Option<&AdminError>) {
        let outcome = match error {
            None => AuditOutcome::Done,
            Some(AdminError::Refused(why) | AdminError::Invalid(why)) => {
                AuditOutcome::Refused(why.clone())
            }
            Some(AdminError::Unavailable(why) | AdminError::Internal(why)) => {
                AuditOutcome::Failed(why.clone())
            }
        };
        if let Some(series) = self.series.filter(|_| error.is_none()) {
            self.auditor.add_series(series);
        }
        self.auditor.log.finish(self.entry, outcome).await;
    }
}

/// Returns the name of a Unix user, or its number if it has none.
async fn user_name(uid: Option<u32>) -> Option<String> {
    let uid = uid?;
    let lookup = spawn_blocking(move || User::from_uid(Uid::from_raw(uid)));
    Some(match timeout(NAME_TIMEOUT, lookup).await {
        Ok(Ok(Ok(Some(user)))) => user.name,
        _ => format!("uid {uid}"),
    })
}
