//! Opens connections: TCP, TLS, and the service account's bind.
//!
//! StartTLS is negotiated here and not by `ldap3`, whose parser limits neither size nor nesting.
//! That parser therefore sees only bytes from a verified server, or from this host.

use std::{io, sync::Arc};

use ldap3::{LdapConnAsync, LdapConnSettings, LdapError, StdStream};
use mailrook_config::{LdapConfig, LdapPreset, LdapUrl};
use rustls::{CertificateError, ClientConfig};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    connection::Connection,
    entry::printable,
    password_file::PasswordFile,
    reply::{self, Failure},
};

/// ExtendedRequest for StartTLS with message ID 1 (RFC 4511 §4.14.1).
const STARTTLS_REQUEST: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";

/// Maximum size of the response to StartTLS, which holds a result code and a line of text.
const STARTTLS_RESPONSE_BYTES_MAX: usize = 1_024;

/// Trusted CAs and service account credentials, shared by all servers.
pub(crate) struct Connector {
    tls: Option<Arc<ClientConfig>>,
    has_ca_file: bool,
    bind_dn: String,
    password: PasswordFile,
    preset: LdapPreset,
}

impl Connector {
    /// Reads the service account's password and the CA certificates.
    pub fn new(config: &LdapConfig) -> Result<Connector, String> {
        let mut connector = Connector {
            tls: None,
            has_ca_file: config.ca_file.is_some(),
            bind_dn: config.bind_dn.clone(),
            password: PasswordFile::open(&config.bind_password_file)?,
            preset: config.preset,
        };
        if config.urls.iter().any(|url| connector.uses_tls(url)) {
            let roots = mailrook_net::trusted_roots(config.ca_file.as_deref())
                .map_err(|error| format!("ldap.ca_file: {error}"))?;
            let tls = mailrook_net::new_tls_connector(roots);
            connector.tls = Some(Arc::clone(tls.config()));
        }
        Ok(connector)
    }

    /// True if TLS is required: for `ldaps://`, with a CA file, or for any non-loopback host.
    pub fn uses_tls(&self, url: &LdapUrl) -> bool {
        url.implicit_tls || self.has_ca_file || !url.is_loopback()
    }

    /// Opens a connection that is not yet bound.
    pub async fn open(&self, url: &LdapUrl) -> Result<Connection, Failure> {
        self.secure(url, connect(url).await?).await
    }

    /// Opens a connection and binds as the service account, for searches.
    pub async fn open_as_service(&self, url: &LdapUrl) -> Result<Connection, Failure> {
        let mut connection = self.open(url).await?;
        self.bind_as_service(&mut connection).await?;
        Ok(connection)
    }

    /// Starts TLS if it is required, and verifies the server's certificate.
    pub async fn secure(&self, url: &LdapUrl, mut tcp: TcpStream) -> Result<Connection, Failure> {
        let mut settings = LdapConnSettings::new();
        let implicit_tls = self.uses_tls(url);
        if implicit_tls {
            let tls = self.tls.clone();
            settings = settings.set_config(tls.expect("`new` loads the CAs if a URL uses TLS"));
            if !url.implicit_tls {
                start_tls(&mut tcp).await?;
            }
        }
        let tcp = tcp.into_std();
        let tcp = tcp.map_err(|error| Failure::server(error.to_string()))?;
        let settings = settings.set_std_stream(StdStream::Tcp(tcp));
        let url = LdapUrl { implicit_tls, ..url.clone() };
        match LdapConnAsync::with_settings(settings, &url.to_string()).await {
            Ok((driver, ldap)) => Ok(Connection::new(driver, ldap, self.preset)),
            Err(error) => Err(tls_failure(&error)),
        }
    }

    /// Binds as the service account.
    pub async fn bind_as_service(&self, connection: &mut Connection) -> Result<(), Failure> {
        let password = self.password.current().await;
        reply::check_service_bind(&connection.bind(&self.bind_dn, &password).await?)
    }
}

/// Tries the server's IP addresses in order until one accepts the connection.
pub(crate) async fn connect(url: &LdapUrl) -> Result<TcpStream, Failure> {
    let host = url.host.as_str();
    let addresses = tokio::net::lookup_host((host, url.port)).await;
    let addresses = addresses.map_err(|error| {
        Failure::server(format!(
            "cannot resolve {host}: {error}; check ldap.urls and this host's DNS servers"
        ))
    })?;
    // A loopback name is exempt from TLS, whatever DNS says about it.
    let addresses: Vec<_> =
        addresses.filter(|address| !url.is_loopback() || address.ip().is_loopback()).collect();
    let tcp = TcpStream::connect(addresses.as_slice()).await;
    tcp.and_then(|tcp| tcp.set_nodelay(true).map(|()| tcp)).map_err(|error| {
        Failure::server(format!(
            "cannot connect: {error}; check that the server runs and listens on port {}",
            url.port
        ))
    })
}

/// Sends StartTLS and reads no further than its response, so that injected plaintext is never
/// treated as protected.
async fn start_tls(tcp: &mut TcpStream) -> Result<(), Failure> {
    let exchange = async {
        tcp.write_all(STARTTLS_REQUEST).await?;
        let length = read_header(tcp, 0x30).await?;
        let mut message = vec![0; length];
        tcp.read_exact(&mut message).await?;
        // The message ID, an ExtendedResponse, and its result code.
        let mut fields = message.as_slice();
        read_header(&mut fields, 0x02).await?;
        fields.read_u8().await?;
        read_header(&mut fields, 0x78).await?;
        read_header(&mut fields, 0x0a).await?;
        fields.read_u8().await
    };
    match exchange.await.map(u32::from) {
        Ok(reply::SUCCESS) => Ok(()),
        Ok(code) => Err(Failure::server(format!(
            "the server refuses StartTLS (LDAP result {code}), and TLS is required; install a \
             certificate on the server"
        ))),
        Err(error) => Err(Failure::server(format!(
            "StartTLS failed: {error}; if the port expects implicit TLS, use ldaps://"
        ))),
    }
}

/// Reads the tag and length of a BER element.
async fn read_header(input: &mut (impl AsyncReadExt + Unpin), tag: u8) -> io::Result<usize> {
    let not_ldap = || io::Error::other("the response is not LDAP");
    if input.read_u8().await? != tag {
        return Err(not_ldap());
    }
    let length = match input.read_u8().await? {
        short @ 0..=0x7f => usize::from(short),
        long @ 0x81..=0x84 => {
            let mut bytes = [0; 4];
            let unused = 4 - usize::from(long & 0x7f);
            input.read_exact(&mut bytes[unused..]).await?;
            u32::from_be_bytes(bytes) as usize
        }
        _ => return Err(not_ldap()),
    };
    match length <= STARTTLS_RESPONSE_BYTES_MAX {
        true => Ok(length),
        false => Err(not_ldap()),
    }
}

fn tls_failure(error: &LdapError) -> Failure {
    let LdapError::Io { source } = error else {
        return Failure::server(format!("TLS failed: {error}"));
    };
    let tls = source.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let remedy = match tls {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "set ldap.ca_file to the certificate of the CA that issued the server's certificate"
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => {
            "the host in ldap.urls must be a subject alternative name of the server's certificate"
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            "the server needs a current certificate, signed with SHA-256 or better by a CA in \
             ldap.ca_file, that is not itself a CA certificate"
        }
        _ => {
            "check that the server has a certificate and offers TLS 1.2 or later, and that the port \
             fits the scheme (ldaps:// 636, ldap:// 389)"
        }
    };
    let cause = printable(&source.to_string());
    Failure::server(format!("TLS failed: {cause}; {remedy}"))
}
