//! Real sockets: TCP with implicit TLS, a unix socket, and shutdown of the process.

use std::net::SocketAddr;

use mailrook_net::{
    BindAddress, ClientConnection, ConnectionLimiter, ConnectionLimits, Listener, PeerAddress,
    SessionId, ShutdownSignal, Stream,
};
use mailrook_smtp_proto::SmtpServiceKind;
use tokio::net::{TcpStream, UnixStream};

use super::rig::{Client, Rig};
use crate::SmtpEndpoint;

#[tokio::test]
async fn submissions_has_tls_from_the_first_byte() {
    let rig = Rig::new().await;
    let listener = Listener::bind(&BindAddress::Tcp("127.0.0.1:0".parse().unwrap())).unwrap();
    let address: SocketAddr = listener.local_addr().unwrap();
    let endpoint = SmtpEndpoint { implicit_tls: true, ..rig.endpoint(SmtpServiceKind::Submission) };
    let (front, shutdown) = (rig.front.clone(), rig.shutdown.clone());
    let serving = tokio::spawn(async move { front.serve(listener, endpoint, shutdown).await });
    let tcp = TcpStream::connect(address).await.unwrap();
    let mut client = Client::over(tcp).handshake(&rig.certificate).await;
    let offer = client.hello().await;
    assert!(offer.contains("AUTH SCRAM-SHA-256-PLUS") && !offer.contains("STARTTLS"), "{offer}");
    rig.trigger.shut_down();
    client.talk("S: 421 4.3.2\nS: closed").await;
    serving.await.unwrap();
}

#[tokio::test]
async fn lmtp_over_a_unix_socket() {
    let rig = Rig::new().await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("lmtp");
    let bind = BindAddress::Unix { path: path.clone(), mode: 0o600 };
    let listener = Listener::bind(&bind).unwrap();
    let (front, shutdown) = (rig.front.clone(), rig.shutdown.clone());
    let endpoint = rig.endpoint(SmtpServiceKind::Lmtp);
    tokio::spawn(async move { front.serve(listener, endpoint, shutdown).await });
    let mut client = Client::over(UnixStream::connect(&path).await.unwrap());
    let offer = client.hello().await;
    assert!(!offer.contains("STARTTLS") && !offer.contains("AUTH"), "{offer}");
    client.message("user1@example.test", "text", "250").await;
    let mail = rig.mail("user1@example.test", "INBOX").await;
    assert!(
        mail[0]
            .0
            .contains("Received: from client.test (local)\r\n\tby mx.example.test with LMTP id "),
        "{}",
        mail[0].0
    );
}

/// Measures the memory of an idle connection, which has no buffers.
#[tokio::test]
async fn a_session_is_small() {
    let rig = Rig::new().await;
    let (_, theirs) = tokio::io::duplex(1);
    let connection = ClientConnection {
        stream: Stream::from(theirs),
        peer: PeerAddress::Unix,
        id: SessionId::next(),
        permit: ConnectionLimiter::new(ConnectionLimits::default()).admit(None).unwrap(),
        shutdown: ShutdownSignal::never(),
    };
    let session = rig.front.run_session(rig.endpoint(SmtpServiceKind::Mx).into(), connection);
    let size = size_of_val(&*session);
    assert!(size < 8 * 1024, "{size} bytes");
}
