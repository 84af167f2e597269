//! Originator of a request, as the logs name it.

use std::{fmt, net::IpAddr, time::Duration};

use axum::{extract::connect_info::Connected, serve::IncomingStream};
use mailrook_admin_api::login_uid;
use mailrook_trace::Actor;
use nix::unistd::{Uid, User};
use tokio::{net::UnixListener, task::spawn_blocking, time::timeout};

/// Timeout for looking up a user's name, which may ask a directory server.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// Originator of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Peer {
    /// A process on the Unix socket.
    Unix {
        /// UID of the process; `None` if the kernel does not report it.
        uid: Option<u32>,
        login_uid: Option<u32>,
        is_login_verified: bool,
    },
    /// A client on a loopback port with the token from `admin.token`.
    Token(IpAddr),
    /// A client with the API token of this name.
    NamedToken(String, IpAddr),
    /// The administrator with this address, in the console.
    Administrator(String, IpAddr),
    /// A client that failed to sign in.
    Anonymous(IpAddr),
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

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Peer::Unix { uid: Some(uid), .. } => write!(f, "uid:{uid}"),
            Peer::Unix { uid: None, .. } => f.write_str("unknown"),
            Peer::Token(ip) => write!(f, "token:{ip}"),
            Peer::NamedToken(name, ip) => write!(f, "token:{name}:{ip}"),
            Peer::Administrator(name, ip) => write!(f, "{name}:{ip}"),
            Peer::Anonymous(ip) => write!(f, "anonymous:{ip}"),
        }
    }
}

impl Peer {
    /// Name of the person or token, without the client's address.
    pub(super) async fn name(&self) -> String {
        match self.actor().await {
            Actor::Unix { user: name, .. }
            | Actor::NamedToken { name, .. }
            | Actor::Administrator { name, .. } => name,
            Actor::Token(_) => "admin.token".to_owned(),
            Actor::Anonymous(_) => "anonymous".to_owned(),
        }
    }

    /// Like [`Peer::name`], but the user who logged in if that user then became another, as with
    /// sudo.
    pub(super) async fn person(&self) -> String {
        match self.actor().await {
            Actor::Unix { user, login, .. } => login.unwrap_or(user),
            _ => self.name().await,
        }
    }

    pub(super) async fn actor(&self) -> Actor {
        match self.clone() {
            Peer::NamedToken(name, client) => Actor::NamedToken { name, client },
            Peer::Administrator(name, client) => Actor::Administrator { name, client },
            Peer::Anonymous(ip) => Actor::Anonymous(ip),
            Peer::Token(ip) => Actor::Token(ip),
            Peer::Unix { uid, login_uid, is_login_verified } => {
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

/// Returns the name of a Unix user, or its number if it has none.
async fn user_name(uid: Option<u32>) -> Option<String> {
    let uid = uid?;
    let lookup = spawn_blocking(move || User::from_uid(Uid::from_raw(uid)));
    Some(match timeout(NAME_TIMEOUT, lookup).await {
        Ok(Ok(Ok(Some(user)))) => user.name,
        _ => format!("uid {uid}"),
    })
}
