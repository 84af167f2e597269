//! CA that serves what Pebble lacks: renewal information and rate limits. Its directory points to Pebble for the rest.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_test_authority::TestAuthority;
use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    task::AbortHandle,
};

/// Running server. It stops when it is dropped.
pub struct MockCa {
    pub directory: String,
    /// Status line with further header fields, and body, by path.
    responses: Arc<Mutex<BTreeMap<String, (String, Value)>>>,
    /// Paths of all requests so far.
    pub requests: Arc<Mutex<Vec<String>>>,
    task: AbortHandle,
}

impl MockCa {
    pub async fn start(pebble: &TestAuthority) -> MockCa {
        let chain = vec![CertificateDer::from_pem_file(&pebble.ca_file).unwrap()];
        let key = PrivateKeyDer::from_pem_file(pebble.ca_file.with_file_name("key.pem")).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let tls = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = format!("https://{}", listener.local_addr().unwrap());
        let responses = Arc::<Mutex<BTreeMap<String, (String, Value)>>>::default();
        let served = Arc::clone(&responses);
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let seen = Arc::clone(&requests);
        let serving = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = tls.accept(stream).await else {
                    continue;
                };
                let mut stream = BufReader::new(stream);
                let (mut request, mut line) = (String::new(), String::new());
                let _ = stream.read_line(&mut request).await;
                while stream.read_line(&mut line).await.is_ok_and(|len| len > 2) {}
                // A request body that stays unread would reset the connection.
                let fields = line.to_ascii_lowercase();
                let length = (fields.lines())
                    .find_map(|field| field.strip_prefix("content-length: ")?.parse().ok());
                let _ = stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await;
                let path = request.split(' ').nth(1).unwrap_or_default();
                seen.lock().push(path.to_owned());
                let response = served.lock().get(path).cloned();
                let (head, body) = response.unwrap_or(("404 Not Found".to_owned(), json!({})));
                let body = body.to_string();
                let text =
                    format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                let _ = stream.write_all(text.as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        };
        let mock = MockCa {
            directory: format!("{own}/dir"),
            responses,
            requests,
            task: tokio::spawn(serving).abort_handle(),
        };
        let pebble = pebble.directory.trim_end_matches("/dir");
        let directory = json!({
            "newNonce": format!("{pebble}/nonce-plz"),
            "newAccount": format!("{pebble}/sign-me-up"),
            "newOrder": format!("{pebble}/order-plz"),
            "renewalInfo": format!("{own}/ari"),
        });
        mock.respond("/dir", "200 OK", directory);
        mock
    }

    /// Sets the response for a path.
    pub fn respond(&self, path: &str, head: &str, body: Value) {
        (self.responses.lock()).insert(path.to_owned(), (head.to_owned(), body));
    }

    /// Answers new orders with an ACME error of this type. Returns the directory that leads them to Pebble again.
    pub fn refuse_orders(&self, head: &str, kind: &str) -> Value {
        let kind = format!("urn:ietf:params:acme:error:{kind}");
        self.respond("/order", head, json!({"type": kind, "detail": "refused"}));
        self.intercept_orders()
    }

    /// Answers new orders with one whose challenge stays `processing`.
    pub fn stall_validation(&self, name: &str, token: &str) {
        let url = |path: &str| self.directory.replace("/dir", path);
        let order = json!({"status": "pending", "authorizations": [url("/authz")], "finalize": url("/csr")});
        let created = format!("201 Created\r\nLocation: {}", url("/stuck"));
        self.respond("/order", &created, order.clone());
        self.respond("/stuck", "200 OK\r\nRetry-After: 86400", order);
        let authorization = json!({
            "status": "pending",
            "identifier": {"type": "dns", "value": name},
            "challenges": [
                {"type": "http-01", "status": "processing", "token": token, "url": url("/challenge")},
            ],
        });
        self.respond("/authz", "200 OK", authorization);
        self.intercept_orders();
    }

    /// Directs new orders to `/order`, and returns the previous directory.
    fn intercept_orders(&self) -> Value {
        let original = self.responses.lock()["/dir"].1.clone();
        let mut directory = original.clone();
        directory["newOrder"] = self.directory.replace("/dir", "/order").into();
        self.respond("/dir", "200 OK", directory);
        original
    }
}

impl Drop for MockCa {
    fn drop(&mut self) {
        self.task.abort();
    }
}
