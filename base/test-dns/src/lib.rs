//! DNS server on loopback for tests: UDP and TCP, signed with a root key of its own, with simulated faults.
//!
//! All names are in the root zone, which is signed except below the names given to [`TestDnsServer::mark_unsigned`].
//! [`TestDnsServer::resolver`] queries the server and trusts its key; other processes read
//! [`TestDnsServer::trust_anchor`] from a file.
//!
//! [`FakeResolver`] answers from memory, without a server.
//!
//! *Architecture Invariant:* only tests depend on this crate, and it uses only the public interface
//! of `mailrook-dns`.

mod answer;
mod fake_resolver;
mod record_text;
mod root_signer;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use hickory_proto::{
    op::Message,
    rr::{Record, RecordType},
};
use mailrook_dns::{
    DnsName,
    resolve::{NameServers, QueryType, RecordData, Resolver, ResolverSettings},
};
use parking_lot::Mutex;
use root_signer::RootSigner;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    task::{JoinHandle, JoinSet},
};

pub use fake_resolver::FakeResolver;

/// Simulated fault of queries for a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedDnsFault {
    /// No answer.
    NoAnswer,
    /// No answer over UDP.
    NoAnswerOverUdp,
    /// SERVFAIL.
    ServFail,
    /// REFUSED.
    Refused,
    /// FORMERR to queries with EDNS.
    NoEdns,
    /// Truncated over UDP, complete over TCP.
    Truncated,
    /// The response has the ID of another query.
    WrongId,
    /// Invalid signatures.
    Bogus,
    /// A signed name is denied with the SOA record of an unsigned zone.
    DenialFromUnsignedZone,
    /// The name exists, but the answer is expanded from a wildcard.
    WildcardExpansion,
    /// An alias whose target is denied without a proof.
    UnprovenAliasTarget,
}

/// Running server. It stops when it is dropped.
pub struct TestDnsServer {
    address: SocketAddr,
    shared: Arc<ServerState>,
    task: JoinHandle<()>,
}

struct ServerState {
    zone: Mutex<Zone>,
    signer: Arc<RootSigner>,
}

/// Records and faults.
#[derive(Default)]
struct Zone {
    records: BTreeMap<DnsName, Vec<(RecordData, u32)>>,
    unsigned: BTreeSet<DnsName>,
    /// Targets of DNAME records.
    dname_targets: BTreeMap<DnsName, DnsName>,
    faults: HashMap<DnsName, SimulatedDnsFault>,
    /// Records that replace the response to a query.
    responses: HashMap<(DnsName, RecordType), Vec<Record>>,
    /// Fault of all other queries.
    default_fault: Option<SimulatedDnsFault>,
    drops_signatures: bool,
    /// True if unsigned zones answer for their own delegation.
    answers_below_cut: bool,
    /// Keys of the root beside the one that signs.
    unused_keys: usize,
    /// Queries so far, and whether each came over TCP.
    queries: Vec<(String, bool)>,
}

/// Default TTL.
const TTL: u32 = 300;

/// Attempts to find a port that is free for both UDP and TCP.
const PORT_ATTEMPTS: usize = 20;

impl TestDnsServer {
    /// Starts a server without records.
    ///
    /// # Errors
    /// Fails if loopback has no free port.
    ///
    /// # Panics
    /// Panics if the system has no random bytes.
    pub async fn start() -> io::Result<TestDnsServer> {
        TestDnsServer::with_signer(Arc::new(RootSigner::new())).await
    }

    /// Starts another server with the same root key and no records.
    ///
    /// # Errors
    /// Fails if loopback has no free port.
    pub async fn start_with_same_key(&self) -> io::Result<TestDnsServer> {
        TestDnsServer::with_signer(Arc::clone(&self.shared.signer)).await
    }

    async fn with_signer(signer: Arc<RootSigner>) -> io::Result<TestDnsServer> {
        let mut attempts = 0;
        let (udp, tcp) = loop {
            // TCP first: binding a given TCP port also succeeds if another test has reserved it.
            let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            match UdpSocket::bind(tcp.local_addr()?).await {
                Ok(udp) => break (udp, tcp),
                Err(error) if attempts == PORT_ATTEMPTS => return Err(error),
                Err(_) => attempts += 1,
            }
        };
        let address = udp.local_addr()?;
        let shared = Arc::new(ServerState { zone: Mutex::default(), signer });
        let task = tokio::spawn(serve(udp, tcp, Arc::clone(&shared)));
        Ok(TestDnsServer { address, shared, task })
    }

    /// Address of both the UDP and the TCP socket.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Adds records, one per line: `example.test MX 10 mx.example.test`, `*.example.test TXT v=spf1 -all`. A TXT
    /// record's text is the rest of the line. Empty lines and lines that begin with `#` are skipped.
    ///
    /// # Panics
    /// Panics if a line is not a record.
    pub fn add_records(&self, lines: &str) -> &TestDnsServer {
        for line in lines.lines().map(str::trim) {
            if !line.is_empty() && !line.starts_with('#') {
                let (name, data) =
                    record_text::parse(line).unwrap_or_else(|| panic!("a record: {line}"));
                self.add_record(name, data, TTL);
            }
        }
        self
    }

    /// Adds a record with a TTL in seconds.
    pub fn add_record(&self, name: DnsName, data: RecordData, ttl: u32) -> &TestDnsServer {
        let mut zone = self.shared.zone.lock();
        zone.records.entry(name).or_default().push((data, ttl));
        self
    }

    /// Removes all records of a name.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn remove(&self, name: &str) -> &TestDnsServer {
        let name = DnsName::parse(name).expect("a test's name");
        self.shared.zone.lock().records.remove(&name);
        self
    }

    /// Makes a name and all names below it provably unsigned.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn mark_unsigned(&self, name: &str) -> &TestDnsServer {
        let name = DnsName::parse(name).expect("a test's name");
        self.shared.zone.lock().unsigned.insert(name);
        self
    }

    /// Adds a DNAME record: names below `from` become aliases of those below `to`.
    ///
    /// # Panics
    /// Panics if one is not a valid name.
    pub fn add_dname(&self, from: &str, to: &str) -> &TestDnsServer {
        let [from, to] = [from, to].map(|name| DnsName::parse(name).expect("a test's name"));
        self.shared.zone.lock().dname_targets.insert(from, to);
        self
    }

    /// Makes the server drop signatures, as servers without DNSSEC do.
    pub fn drop_signatures(&self, drops: bool) -> &TestDnsServer {
        self.shared.zone.lock().drops_signatures = drops;
        self
    }

    /// Sets or clears the fault of queries for a name.
    ///
    /// # Panics
    /// Panics if `name` is not a valid name.
    pub fn set_fault(&self, name: &str, error: Option<SimulatedDnsFault>) -> &TestDnsServer {
        let name = DnsName::parse(name).expect("a test's name");
        let faults = &mut self.shared.zone.lock().faults;
        match error {
            Some(error) => _ = faults.insert(name, error),
            None => _ = faults.remove(&name),
        }
        self
    }

    /// Sets or clears the fault of all queries that have none by [`TestDnsServer::set_fault`].
    pub fn set_default_fault(&self, error: Option<SimulatedDnsFault>) -> &TestDnsServer {
        self.shared.zone.lock().default_fault = error;
        self
    }

    /// Makes an unsigned zone, and not its parent, deny the DS record of its delegation.
    pub fn answer_below_cut(&self, answers: bool) -> &TestDnsServer {
        self.shared.zone.lock().answers_below_cut = answers;
        self
    }

    /// Publishes further root keys of 2,048 bits, one of them revoked, as the real root does during a key change.
    pub fn set_unused_keys(&self, count: usize) -> &TestDnsServer {
        self.shared.zone.lock().unused_keys = count;
        self
    }

    /// Number of queries for a name and type, over UDP and over TCP.
    pub fn query_count(&self, name: &str, kind: QueryType) -> (usize, usize) {
        let wanted = format!("{name} {}", record_text::type_name(kind));
        let zone = self.shared.zone.lock();
        let count = |is_tcp| {
            let asked = zone.queries.iter();
            asked.filter(|(asked, over)| *asked == wanted && *over == is_tcp).count()
        };
        (count(false), count(true))
    }

    /// Number of queries over TCP.
    pub fn tcp_query_count(&self) -> usize {
        let zone = self.shared.zone.lock();
        zone.queries.iter().filter(|(_, is_tcp)| *is_tcp).count()
    }

    /// Root key in the format of a trust anchor file.
    pub fn trust_anchor(&self) -> String {
        self.shared.signer.anchor_text()
    }

    /// Resolver settings for this server, with short timeouts.
    pub fn settings(&self) -> ResolverSettings {
        ResolverSettings {
            servers: NameServers::Addresses(vec![self.address]),
            attempt_timeout: std::time::Duration::from_millis(500),
            retries: 1,
            hosts_file: "/dev/null".into(),
            search_file: "/dev/null".into(),
            timeout: std::time::Duration::from_secs(5),
            ..ResolverSettings::default()
        }
    }

    /// Resolver that queries this server and trusts its key.
    pub fn resolver(&self) -> Resolver {
        self.resolver_with(&self.settings())
    }

    /// Resolver with other settings that trusts this server's key.
    ///
    /// # Panics
    /// Panics if the key cannot be written to a temporary file.
    pub fn resolver_with(&self, settings: &ResolverSettings) -> Resolver {
        let anchor = tempfile::NamedTempFile::new().expect("a temporary file");
        fs::write(&anchor, self.trust_anchor()).expect("room for a key");
        let settings =
            ResolverSettings { trust_anchor: Some(anchor.path().to_owned()), ..settings.clone() };
        Resolver::new(settings).expect("the server's key is a valid trust anchor")
    }
}

impl Drop for TestDnsServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(udp: UdpSocket, tcp: TcpListener, shared: Arc<ServerState>) {
    let mut connections = JoinSet::new();
    let mut buffer = vec![0; 4_096];
    loop {
        tokio::select! {
            received = udp.recv_from(&mut buffer) => {
                let Ok((length, from)) = received else { continue };
                if let Some(reply) = shared.reply(&buffer[..length], false) {
                    // The client may have gone.
                    let _ = udp.send_to(&reply, from).await;
                }
            }
            accepted = tcp.accept() => {
                let Ok((stream, _)) = accepted else { continue };
                connections.spawn(serve_stream(stream, Arc::clone(&shared)));
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve_stream(mut stream: TcpStream, shared: Arc<ServerState>) -> io::Result<()> {
    loop {
        let mut query = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut query).await?;
        if let Some(reply) = shared.reply(&query, true) {
            let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
            stream.write_u16(length).await?;
            stream.write_all(&reply).await?;
        }
    }
}

impl ServerState {
    fn reply(&self, query: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
        let query = Message::from_vec(query).ok()?;
        let asked = query.queries.first()?;
        let name = answer::to_dns_name(asked.name())?;
        let mut zone = self.zone.lock();
        zone.queries.push((format!("{name} {}", asked.query_type()), is_tcp));
        let error = zone.faults.get(&name).copied().or(zone.default_fault);
        if error == Some(SimulatedDnsFault::NoAnswer)
            || error == Some(SimulatedDnsFault::NoAnswerOverUdp) && !is_tcp
        {
            return None;
        }
        let mut reply = answer::answer(&zone, &self.signer, &query, error)?;
        let is_too_long = |reply: &Message| {
            let bytes = reply.to_vec().map_or(0, |bytes| bytes.len());
            bytes > usize::from(query.max_payload())
        };
        if !is_tcp && (error == Some(SimulatedDnsFault::Truncated) || is_too_long(&reply)) {
            reply = reply.truncate();
        }
        reply.to_vec().ok()
    }
}

#[cfg(test)]
mod tests;
