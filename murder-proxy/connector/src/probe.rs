//! Probes of a back end's servers: connection, TLS and greeting.

use std::time::Duration;

use futures::future::join_all;
use mailrook_admin_types::BackendProbe;
use mailrook_auth::ProxiedProtocol;
use mailrook_imap_client::{ClientError, ImapClient, Io, Pop3Client, SieveClient};
use mailrook_net::{connect_unix, proxy_protocol};
use mailrook_store_api::meta::{
    BackendDelivery, BackendTls, ClientAddressForwarding, DeliveryProtocol,
};
use mailrook_types::Domain;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{
    BackendConnector, LOGIN_TIMEOUT,
    connector::{CONNECT_TIMEOUT, own_origin},
};

/// Maximum length of an SMTP reply, with all its lines.
const REPLY_BYTES_MAX: usize = 16 << 10;

/// Timeout for the reply to a logout.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(1);

/// Probes all servers of a back end. `hostname` is this node's name, for EHLO. The primary of a
/// backup MX is not probed: its outages are the reason for the backup.
pub async fn check_backend(connector: &BackendConnector, hostname: &Domain) -> Vec<BackendProbe> {
    let protocols = [ProxiedProtocol::Imap, ProxiedProtocol::Pop3, ProxiedProtocol::ManageSieve];
    let access = join_all(protocols.map(|protocol| probe_access(connector, protocol)));
    let (access, delivery) = tokio::join!(access, probe_delivery(connector, hostname));
    access.into_iter().chain([delivery]).flatten().collect()
}

/// Logs in to the IMAP server as `user` with the back end's master or OAuth credentials, and opens
/// INBOX: with Dovecot's ACL plugin, a master user may be able to log in but see no mailbox.
pub async fn check_backend_login(connector: &BackendConnector, user: &str) -> BackendProbe {
    let attempt = async {
        let endpoint = connector.endpoint(ProxiedProtocol::Imap, None);
        let endpoint = endpoint.ok_or("the back end has no IMAP server")?;
        let login = connector.master_login(user);
        let login = login.ok_or("the back end has no master or OAuth credentials")?;
        let text = |error: ClientError| error.to_string();
        let mut client = ImapClient::connect(&endpoint).await.map_err(text)?;
        client.login(&login).await.map_err(text)?;
        let opened = client.examine(b"INBOX").await;
        opened.map_err(|error| format!("cannot open INBOX: {error}"))?;
        client.logout().await;
        Ok::<(), String>(())
    };
    let result = timeout(LOGIN_TIMEOUT, attempt).await;
    BackendProbe {
        service: "login".to_owned(),
        address: user.to_owned(),
        error: result.unwrap_or_else(|_| Err("timed out".to_owned())).err(),
        // The IMAP probe reports the same server's certificate.
        certificate_error: false,
    }
}

async fn probe_access(
    connector: &BackendConnector,
    protocol: ProxiedProtocol,
) -> Option<BackendProbe> {
    let endpoint = connector.endpoint(protocol, None)?;
    let attempt = async {
        let _ = match protocol {
            ProxiedProtocol::Imap => {
                let client = ImapClient::connect(&endpoint).await?;
                timeout(LOGOUT_TIMEOUT, client.logout()).await
            }
            ProxiedProtocol::Pop3 => {
                let client = Pop3Client::connect(&endpoint).await?;
                timeout(LOGOUT_TIMEOUT, client.quit()).await
            }
            ProxiedProtocol::ManageSieve => {
                let client = SieveClient::connect(&endpoint).await?;
                timeout(LOGOUT_TIMEOUT, client.logout()).await
            }
        };
        Ok::<(), ClientError>(())
    };
    let error = attempt.await.err();
    Some(BackendProbe {
        service: protocol.name().to_owned(),
        address: endpoint.to_string(),
        certificate_error: matches!(error, Some(ClientError::InvalidCertificate(_))),
        error: error.map(|error| error.to_string()),
    })
}

async fn probe_delivery(connector: &BackendConnector, hostname: &Domain) -> Option<BackendProbe> {
    let delivery = connector.backend.delivery.as_ref()?;
    let (service, hello) = match delivery.protocol {
        DeliveryProtocol::Lmtp => ("lmtp", format!("LHLO {hostname}\r\n")),
        DeliveryProtocol::Smtp => ("smtp", format!("EHLO {hostname}\r\n")),
        DeliveryProtocol::BackupMx => return None,
    };
    let mut certificate_error = false;
    let attempt = greet(connector, delivery, &hello, &mut certificate_error);
    let result = timeout(CONNECT_TIMEOUT, attempt).await;
    let error = result.unwrap_or_else(|_| Err("timed out".to_owned())).err();
    let address = delivery.endpoint.to_string();
    Some(BackendProbe {
        service: service.to_owned(),
        error: error.map(|error| format!("cannot connect to {address}: {error}")),
        address,
        certificate_error,
    })
}

async fn greet(
    connector: &BackendConnector,
    delivery: &BackendDelivery,
    hello: &str,
    certificate_error: &mut bool,
) -> Result<(), String> {
    let server = &delivery.endpoint;
    let text = |error: std::io::Error| error.to_string();
    let mut stream: Box<dyn Io> = match server.socket() {
        Some(path) => Box::new(connect_unix(path).await.map_err(text)?),
        None => Box::new(TcpStream::connect((&*server.host, server.port)).await.map_err(text)?),
    };
    if server.socket().is_none()
        && connector.backend.client_address == ClientAddressForwarding::ProxyProtocol
    {
        let origin = own_origin();
        let header = proxy_protocol::v1_header(origin.client, origin.server);
        let sent = stream.write_all(header.as_bytes());
        sent.await.map_err(|error| error.to_string())?;
    }
    if server.tls == BackendTls::StartTls {
        for command in ["", hello, "STARTTLS\r\n"] {
            exchange(&mut stream, command).await?;
        }
    }
    if server.tls != BackendTls::Plaintext {
        let name = connector.backend.tls_name_of(server).to_owned();
        let name = ServerName::try_from(name).map_err(|error| error.to_string())?;
        let tls = connector.trust.connector().connect(name, stream).await;
        let cause = (tls.as_ref().err()).and_then(|error| error.get_ref()?.downcast_ref());
        *certificate_error = matches!(cause, Some(rustls::Error::InvalidCertificate(_)));
        stream = Box::new(tls.map_err(|error| format!("TLS handshake failed: {error}"))?);
    }
    if server.tls != BackendTls::StartTls {
        exchange(&mut stream, "").await?;
    }
    exchange(&mut stream, hello).await?;
    let _ = timeout(LOGOUT_TIMEOUT, exchange(&mut stream, "QUIT\r\n")).await;
    Ok(())
}

/// Sends a command, if any, and expects a positive reply (RFC 5321 §4.2).
async fn exchange(stream: &mut Box<dyn Io>, command: &str) -> Result<(), String> {
    let lost = |error| format!("connection lost: {error}");
    stream.write_all(command.as_bytes()).await.map_err(lost)?;
    stream.flush().await.map_err(lost)?;
    let mut reply = Vec::new();
    while reply.len() < REPLY_BYTES_MAX {
        if stream.read_buf(&mut reply).await.map_err(lost)? == 0 {
            return Err("the server closed the connection".to_owned());
        }
        let text = String::from_utf8_lossy(&reply);
        let last = text.lines().next_back().unwrap_or_default();
        if text.ends_with('\n') && last.as_bytes().get(3) != Some(&b'-') {
            return match last.starts_with('2') {
                true => Ok(()),
                false => Err(format!("unexpected reply: {last:.200?}")),
            };
        }
    }
    Err("the reply is too long".to_owned())
}
