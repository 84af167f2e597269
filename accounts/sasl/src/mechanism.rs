//! SASL mechanisms, the rules for advertising them, and channel bindings.

use std::{fmt, str::FromStr};

/// Mechanism that Mailrook offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mechanism {
    /// SCRAM-SHA-256-PLUS: RFC 7677 with channel binding (RFC 5802 §6).
    ScramSha256Plus,
    /// SCRAM-SHA-256 (RFC 7677).
    ScramSha256,
    /// PLAIN (RFC 4616).
    Plain,
    /// draft-murchison-sasl-login-00: obsolete, but the only mechanism that some clients support.
    Login,
    /// OAUTHBEARER (RFC 7628).
    OAuthBearer,
    /// Google's and Microsoft's predecessor of OAUTHBEARER, which most clients support.
    XOAuth2,
}

/// Channel binding data of the underlying TLS connection. Both fields are `None` without TLS.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ChannelBindings {
    /// `tls-exporter` (RFC 9266), for TLS 1.3 connections.
    pub tls_exporter: Option<[u8; 32]>,
    /// `tls-server-end-point` (RFC 5929 §4): a hash of our certificate.
    pub tls_server_end_point: Option<Vec<u8>>,
}

impl Mechanism {
    /// All mechanisms, in advertised order. Password mechanisms come first, strongest first,
    /// because clients are advised to pick the first one that they support. Token mechanisms come
    /// last, so that password clients do not pick them; a client with a token looks only for those.
    pub const ALL: [Mechanism; 6] = [
        Mechanism::ScramSha256Plus,
        Mechanism::ScramSha256,
        Mechanism::Plain,
        Mechanism::Login,
        Mechanism::OAuthBearer,
        Mechanism::XOAuth2,
    ];

    /// Password-based mechanisms.
    pub const PASSWORD: [Mechanism; 4] =
        [Mechanism::ScramSha256Plus, Mechanism::ScramSha256, Mechanism::Plain, Mechanism::Login];

    /// Returns the mechanism's IANA-registered name.
    pub const fn name(self) -> &'static str {
        match self {
            Mechanism::ScramSha256Plus => "SCRAM-SHA-256-PLUS",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::Plain => "PLAIN",
            Mechanism::Login => "LOGIN",
            Mechanism::OAuthBearer => "OAUTHBEARER",
            Mechanism::XOAuth2 => "XOAUTH2",
        }
    }

    /// True if the client authenticates by a bearer token.
    pub const fn uses_token(self) -> bool {
        matches!(self, Mechanism::OAuthBearer | Mechanism::XOAuth2)
    }

    /// True for the SCRAM mechanisms, in which the server never sees the password.
    pub const fn is_scram(self) -> bool {
        matches!(self, Mechanism::ScramSha256Plus | Mechanism::ScramSha256)
    }

    /// Mechanisms to advertise, in the order of [`Mechanism::ALL`]. `tokens` is true if bearer
    /// tokens can be verified. -PLUS is included exactly when a channel binding is available.
    /// Downgrade detection (RFC 5802 §6) relies on this, so advertise either all of the returned
    /// SCRAM mechanisms or none.
    pub fn offered(
        bindings: &ChannelBindings,
        tokens: bool,
    ) -> impl Iterator<Item = Mechanism> + use<> {
        let plus = bindings.is_available();
        Mechanism::ALL.into_iter().filter(move |mechanism| match mechanism {
            Mechanism::ScramSha256Plus => plus,
            Mechanism::ScramSha256 | Mechanism::Plain | Mechanism::Login => true,
            Mechanism::OAuthBearer | Mechanism::XOAuth2 => tokens,
        })
    }
}

impl ChannelBindings {
    /// True if any channel binding is available.
    pub fn is_available(&self) -> bool {
        self.tls_exporter.is_some() || self.tls_server_end_point.is_some()
    }

    /// Returns the data of the channel binding with the given registered name.
    pub(crate) fn binding_data(&self, name: &str) -> Option<&[u8]> {
        match name {
            "tls-exporter" => self.tls_exporter.as_ref().map(<[u8; 32]>::as_slice),
            "tls-server-end-point" => self.tls_server_end_point.as_deref(),
            _ => None,
        }
    }
}

/// Hides the exported key.
impl fmt::Debug for ChannelBindings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChannelBindings")
            .field("tls_exporter", &self.tls_exporter.is_some())
            .field("tls_server_end_point", &self.tls_server_end_point.is_some())
            .finish()
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Parses a mechanism name, ignoring case.
impl FromStr for Mechanism {
    type Err = ();

    fn from_str(text: &str) -> Result<Mechanism, ()> {
        Mechanism::ALL
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(text))
            .ok_or(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_what_the_connection_permits() {
        let names_with = |bindings: &ChannelBindings, tokens| {
            Mechanism::offered(bindings, tokens).map(Mechanism::name).collect::<Vec<_>>().join(" ")
        };
        let names = |bindings: &ChannelBindings| names_with(bindings, false);
        let none = ChannelBindings::default();
        let tls = ChannelBindings { tls_exporter: Some([7; 32]), tls_server_end_point: None };
        assert_eq!(names(&none), "SCRAM-SHA-256 PLAIN LOGIN");
        assert_eq!(names(&tls), "SCRAM-SHA-256-PLUS SCRAM-SHA-256 PLAIN LOGIN");
        assert_eq!(names_with(&none, true), "SCRAM-SHA-256 PLAIN LOGIN OAUTHBEARER XOAUTH2");
        assert_eq!("xoauth2".parse(), Ok(Mechanism::XOAuth2));
        assert_eq!("scram-sha-256-plus".parse(), Ok(Mechanism::ScramSha256Plus));
        assert_eq!("CRAM-MD5".parse::<Mechanism>(), Err(()));
        assert!(!format!("{tls:?}").contains('7'));
    }
}
