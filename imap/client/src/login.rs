//! Credentials, and the SASL messages made from them.

use std::{fmt, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use zeroize::Zeroizing;

use crate::{ClientError, Result, TokenSource};

/// A password or token: never printed, and wiped when dropped.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(Zeroizing::new(text))
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        text.to_owned().into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

/// Credentials for one account. `user` is always its login name at the server.
#[derive(Clone, Debug)]
pub enum Login {
    /// The user's own password.
    Password {
        /// Login name.
        user: String,
        /// The user's password.
        password: Secret,
    },
    /// Master login, in which an administrator acts as the user.
    Master {
        /// Login name.
        user: String,
        /// The administrator's login name.
        master: String,
        /// The administrator's password.
        password: Secret,
        /// Form in which the two names are sent.
        form: MasterForm,
    },
    /// XOAUTH2 with a token that is obtained, and renewed, as needed.
    OAuth {
        /// The user's address.
        user: String,
        /// The site's credentials, shared by all its users.
        tokens: Arc<TokenSource>,
    },
    /// XOAUTH2 with a given token.
    Token {
        /// The user's address.
        user: String,
        /// The access token.
        token: Secret,
    },
}

/// Form of a master login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MasterForm {
    /// SASL PLAIN with the user as authorization identity (RFC 4616 §2): Dovecot, Cyrus.
    Plain,
    /// `user*master`, with Dovecot's `auth_master_user_separator`.
    Separator(char),
    /// `master\user`: Exchange.
    Exchange,
}

/// One attempt to log in.
pub(crate) struct Credentials {
    /// SASL mechanism.
    pub(crate) mechanism: &'static str,
    /// Initial response, in base64.
    pub(crate) response: Secret,
    /// Name and password for a server without SASL PLAIN, if they can express this login.
    pub(crate) fallback: Option<(String, Secret)>,
}

impl Login {
    /// Creates a [`Login::Password`].
    pub fn password(user: impl Into<String>, password: impl Into<Secret>) -> Login {
        Login::Password { user: user.into(), password: password.into() }
    }

    /// Login name of the account.
    pub fn user(&self) -> &str {
        let (Login::Password { user, .. }
        | Login::Master { user, .. }
        | Login::OAuth { user, .. }
        | Login::Token { user, .. }) = self;
        user
    }

    pub(crate) async fn credentials(&self) -> Result<Credentials> {
        // With an empty authorization identity, a master login would open the master's own mail.
        if self.user().is_empty() {
            return Err(ClientError::LoginRefused("empty login name".to_owned()));
        }
        match self {
            Login::Password { user, password } => plain("", user, password),
            Login::Master { user, master, password, form } => match form {
                MasterForm::Plain => plain(user, master, password),
                MasterForm::Separator(c) => plain("", &format!("{user}{c}{master}"), password),
                MasterForm::Exchange => plain("", &format!("{master}\\{user}"), password),
            },
            Login::OAuth { user, tokens } => xoauth2(user, &tokens.token(user).await?),
            Login::Token { user, token } => xoauth2(user, token),
        }
    }

    /// True if the login was refused and its token has been discarded, so that a second attempt
    /// will use a new one. A token can be revoked before it expires.
    pub(crate) fn should_retry<T>(&self, result: &Result<T>) -> bool {
        match (self, result) {
            (Login::OAuth { user, tokens }, Err(ClientError::LoginRefused(_))) => {
                tokens.discard(user)
            }
            _ => false,
        }
    }
}

/// RFC 4616 §2.
fn plain(authorization: &str, name: &str, password: &Secret) -> Result<Credentials> {
    forbid('\0', &[authorization, name, password.expose()])?;
    let message = format!("{authorization}\0{name}\0{}", password.expose());
    Ok(Credentials {
        mechanism: "PLAIN",
        response: encode(message),
        fallback: (authorization.is_empty()).then(|| (name.to_owned(), password.clone())),
    })
}

/// <https://developers.google.com/workspace/gmail/imap/xoauth2-protocol>
fn xoauth2(user: &str, token: &Secret) -> Result<Credentials> {
    forbid('\x01', &[user, token.expose()])?;
    let message = format!("user={user}\x01auth=Bearer {}\x01\x01", token.expose());
    Ok(Credentials { mechanism: "XOAUTH2", response: encode(message), fallback: None })
}

/// Refuses fields that contain their own separator.
pub(crate) fn forbid(separator: char, fields: &[&str]) -> Result<()> {
    match fields.iter().any(|field| field.contains(separator)) {
        true => Err(ClientError::LoginRefused(
            "the name or password contains a control character".to_owned(),
        )),
        false => Ok(()),
    }
}

fn encode(message: String) -> Secret {
    let message = Zeroizing::new(message);
    BASE64_STANDARD.encode(message.as_bytes()).into()
}
