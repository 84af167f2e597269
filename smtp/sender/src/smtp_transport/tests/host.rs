//! Host that accepts mail, with the exceptions that a test defines.

use std::sync::Arc;

use parking_lot::Mutex;
use rcgen::{CertificateParams, CertifiedIssuer, KeyPair, PublicKeyData as _};
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

use crate::ByteStream;

/// Behaviour of a host.
#[derive(Clone, Default)]
pub(super) struct Manners {
    /// Certificate. With it, STARTTLS is offered.
    pub(super) certificate: Option<Certificate>,
    /// Starts TLS with the connection.
    pub(super) implicit_tls: bool,
    /// Other extensions that it offers.
    pub(super) offers: &'static [&'static str],
    /// Replies that replace the usual ones: each belongs to the beginning of a command, and is used once, in this
    /// order. `hang up` closes the connection.
    pub(super) says: Vec<(&'static str, &'static str)>,
}

/// Certificate with its key.
#[derive(Clone)]
pub(super) struct Certificate {
    config: Arc<ServerConfig>,
    /// Data of a TLSA record `3 1 0`.
    pub(super) public_key: String,
}

impl Certificate {
    pub(super) fn new(name: &str, ca: &CertifiedIssuer<'_, KeyPair>) -> Certificate {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let certificate: CertificateDer<'static> =
            params.signed_by(&key, ca).unwrap().der().clone();
        let private = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], private)
            .unwrap();
        let public_key = key.subject_public_key_info();
        Certificate {
            config: Arc::new(config),
            public_key: public_key.iter().map(|byte| format!("{byte:02x}")).collect(),
        }
    }
}

/// Serves connections until it is dropped.
pub(super) async fn serve(
    number: u8,
    listener: TcpListener,
    manners: Manners,
    heard: Arc<Mutex<Vec<String>>>,
) {
    let says = Arc::new(Mutex::new(manners.says.clone()));
    let mut sessions = JoinSet::new();
    while let Ok((stream, client)) = listener.accept().await {
        if client.ip() != std::net::Ipv4Addr::LOCALHOST {
            heard.lock().push(format!("{number} from {}", client.ip()));
        }
        let session = Session {
            number,
            manners: manners.clone(),
            says: Arc::clone(&says),
            heard: Arc::clone(&heard),
        };
        sessions.spawn(session.run(Box::new(stream)));
    }
}

struct Session {
    number: u8,
    manners: Manners,
    says: Arc<Mutex<Vec<(&'static str, &'static str)>>>,
    heard: Arc<Mutex<Vec<String>>>,
}

impl Session {
    async fn run(self, stream: Box<dyn ByteStream>) {
        let mut stream = BufReader::new(stream);
        let mut is_secured = self.manners.implicit_tls;
        if is_secured {
            let Some(handshake) = self.secure(stream).await else {
                return;
            };
            stream = handshake;
        }
        self.heard.lock().push(format!("{} hello", self.number));
        let Some(greeting) = self.reply("hello", is_secured) else {
            return;
        };
        // A client that disconnects meanwhile is ignored.
        let _ = stream.write_all(greeting.as_bytes()).await;
        let mut line = String::new();
        while stream.read_line(&mut line).await.is_ok_and(|len| len > 0) {
            let said = line.trim_end().to_owned();
            line.clear();
            self.heard.lock().push(format!("{} {said}", self.number));
            let Some(reply) = self.reply(&said, is_secured) else {
                return;
            };
            if stream.write_all(reply.as_bytes()).await.is_err() {
                return;
            }
            if said == "STARTTLS" && reply.starts_with("220") {
                let Some(handshake) = self.secure(stream).await else {
                    return;
                };
                (stream, is_secured) = (handshake, true);
            }
            if said == "DATA" && reply.starts_with("354") {
                while line != ".\r\n" {
                    line.clear();
                    if !stream.read_line(&mut line).await.is_ok_and(|len| len > 0) {
                        return;
                    }
                    if line.starts_with("X-Mailrook") || line.starts_with("X-Spam-Flag") {
                        self.heard.lock().push(format!("{} {}", self.number, line.trim_end()));
                    }
                }
                line.clear();
                self.heard.lock().push(format!("{} .", self.number));
                let Some(verdict) = self.reply(".", is_secured) else {
                    return;
                };
                let _ = stream.write_all(verdict.as_bytes()).await;
            }
        }
    }

    async fn secure(
        &self,
        stream: BufReader<Box<dyn ByteStream>>,
    ) -> Option<BufReader<Box<dyn ByteStream>>> {
        let certificate = self.manners.certificate.as_ref()?;
        let acceptor = TlsAcceptor::from(Arc::clone(&certificate.config));
        let stream = acceptor.accept(stream.into_inner()).await.ok()?;
        Some(BufReader::new(Box::new(stream)))
    }

    /// Reply to a line. `None` closes the connection.
    fn reply(&self, said: &str, is_secured: bool) -> Option<String> {
        let mut says = self.says.lock();
        if let Some(at) = says.iter().position(|(begin, _)| said.starts_with(begin)) {
            let (_, reply) = says.remove(at);
            return (reply != "hang up").then(|| format!("{reply}\r\n"));
        }
        Some(match said.split(' ').next() {
            Some("hello" | "XCLIENT") => "220 ready\r\n".to_owned(),
            Some("EHLO" | "LHLO") => {
                let mut offers = self.manners.offers.to_vec();
                if self.manners.certificate.is_some() && !is_secured {
                    offers.push("STARTTLS");
                }
                let offers: String = offers.iter().map(|one| format!("250-{one}\r\n")).collect();
                format!("250-host\r\n{offers}250 HELP\r\n")
            }
            Some("STARTTLS") => "220 go on\r\n".to_owned(),
            Some("AUTH") => "235 2.7.0 welcome\r\n".to_owned(),
            Some("DATA") => "354 go on\r\n".to_owned(),
            Some("QUIT") => "221 bye\r\n".to_owned(),
            _ => "250 2.0.0 ok\r\n".to_owned(),
        })
    }
}
