//! A node that wants certificates.

use std::{
    net::{SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_config::AcmeConfig;
use mailrook_dns::{
    DnsName,
    resolve::{NameServers, ZoneLookup},
};
use mailrook_net::{
    CertificatePem, Certificates, ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings,
    SELF_MADE_ISSUER, ShutdownTrigger, TlsAcceptor, TlsHandshakeLimits,
};
use mailrook_test_authority::TestAuthority;
use mailrook_types::{Address, Domain};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    task::AbortHandle,
};

use super::{shared_entries::SharedEntries, timing};
use crate::{
    AcmeSettings, CertificateHost, CertificateManager, ChallengeKind, TlsaLookup, WantedCertificate,
};

/// A node with its certificates.
pub struct Node {
    pub manager: Arc<CertificateManager>,
    pub tls: TlsAcceptor,
}

/// Work that ends when this is dropped, as if the node had died.
pub struct Running(AbortHandle);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

struct Host {
    tls: TlsAcceptor,
    wanted: Vec<WantedCertificate>,
    /// Source of TLSA records, if the test has a name server.
    dns: Option<ZoneLookup>,
}

impl CertificateHost for Host {
    fn wanted(&self) -> BoxFuture<'_, Vec<WantedCertificate>> {
        async { self.wanted.clone() }.boxed()
    }

    fn names_led_here<'a>(&'a self, names: &'a [Domain]) -> BoxFuture<'a, Vec<Domain>> {
        async { names.to_vec() }.boxed()
    }

    fn tlsa_records<'a>(&'a self, name: &'a Domain) -> BoxFuture<'a, TlsaLookup> {
        let name = DnsName::parse(&format!("_25._tcp.{name}")).unwrap();
        async move {
            match &self.dns {
                Some(dns) => dns.tlsa_records(&name).await,
                None => Ok((Vec::new(), Duration::ZERO)),
            }
        }
        .boxed()
    }

    fn served_certificate(&self, name: &Domain) -> Option<Vec<u8>> {
        self.tls.chain(Some(name.as_str())).first().map(|leaf| leaf.to_vec())
    }

    fn file_time_left(&self, name: &Domain) -> Option<Duration> {
        self.tls.chosen_time_left(name.as_str())
    }

    fn install(&self, certificates: Certificates) {
        self.tls.replace_ordered(certificates).unwrap();
    }
}

impl Node {
    /// Node that wants a certificate for `mail.example.org`.
    pub fn new(authority: &TestAuthority, entries: &SharedEntries, kind: ChallengeKind) -> Node {
        Node::wanting(authority, entries, kind, &["mail.example.org"])
    }

    /// Node that wants a certificate for each name, or each space-separated list of names.
    pub fn wanting(
        authority: &TestAuthority,
        entries: &SharedEntries,
        kind: ChallengeKind,
        names: &[&str],
    ) -> Node {
        Node::with_settings(authority, entries, kind, names, |_| {})
    }

    /// The same with changed settings.
    pub fn with_settings(
        authority: &TestAuthority,
        entries: &SharedEntries,
        kind: ChallengeKind,
        names: &[&str],
        change: impl FnOnce(&mut AcmeSettings),
    ) -> Node {
        let certificates = Certificates::from_pem(&[self_made()]).unwrap();
        let tls = TlsAcceptor::new(certificates, TlsHandshakeLimits::default()).unwrap();
        let wanted = names.iter().map(|list| {
            let names: Vec<Domain> = list.split(' ').map(|it| Domain::parse(it).unwrap()).collect();
            WantedCertificate { id: names[0].clone(), names, only_if_led_here: false }
        });
        let mut settings = AcmeSettings {
            acme: AcmeConfig {
                directory: authority.directory.clone(),
                email: Some(Address::parse("postmaster@example.org").unwrap()),
                ..AcmeConfig::default()
            },
            roots: Arc::clone(&authority.roots),
            challenges: vec![kind],
            dns: ZoneLookup::new(NameServers::Addresses(Vec::new())),
            external_account: None,
            timing: timing(),
        };
        change(&mut settings);
        let host = Host {
            tls: tls.clone(),
            wanted: wanted.collect(),
            dns: (kind == ChallengeKind::Dns).then(|| settings.dns.clone()),
        };
        let manager = CertificateManager::new(settings, Arc::new(entries.clone()), Arc::new(host));
        tls.answer_challenges(Arc::clone(&manager) as _);
        Node { manager, tls }
    }

    /// Lets the node look after its certificates.
    pub fn run(&self) -> Running {
        let manager = Arc::clone(&self.manager);
        Running(tokio::spawn(async move { manager.run().await }).abort_handle())
    }

    /// Answers the authority's requests, except for tokens that `permits` refuses.
    pub fn answer_http(
        &self,
        address: SocketAddr,
        permits: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Running {
        let manager = Arc::clone(&self.manager);
        let port = TcpListener::bind(address).unwrap();
        port.set_nonblocking(true).unwrap();
        let port = tokio::net::TcpListener::from_std(port).unwrap();
        let serving = async move {
            while let Ok((stream, _)) = port.accept().await {
                let mut stream = BufReader::new(stream);
                let (mut request, mut line) = (String::new(), String::new());
                let _ = stream.read_line(&mut request).await;
                while stream.read_line(&mut line).await.is_ok_and(|len| len > 2) {
                    line.clear();
                }
                let path = request.split(' ').nth(1).unwrap_or_default();
                let token = path.strip_prefix("/.well-known/acme-challenge/");
                let answer = match token.filter(|token| permits(token)) {
                    Some(token) => manager.http_answer(token).await.unwrap(),
                    None => None,
                };
                let status = if answer.is_some() { "200 OK" } else { "404 Not Found" };
                let answer = answer.unwrap_or_default();
                let len = answer.len();
                let text = format!(
                    "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {len}\r\n\r\n{answer}"
                );
                let _ = stream.write_all(text.as_bytes()).await;
            }
        };
        Running(tokio::spawn(serving).abort_handle())
    }

    /// Does handshakes at a port, as that for HTTPS.
    pub fn serve_tls(&self, address: SocketAddr) -> Running {
        let settings = ListenerSettings {
            name: "https",
            implicit_tls: Some(self.tls.clone()),
            proxies: Vec::new(),
            limiter: ConnectionLimiter::new(ConnectionLimits::default()),
            refusal_text: |_| "",
            drain_timeout: Duration::ZERO,
        };
        let listener = Listener::bind(&mailrook_net::BindAddress::Tcp(address)).unwrap();
        let serving = async move {
            let (_trigger, shutdown) = ShutdownTrigger::new();
            mailrook_net::serve(listener, settings, shutdown, |_connection| async {}).await;
        };
        Running(tokio::spawn(serving).abort_handle())
    }
}

/// Certificate until the first one is there.
fn self_made() -> CertificatePem {
    let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    let issuer = format!("{SELF_MADE_ISSUER}localhost");
    (parameters.distinguished_name).push(rcgen::DnType::CommonName, issuer);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    CertificatePem {
        chain: parameters.self_signed(&key).unwrap().pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
    }
}
