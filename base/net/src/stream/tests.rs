use std::{sync::Arc, time::Duration};

use rustls::{
    ClientConfig, HandshakeKind, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::*;
use crate::{
    CertificateFiles, Certificates, TlsHandshakeLimits,
    test_tls::{certificate_for, connect},
};

/// Time after which nothing is expected to happen any more.
const SOON: Duration = Duration::from_millis(100);
/// Time for events that must happen, on a busy machine.
const LONG: Duration = Duration::from_secs(20);

fn acceptor(pem: &crate::CertificatePem) -> TlsAcceptor {
    impatient_acceptor(pem, TlsHandshakeLimits::default().handshake_timeout)
}

fn impatient_acceptor(pem: &crate::CertificatePem, handshake_timeout: Duration) -> TlsAcceptor {
    let certificates = Certificates::from_pem(std::slice::from_ref(pem)).unwrap();
    TlsAcceptor::new(
        certificates,
        TlsHandshakeLimits { handshake_timeout, ..TlsHandshakeLimits::default() },
    )
    .unwrap()
}

async fn tcp_pair() -> (Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (listener.accept().await.unwrap().0.into(), client)
}

#[tokio::test]
async fn starts_tls_in_the_middle() {
    let pem = certificate_for(&["mail.example.test"]);
    let acceptor = acceptor(&pem);
    let (mut server, mut client) = tcp_pair().await;
    assert!(!server.is_tls());
    assert_eq!(server.tls_channel_bindings().exporter, None);

    client.write_all(b"STARTTLS\r\n").await.unwrap();
    let mut line = [0; 10];
    server.read_exact(&mut line).await.unwrap();
    server.write_all(b"220 go\r\n").await.unwrap();
    let client = async {
        client.read_exact(&mut [0; 8]).await.unwrap();
        connect(client, "mail.example.test", &pem).await.unwrap()
    };
    let (server, mut client) = tokio::join!(server.start_tls(&acceptor), client);
    let mut server = server.unwrap();

    server.write_all(b"250 hello\r\n").await.unwrap();
    server.flush().await.unwrap();
    let mut line = [0; 11];
    client.read_exact(&mut line).await.unwrap();
    assert_eq!(&line, b"250 hello\r\n");

    let info = server.tls_info().unwrap();
    assert_eq!((info.version, info.server_name.as_deref()), ("TLSv1.3", Some("mail.example.test")));
    // Both ends bind to the same.
    let exported = client
        .get_ref()
        .1
        .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None)
        .unwrap();
    assert_eq!(server.tls_channel_bindings().exporter, Some(exported));
    let certificate = CertificateDer::from_pem_slice(&pem.chain).unwrap();
    let hashed = <sha2::Sha256 as sha2::Digest>::digest(&certificate);
    assert_eq!(server.tls_channel_bindings().server_end_point.as_deref(), Some(hashed.as_slice()));
    assert!(matches!(server.start_tls(&acceptor).await, Err(TlsError::AlreadyActive)));
}

#[tokio::test]
async fn tls_1_2_binds_to_the_certificate_alone() {
    let pem = certificate_for(&["mail.example.test"]);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(&pem.chain).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (server, client) = tcp_pair().await;
    let acceptor = acceptor(&pem);
    let connector = TlsConnector::from(Arc::new(config));
    let name = ServerName::try_from("mail.example.test").unwrap();
    let (server, client) =
        tokio::join!(server.start_tls(&acceptor), connector.connect(name, client));
    let (server, _client) = (server.unwrap(), client.unwrap());
    assert_eq!(server.tls_info().unwrap().version, "TLSv1.2");
    assert_eq!(server.tls_channel_bindings().exporter, None);
    assert!(server.tls_channel_bindings().server_end_point.is_some());
}

#[tokio::test]
async fn listener_prefers_the_hybrid_group_and_costs_other_clients_no_round_trip() {
    use aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};

    let pem = certificate_for(&["mail.example.test"]);
    let acceptor = acceptor(&pem);
    for (offered, expected) in [
        (&[X25519, SECP384R1, X25519MLKEM768][..], X25519MLKEM768),
        (&[X25519MLKEM768][..], X25519MLKEM768),
        (&[X25519, SECP256R1, SECP384R1][..], X25519),
        (&[SECP256R1, SECP384R1][..], SECP256R1),
        (&[SECP256R1, X25519][..], SECP256R1),
        (&[SECP384R1][..], SECP384R1),
        (&[SECP384R1, SECP256R1, X25519][..], SECP384R1),
    ] {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&pem.chain).unwrap()).unwrap();
        let config = ClientConfig::builder_with_provider(crate::tls_provider(offered))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let (server, client) = tcp_pair().await;
        let name = ServerName::try_from("mail.example.test").unwrap();
        let connecting = TlsConnector::from(Arc::new(config)).connect(name, client);
        let (_server, client) = tokio::join!(server.start_tls(&acceptor), connecting);
        let (_, client) = client.unwrap().into_inner();
        assert_eq!(client.negotiated_key_exchange_group().unwrap().name(), expected.name());
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full), "{offered:?}");
    }
}

#[tokio::test]
async fn waits_without_a_buffer() {
    let pem = certificate_for(&["mail.example.test"]);
    let acceptor = acceptor(&pem);
    for tls in [false, true] {
        let (mut server, client) = tcp_pair().await;
        let mut client: Box<dyn crate::test_tls::Io> = if tls {
            let (encrypted, client) = tokio::join!(
                server.start_tls(&acceptor),
                connect(client, "mail.example.test", &pem)
            );
            server = encrypted.unwrap();
            Box::new(client.unwrap())
        } else {
            Box::new(client)
        };
        assert!(timeout(SOON, server.wait_readable()).await.is_err(), "nothing was sent");
        client.write_all(b"NOOP\r\nNOOP\r\n").await.unwrap();
        client.flush().await.unwrap();
        server.wait_readable().await.unwrap();
        let mut line = [0; 6];
        server.read_exact(&mut line).await.unwrap();
        // Bytes left inside count as readable.
        timeout(LONG, server.wait_readable()).await.unwrap().unwrap();
        server.read_exact(&mut line).await.unwrap();
        assert_eq!(&line, b"NOOP\r\n");
        assert!(timeout(SOON, server.wait_readable()).await.is_err(), "all is read");

        client.shutdown().await.unwrap();
        timeout(LONG, server.wait_readable()).await.unwrap().unwrap();
        assert_eq!(server.read(&mut line).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn waits_on_a_unix_socket() {
    let (server, mut client) = UnixStream::pair().unwrap();
    let mut server = Stream::from(server);
    client.write_all(b"QUIT\r\n").await.unwrap();
    server.wait_readable().await.unwrap();
    server.read_exact(&mut [0; 6]).await.unwrap();
    assert!(timeout(SOON, server.wait_readable()).await.is_err(), "all is read");
    drop(client);
    timeout(LONG, server.wait_readable()).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_slow_handshake_ends() {
    let pem = certificate_for(&["mail.example.test"]);
    let acceptor = impatient_acceptor(&pem, SOON);
    let (server, mut client) = tcp_pair().await;
    client.write_all(&[0x16, 0x03]).await.unwrap();
    assert!(matches!(server.start_tls(&acceptor).await, Err(TlsError::Timeout)));

    let acceptor = self::acceptor(&pem);
    let (server, mut client) = tcp_pair().await;
    client.write_all(b"a1 LOGIN user pencil\r\n").await.unwrap();
    assert!(matches!(server.start_tls(&acceptor).await, Err(TlsError::Handshake(_))));
}

#[tokio::test]
async fn a_reload_shows_the_new_certificate_and_keeps_connections() {
    let (old, new) =
        (certificate_for(&["mail.example.test"]), certificate_for(&["mail.example.test"]));
    let folder = tempfile::tempdir().unwrap();
    let files = CertificateFiles {
        chain: folder.path().join("chain.pem"),
        key: folder.path().join("key.pem"),
    };
    let write = |chain: &[u8], key: &[u8]| {
        std::fs::write(&files.chain, chain).unwrap();
        std::fs::write(&files.key, key).unwrap();
    };
    write(&old.chain, &old.key);
    let acceptor =
        TlsAcceptor::from_files(vec![files.clone()], TlsHandshakeLimits::default()).unwrap();
    let pair = async |trusted| {
        let (server, client) = tcp_pair().await;
        let (server, client) = tokio::join!(
            server.start_tls(&acceptor),
            connect(client, "mail.example.test", trusted)
        );
        (server, client)
    };
    let (server, client) = pair(&old).await;
    let (mut server, mut client) = (server.unwrap(), client.unwrap());

    // A certificate without its key is no change.
    write(&new.chain, &old.key);
    assert!(acceptor.reload().is_err());
    assert!(pair(&old).await.1.is_ok());

    write(&new.chain, &new.key);
    acceptor.reload().unwrap();
    assert!(pair(&old).await.1.is_err());
    assert!(pair(&new).await.1.is_ok());

    server.write_all(b"* OK still here\r\n").await.unwrap();
    server.flush().await.unwrap();
    let mut line = [0; 17];
    client.read_exact(&mut line).await.unwrap();
    assert_eq!(&line, b"* OK still here\r\n");
}

#[tokio::test]
async fn resumes_by_ticket() {
    let pem = certificate_for(&["mail.example.test"]);
    let acceptor = acceptor(&pem);
    let connector = crate::test_tls::connector(&pem);
    let mut resumed = vec![];
    for _ in 0..2 {
        let (server, client) = tcp_pair().await;
        let name = ServerName::try_from("mail.example.test").unwrap();
        let (server, client) =
            tokio::join!(server.start_tls(&acceptor), connector.connect(name, client));
        let (mut server, mut client) = (server.unwrap(), client.unwrap());
        server.write_all(b"x").await.unwrap();
        server.flush().await.unwrap();
        // Session tickets come before it.
        client.read_exact(&mut [0]).await.unwrap();
        resumed.push(client.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed));
    }
    assert_eq!(resumed, [false, true]);
}

#[tokio::test]
async fn a_silent_peer_is_given_up_also_under_tls() {
    let pem = certificate_for(&["mail.example.test"]);
    let acceptor = acceptor(&pem);
    let (server, client) = tcp_pair().await;
    let (server, _client) =
        tokio::join!(server.start_tls(&acceptor), connect(client, "mail.example.test", &pem));
    let server = server.unwrap();
    server.give_up_silent_peer_after(Duration::from_secs(60));
    let Inner::Tls(tls) = &server.inner else {
        panic!("TLS was started");
    };
    let Transport::Tcp(tcp) = tls.stream.get_ref().0 else {
        panic!("it is a TCP connection");
    };
    let socket = SockRef::from(tcp);
    let limits = [
        socket.tcp_keepalive_time().unwrap(),
        socket.tcp_keepalive_interval().unwrap(),
        socket.tcp_user_timeout().unwrap().unwrap(),
    ];
    assert_eq!(limits.map(|limit| limit.as_secs()), [20, 10, 60]);
    assert!(socket.keepalive().unwrap());
}

/// Result of the server's close, after `client` is done with its end.
async fn proven<F: Future<Output = ()>>(said: &[u8], client: impl FnOnce(TcpStream) -> F) -> bool {
    let (mut server, peer) = tcp_pair().await;
    server.write_all(said).await.unwrap();
    let (proven, ()) = tokio::join!(server.close_acknowledged(LONG), client(peer));
    proven
}

#[tokio::test]
async fn an_end_in_good_order_proves_that_all_arrived() {
    let hangs_up = async |mut client: TcpStream| {
        client.read_exact(&mut [0; 3]).await.unwrap();
    };
    assert!(proven(b"250", hangs_up).await);
    let waits_for_the_end = async |mut client: TcpStream| {
        client.read_to_end(&mut Vec::new()).await.unwrap();
    };
    assert!(proven(b"250", waits_for_the_end).await);
}

#[tokio::test]
async fn who_has_gone_before_has_heard_nothing() {
    let (mut server, client) = tcp_pair().await;
    drop(client);
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
    server.write_all(b"250").await.unwrap();
    assert!(!server.close_acknowledged(LONG).await);
}

#[tokio::test]
async fn who_says_nothing_proves_nothing() {
    let (server, _client) = tcp_pair().await;
    assert!(!server.close_acknowledged(SOON).await);
}

#[tokio::test]
async fn an_end_under_tls_proves_it_too() {
    let pem = certificate_for(&["mail.example.test"]);
    for says_farewell in [false, true] {
        let (server, client) = tcp_pair().await;
        let acceptor = acceptor(&pem);
        let connecting = connect(client, "mail.example.test", &pem);
        let (server, client) = tokio::join!(server.start_tls(&acceptor), connecting);
        let (mut server, mut client) = (server.unwrap(), client.unwrap());
        server.write_all(b"250").await.unwrap();
        server.flush().await.unwrap();
        let client = async move {
            client.read_exact(&mut [0; 3]).await.unwrap();
            if says_farewell {
                client.shutdown().await.unwrap();
            }
        };
        let (is_proven, ()) = tokio::join!(server.close_acknowledged(LONG), client);
        assert!(is_proven, "farewell: {says_farewell}");
    }
}

#[tokio::test]
async fn a_unix_socket_tells_whether_all_was_read() {
    for reads in [true, false] {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let mut server = Stream::from(ours);
        server.write_all(b"250").await.unwrap();
        if reads {
            theirs.read_exact(&mut [0; 3]).await.unwrap();
        }
        drop(theirs);
        assert_eq!(server.close_acknowledged(LONG).await, reads);
    }
}
