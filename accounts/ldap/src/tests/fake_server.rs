//! LDAP server on loopback whose answers a closure chooses.

use std::sync::Arc;

use bytes::BytesMut;
use ldap3::asn1::{PL, StructureTag, parse_tag};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::{ANN_DN, SERVICE_DN, person};
use crate::{connection::NO_ATTRIBUTES, entry::Entry};

/// Request as the server saw it.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// Number of the connection, from 0.
    pub connection: usize,
    /// DN of the connection's last bind.
    pub bound_as: String,
    pub is_encrypted: bool,
    /// DN of a bind, or base of a search.
    pub dn: String,
    /// Password of a bind; `None` for a search.
    pub password: Option<String>,
    /// Attribute names and values in the filter.
    pub filter: Vec<String>,
    pub attributes: Vec<String>,
    pub cookie: String,
}

impl Request {
    pub fn mentions(&self, word: &str) -> bool {
        self.filter.iter().any(|it| it == word)
    }

    pub fn is_user_bind(&self) -> bool {
        self.password.is_some() && self.dn != SERVICE_DN
    }
}

pub enum Reply {
    /// Only a result code.
    Code(u8),
    /// Entries, a continuation reference, and success.
    Entries(Vec<Entry>),
    /// Entries and success, with this cookie.
    Page(Vec<Entry>, &'static str),
    /// Entries, after which the connection is closed.
    CutOff(Vec<Entry>),
    /// This protocol operation.
    Raw(&'static [u8]),
    Hang,
}

/// Answers of a server on which only Ann exists, with the password `right`.
pub fn normal(request: &Request) -> Reply {
    match (request.dn.as_str(), request.password.as_deref()) {
        (SERVICE_DN, Some("service")) | (ANN_DN, Some("right")) => Reply::Code(0),
        // As in Active Directory, an empty password binds anonymously.
        (_, Some("")) => Reply::Code(0),
        (_, Some(_)) => Reply::Code(49),
        (_, None) if request.mentions("ann") || request.attributes == [NO_ATTRIBUTES] => {
            Reply::Entries(vec![person("ann")])
        }
        (_, None) => Reply::Entries(Vec::new()),
    }
}

pub struct FakeServer {
    pub url: String,
    shared: Arc<Shared>,
}

struct Shared {
    answer: Box<dyn Fn(&Request) -> Reply + Send + Sync>,
    requests: Mutex<Vec<Request>>,
    tls: Option<TlsAcceptor>,
}

impl FakeServer {
    /// Starts a server that refuses StartTLS.
    pub async fn start(answer: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> FakeServer {
        FakeServer::start_with(None, false, answer).await
    }

    pub async fn start_with(
        tls: Option<TlsAcceptor>,
        implicit_tls: bool,
        answer: impl Fn(&Request) -> Reply + Send + Sync + 'static,
    ) -> FakeServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if implicit_tls { "ldaps" } else { "ldap" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let shared = Arc::new(Shared { answer: Box::new(answer), requests: Mutex::default(), tls });
        let server = Arc::clone(&shared);
        tokio::spawn(async move {
            for connection in 0..usize::MAX {
                let (mut tcp, _) = listener.accept().await.unwrap();
                let server = Arc::clone(&server);
                tokio::spawn(async move {
                    if !implicit_tls {
                        server.serve(&mut tcp, connection, false).await?;
                    }
                    let mut tls = server.tls.as_ref()?.accept(tcp).await.ok()?;
                    server.serve(&mut tls, connection, true).await
                });
            }
        });
        FakeServer { url, shared }
    }

    pub fn requests(&self) -> Vec<Request> {
        self.shared.requests.lock().clone()
    }

    pub fn user_binds(&self) -> usize {
        self.requests().iter().filter(|it| it.is_user_bind()).count()
    }
}

impl Shared {
    /// Returns `Some` after StartTLS, and `None` when the connection ends.
    async fn serve(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        connection: usize,
        is_encrypted: bool,
    ) -> Option<()> {
        let (mut input, mut bound_as) = (BytesMut::new(), String::new());
        loop {
            let Ok((_, message)) = parse_tag(&input) else {
                (stream.read_buf(&mut input).await.ok()? > 0).then_some(())?;
                continue;
            };
            input.clear();
            let parts = message.expect_constructed()?;
            let id = tlv(0x02, &parts[0].clone().expect_primitive()?);
            let wrap = |operation: &[u8]| tlv(0x30, &[&id[..], operation].concat());
            if parts[1].id == 23 {
                let code = if self.tls.is_some() { 0 } else { 2 };
                return stream.write_all(&wrap(&result(0x78, code))).await.ok();
            }
            let request =
                Request { connection, bound_as: bound_as.clone(), is_encrypted, ..decode(&parts)? };
            self.requests.lock().push(request.clone());
            let mut done = 0x65;
            if request.password.is_some() {
                (bound_as, done) = (request.dn.clone(), 0x61);
            }
            let (entries, end) = match (self.answer)(&request) {
                Reply::Code(code) => (Vec::new(), wrap(&result(done, code))),
                Reply::Entries(entries) => {
                    let reference = wrap(&tlv(0x73, &tlv(0x04, b"ldap://other.test/dc=zones")));
                    (entries, [reference, wrap(&result(done, 0))].concat())
                }
                Reply::Page(entries, cookie) => {
                    (entries, wrap(&[result(done, 0), paging(cookie)].concat()))
                }
                Reply::CutOff(entries) => (entries, Vec::new()),
                Reply::Raw(operation) => (Vec::new(), wrap(operation)),
                Reply::Hang => continue,
            };
            let mut output: Vec<u8> = entries.iter().flat_map(|it| wrap(&encode(it))).collect();
            output.extend(&end);
            stream.write_all(&output).await.ok()?;
            stream.flush().await.ok()?;
            if end.is_empty() {
                return None;
            }
        }
    }
}

fn decode(parts: &[StructureTag]) -> Option<Request> {
    let fields = parts[1].clone().expect_constructed()?;
    if parts[1].id == 0 {
        return Some(Request {
            dn: words(&fields[1]).concat(),
            password: Some(words(&fields[2]).concat()),
            ..Request::default()
        });
    }
    let cookie = parts.get(2).and_then(|controls| {
        let control = controls.clone().expect_constructed()?.pop()?;
        let value = control.expect_constructed()?.pop()?.expect_primitive()?;
        words(&parse_tag(&value).ok()?.1).pop()
    });
    Some(Request {
        dn: words(&fields[0]).concat(),
        filter: words(&fields[6]),
        attributes: words(&fields[7]),
        cookie: cookie.unwrap_or_default(),
        ..Request::default()
    })
}

/// All primitive values below a tag.
fn words(tag: &StructureTag) -> Vec<String> {
    match &tag.payload {
        PL::P(bytes) => vec![String::from_utf8_lossy(bytes).into_owned()],
        PL::C(tags) => tags.iter().flat_map(words).collect(),
    }
}

/// Encodes an element with a length of four bytes, as Active Directory does.
fn tlv(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    [&[tag, 0x84][..], &length, content].concat()
}

fn result(operation: u8, code: u8) -> Vec<u8> {
    tlv(operation, &[0x0a, 1, code, 0x04, 0, 0x04, 0])
}

fn paging(cookie: &str) -> Vec<u8> {
    let value = tlv(0x30, &[tlv(0x02, &[0]), tlv(0x04, cookie.as_bytes())].concat());
    let control = [tlv(0x04, b"1.2.840.113556.1.4.319"), tlv(0x04, &value)];
    tlv(0xa0, &tlv(0x30, &control.concat()))
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut attributes = Vec::new();
    for attribute in &entry.attributes {
        let values: Vec<u8> = attribute.values.iter().flat_map(|it| tlv(0x04, it)).collect();
        let fields = [tlv(0x04, attribute.description.as_bytes()), tlv(0x31, &values)];
        attributes.extend(tlv(0x30, &fields.concat()));
    }
    tlv(0x64, &[tlv(0x04, entry.dn.as_bytes()), tlv(0x30, &attributes)].concat())
}
