//! Connections to a back end according to its settings in the directory.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use mailrook_auth::{PROXY_TTL, ProxiedProtocol};
use mailrook_imap_client::{
    ClientError, Endpoint, Forwarding, ImapClient, Login, MasterForm, Origin, Pop3Client,
    RawConnection, Security, SieveClient, TokenSource, Trust,
};
use mailrook_store_api::meta::{
    Backend, BackendCredentials, BackendEndpoint, BackendTls, ClientAddressForwarding,
    MasterLoginStyle,
};

/// Timeout for everything before the login: DNS, TCP, TLS and the greeting.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a login at a back end. Dovecot delays a refusal by up to 15 seconds.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Placeholder for a port that must be forwarded but is not known. Dovecot rejects port 0.
pub const UNKNOWN_PORT: u16 = 1;

/// Settings of a back end, with its certificates and keys parsed.
#[derive(Debug)]
pub struct BackendConnector {
    pub(super) backend: Backend,
    pub(super) trust: Trust,
    tokens: Option<Arc<TokenSource>>,
}

impl BackendConnector {
    /// Parses the certificates and keys of a back end.
    ///
    /// # Errors
    /// The error names the unusable certificate or key, without quoting it.
    pub fn new(backend: Backend) -> Result<BackendConnector, String> {
        let trust = match &backend.ca_pem {
            Some(pem) => Trust::from_pem(pem.as_bytes())
                .map_err(|error| format!("unusable CA certificates: {error}"))?,
            None => Trust::system(),
        };
        let tokens = match &backend.credentials {
            Some(BackendCredentials::OAuthClient { token_url, client_id, client_secret }) => {
                let secret = client_secret.reveal().into();
                // The URL names the real tenant.
                let source = TokenSource::microsoft("common", client_id, secret)?;
                Some(source.with_token_url(token_url)?)
            }
            Some(BackendCredentials::OAuthServiceAccount {
                token_url,
                client_email,
                private_key,
            }) => {
                let key_file = serde_json::json!({
                    "token_uri": token_url,
                    "client_email": client_email,
                    "private_key": private_key.reveal(),
                });
                Some(TokenSource::google(&key_file.to_string())?)
            }
            Some(BackendCredentials::Master { .. }) | None => None,
        };
        Ok(BackendConnector { backend, trust, tokens: tokens.map(Arc::new) })
    }

    /// Returns the server for a protocol, if the back end has one. `origin` is the client on whose
    /// behalf the connection is made.
    pub fn endpoint(&self, protocol: ProxiedProtocol, origin: Option<Origin>) -> Option<Endpoint> {
        let server = self.server(protocol)?;
        let security = match server.tls {
            BackendTls::Implicit => Security::Tls(self.trust.clone()),
            BackendTls::StartTls => Security::StartTls(self.trust.clone()),
            BackendTls::Plaintext => Security::Plaintext,
        };
        let mut endpoint = Endpoint::new(&server.host, server.port, security);
        endpoint.tls_name.clone_from(&self.backend.tls_name);
        endpoint.timeouts.connect = CONNECT_TIMEOUT;
        endpoint.forwarding = match (self.backend.client_address, origin) {
            (ClientAddressForwarding::InBand, Some(origin)) => Forwarding::Xclient(origin),
            (ClientAddressForwarding::ProxyProtocol, origin) => {
                Forwarding::ProxyProtocol(origin.unwrap_or_else(own_origin))
            }
            (ClientAddressForwarding::InBand | ClientAddressForwarding::Off, _) => Forwarding::None,
        };
        Some(endpoint)
    }

    /// Returns the credentials to log in as `user` without the user's password, if there are any.
    pub fn master_login(&self, user: &str) -> Option<Login> {
        let user = user.to_owned();
        match (self.backend.credentials.as_ref()?, self.tokens.clone()) {
            (BackendCredentials::Master { user: master, password, style }, _) => {
                Some(Login::Master {
                    user,
                    master: master.clone(),
                    password: password.reveal().into(),
                    form: match *style {
                        MasterLoginStyle::Authzid => MasterForm::Plain,
                        MasterLoginStyle::UserFirst(separator) => MasterForm::Separator(separator),
                        MasterLoginStyle::MasterFirst(_) => MasterForm::Exchange,
                    },
                })
            }
            (_, tokens) => tokens.map(|tokens| Login::OAuth { user, tokens }),
        }
    }

    /// Returns the settings of the server for a protocol, if the back end has one.
    pub fn server(&self, protocol: ProxiedProtocol) -> Option<&BackendEndpoint> {
        match protocol {
            ProxiedProtocol::Imap => self.backend.imap.as_ref(),
            ProxiedProtocol::Pop3 => self.backend.pop3.as_ref(),
            ProxiedProtocol::ManageSieve => self.backend.managesieve.as_ref(),
        }
    }

    /// Logs in, and returns the connection with the server's IMAP capabilities.
    pub async fn log_in(
        &self,
        protocol: ProxiedProtocol,
        login: &Login,
        origin: Option<Origin>,
    ) -> Result<(RawConnection, Vec<String>), ClientError> {
        let missing =
            || ClientError::Temporary(format!("the back end has no {} server", protocol.name()));
        let endpoint = self.endpoint(protocol, origin).ok_or_else(missing)?;
        Ok(match protocol {
            ProxiedProtocol::Imap => {
                let mut client = ImapClient::connect(&endpoint).await?;
                client.login(login).await?;
                let capabilities = client.capabilities().to_vec();
                (client.into_raw(), capabilities)
            }
            ProxiedProtocol::Pop3 => {
                let mut client = Pop3Client::connect(&endpoint).await?;
                client.login(login).await?;
                (client.into_raw(), Vec::new())
            }
            ProxiedProtocol::ManageSieve => {
                let mut client = SieveClient::connect(&endpoint).await?;
                client.login(login).await?;
                (client.into_raw(), Vec::new())
            }
        })
    }
}

/// Origin of a connection without a client, for a server that requires a PROXY header.
pub(super) fn own_origin() -> Origin {
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, UNKNOWN_PORT));
    Origin { client: loopback, server: loopback, session_id: String::new(), ttl: PROXY_TTL.into() }
}
