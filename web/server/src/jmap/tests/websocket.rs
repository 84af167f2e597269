//! WebSockets on connections in memory.

use futures::SinkExt;
use mailrook_auth::BrowserLogin;
use mailrook_store_api::budget::MemoryUse;
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{
        Error, Message,
        client::IntoClientRequest,
        protocol::frame::{
            Frame,
            coding::{Data, OpCode},
        },
    },
};

use super::*;

const PROTOCOL: (&str, &str) = ("sec-websocket-protocol", "jmap");

struct Socket(WebSocketStream<Stream>);

impl Socket {
    /// Performs the handshake; the error is the status of a refusal.
    async fn open(
        client: Client,
        query: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<Socket, u16> {
        let mut request = format!("wss://a.test/jmap/ws{query}").into_client_request().unwrap();
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        match client_async(request, client.stream).await {
            Ok((socket, _)) => Ok(Socket(socket)),
            Err(Error::Http(response)) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    async fn logged_in(site: &Site) -> Socket {
        Socket::open(connect(site), "", &[LOGIN, PROTOCOL]).await.unwrap()
    }

    async fn send(&mut self, object: Value) {
        self.0.send(Message::text(object.to_string())).await.unwrap();
    }

    /// Returns the next object, or `{"closed": CODE}`.
    async fn receive(&mut self) -> Value {
        loop {
            let message = timeout(Duration::from_secs(60), self.0.next()).await;
            match message.unwrap().unwrap().unwrap() {
                Message::Text(text) => return serde_json::from_str(&text).unwrap(),
                Message::Close(frame) => return json!({"closed": u16::from(frame.unwrap().code)}),
                _ => {}
            }
        }
    }

    /// Sends a fragment that is not the last, and waits until the server has read it.
    async fn send_fragment(&mut self, kind: Data, bytes: &[u8]) {
        let frame = Frame::message(bytes.to_vec(), OpCode::Data(kind), false);
        self.0.send(Message::Frame(frame)).await.unwrap();
        let data = Bytes::from_static(b"hello");
        self.0.send(Message::Ping(data.clone())).await.unwrap();
        let pong = Message::Pong(data);
        while self.0.next().await.unwrap().unwrap() != pong {}
    }

    async fn finish_message(&mut self) {
        let frame = Frame::message(Bytes::new(), OpCode::Data(Data::Continue), true);
        self.0.send(Message::Frame(frame)).await.unwrap();
    }

    /// Checks that the next message is the response to a request that is sent now.
    async fn echo(&mut self) {
        let calls = json!([["Core/echo", {"a": 1}, "0"]]);
        let using = ["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:websocket"];
        self.send(json!({"@type": "Request", "id": "R\"1", "using": using, "methodCalls": calls}))
            .await;
        let response = self.receive().await;
        assert_eq!(response["@type"], "Response", "{response}");
        assert_eq!(
            (&response["requestId"], &response["methodResponses"]),
            (&json!("R\"1"), &calls)
        );
    }
}

fn connect(site: &Site) -> Client {
    Client::connect(site, ShutdownSignal::never())
}

fn note_request(site: &Site, id: &str) -> Value {
    let mut request: Value = serde_json::from_str(&create_note(site)).unwrap();
    (request["@type"], request["id"]) = (json!("Request"), json!(id));
    request
}

async fn remove_password(site: &Site) {
    let remove = MetaCommand::RemoveCredential {
        address: Address::parse("u@a.test").unwrap(),
        name: "main".to_owned(),
    };
    site.cluster.command(remove).await.unwrap();
}

#[tokio::test]
async fn bad_messages_are_refused_with_their_reason() {
    let site = Site::new().await;
    let mut socket = Socket::logged_in(&site).await;
    for (text, id, kind) in [
        ("The quick brown fox", json!(null), "notJSON"),
        (r#"{"id": "1"}"#, json!("1"), "notRequest"),
        (r#"{"@type": "WebSocketPushEnable", "dataTypes": 1}"#, json!(null), "notRequest"),
        (r#"{"@type": "Request", "id": "2", "using": ["x"]}"#, json!("2"), "unknownCapability"),
    ] {
        socket.0.send(Message::text(text)).await.unwrap();
        let error = socket.receive().await;
        assert_eq!((&error["@type"], &error["requestId"]), (&json!("RequestError"), &id));
        assert_eq!(error["type"], format!("urn:ietf:params:jmap:error:{kind}"));
    }
    socket.echo().await;
    socket.0.send(Message::binary(vec![1])).await.unwrap();
    assert_eq!(socket.receive().await, json!({"closed": 1003}));

    let mut socket = Socket::logged_in(&site).await;
    // The server may close the connection before it has all of this.
    let _ = socket.0.send(Message::text("x".repeat(100_001))).await;
    assert_eq!(socket.receive().await, json!({"closed": 1009}));
}

#[tokio::test(start_paused = true)]
async fn push_is_enabled_disabled_and_resumed() {
    let site = Site::new().await;
    let mut socket = Socket::logged_in(&site).await;
    socket.send(json!({"@type": "WebSocketPushEnable", "dataTypes": ["Email"]})).await;
    socket.echo().await;
    site.append().await;
    let change = socket.receive().await;
    assert_eq!(change["@type"], "StateChange");
    let account = site.account.to_string();
    assert_eq!(change["changed"], json!({&account: {"Email": change["pushState"]}}));

    socket.send(json!({"@type": "WebSocketPushDisable"})).await;
    socket.echo().await;
    site.append().await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    socket.echo().await;

    let state = &change["pushState"];
    socket
        .send(json!({"@type": "WebSocketPushEnable", "dataTypes": null, "pushState": state}))
        .await;
    let missed = socket.receive().await;
    assert!(missed["changed"][&account]["Thread"].is_string(), "{missed}");
    let delivered = socket.receive().await;
    let types: Vec<_> = delivered["changed"][&account].as_object().unwrap().keys().collect();
    assert_eq!(types, ["EmailDelivery"]);
}

#[tokio::test]
async fn requests_share_the_limit_of_http_and_are_answered_before_a_shutdown() {
    let site = Site::new().await;
    let (trigger, shutdown) = ShutdownTrigger::new();
    let client = Client::connect(&site, shutdown);
    let mut socket = Socket::open(client, "", &[LOGIN, PROTOCOL]).await.unwrap();
    let pause = site.notes.pause.write().await;
    for id in ["1", "2"] {
        socket.send(note_request(&site, id)).await;
    }
    while site.notes.begun.load(Ordering::Relaxed) < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(site.ask("POST /jmap/api", &[LOGIN, JSON], "{}").await.status, 429);
    let mut other = Socket::logged_in(&site).await;
    other.send(note_request(&site, "3")).await;
    assert_eq!(other.receive().await["limit"], "maxConcurrentRequests");

    trigger.shut_down();
    tokio::task::yield_now().await;
    drop(pause);
    for _ in 0..2 {
        let response = socket.receive().await;
        assert!(response["methodResponses"][0][1]["created"].is_object(), "{response}");
    }
    assert_eq!(socket.receive().await, json!({"closed": 1001}));
}

#[tokio::test(start_paused = true)]
async fn socket_ends_with_its_password() {
    let site = Site::new().await;
    let mut socket = Socket::logged_in(&site).await;
    socket.echo().await;
    remove_password(&site).await;
    let closed = timeout(mailrook_auth::REVOCATION_DELAY_MAX, socket.receive()).await;
    assert_eq!(closed.unwrap(), json!({"closed": 1008}));
}

#[tokio::test]
async fn ticket_of_twake_mail_opens_one_socket_on_any_node() {
    let mut site = Site::new().await;
    let session = site.ask("GET /jmap/session", &[LOGIN], "").await.json();
    let account = &session["accounts"][site.account.to_string()]["accountCapabilities"];
    for capabilities in [account, &session["capabilities"]] {
        assert_eq!(
            capabilities["urn:ietf:params:jmap:websocket"],
            json!({"url": "wss://mail.a.test:8443/jmap/ws", "supportsPush": true})
        );
        let endpoint = &capabilities["com:linagora:params:jmap:ws:ticket"]["generationEndpoint"];
        assert_eq!(endpoint, "https://mail.a.test:8443/jmap/ws/ticket");
    }
    assert_eq!(site.ask("POST /jmap/ws/ticket", &[], "").await.status, 401);
    let mut queries = Vec::new();
    for _ in 0..2 {
        let ticket = site.ask("POST /jmap/ws/ticket", &[LOGIN], "").await.json();
        queries.push(format!("?ticket={}", ticket["value"].as_str().unwrap()));
    }

    site.router = node(&site.cluster, &site.notes);
    let headers = [PROTOCOL, ("origin", "https://twake.example")];
    let open = async |query: &str| Socket::open(connect(&site), query, &headers).await;
    assert_eq!(open(&format!("{}x", queries[0])).await.err(), Some(401));
    open(&queries[0]).await.unwrap().echo().await;
    assert_eq!(open(&queries[0]).await.err(), Some(401));
    remove_password(&site).await;
    assert_eq!(open(&queries[1]).await.err(), Some(401));
}

#[tokio::test]
async fn credentials_that_a_browser_adds_count_only_from_this_site() {
    let site = Site::new().await;
    let form = BrowserLogin {
        username: "u@a.test",
        password: "secret",
        code: None,
        device: "",
        address: None,
    };
    let logins = services(&site.cluster, &site.notes).logins;
    let cookie = format!("__Host-mailrook={}", logins.log_in(form).await.unwrap());
    let cookie = ("cookie", &*cookie);
    let origin = |origin: &'static str| ("origin", origin);
    for (headers, refusal) in [
        (&[PROTOCOL, cookie, origin("https://a.test")][..], None),
        (&[PROTOCOL, cookie, origin("https://www.a.test")], Some(403)),
        (&[PROTOCOL, cookie, origin("http://a.test")], Some(403)),
        (&[PROTOCOL, cookie, origin("null")], Some(403)),
        (&[PROTOCOL, cookie], Some(403)),
        (&[PROTOCOL, LOGIN, origin("https://other.test")], Some(403)),
        (&[PROTOCOL, origin("https://a.test")], Some(401)),
        (&[LOGIN], Some(400)),
    ] {
        let opened = Socket::open(connect(&site), "", headers).await;
        assert_eq!(opened.err(), refusal, "{headers:?}");
    }
}

fn echo_request(text: &str) -> String {
    let calls = json!([["Core/echo", {"text": text}, "0"]]);
    let using = ["urn:ietf:params:jmap:core"];
    json!({"@type": "Request", "using": using, "methodCalls": calls}).to_string()
}

#[tokio::test]
async fn unfinished_messages_and_unsent_responses_count_against_the_memory_budget() {
    let mut site = Site::new().await;
    site.router = jmap_router(JmapServices {
        memory_bytes_max: 800_000,
        ..services(&site.cluster, &site.notes)
    });
    // Each needs more than half of the user's share.
    let large = echo_request(&"x".repeat(70_000));
    let post = async || {
        let posted = request("POST /jmap/api", &[LOGIN, JSON], large.clone());
        site.router.clone().oneshot(posted).await.unwrap()
    };
    let mut first = Socket::logged_in(&site).await;
    first.send_fragment(Data::Text, large.as_bytes()).await;
    assert_eq!(post().await.status().as_u16(), 503);
    let mut second = Socket::logged_in(&site).await;
    let _ = second.0.send(Message::text(large.clone())).await;
    assert_eq!(second.receive().await, json!({"closed": 1013}));

    first.finish_message().await;
    assert_eq!(first.receive().await["@type"], "Response");
    // The pong follows the release of the response.
    first.send_fragment(Data::Text, b"").await;
    let unread = post().await;
    assert_eq!(unread.status().as_u16(), 200);
    assert_eq!(post().await.status().as_u16(), 503);
    let body = unread.into_body().collect().await.unwrap().to_bytes();
    assert!(serde_json::from_slice::<Value>(&body).is_ok());
    drop(body);
    assert_eq!(post().await.status().as_u16(), 200);
}

#[tokio::test]
async fn stalled_request_is_evicted_and_refusals_are_counted() {
    let mut site = Site::new().await;
    let services = services(&site.cluster, &site.notes);
    let pool = services.mailstore.memory_pool().clone();
    pool.set_total(800_000);
    site.router = jmap_router(services);
    let refusals = || pool.usage().uses[MemoryUse::Jmap as usize].refusals;
    let large = echo_request(&"x".repeat(70_000));
    let post = async |body: &str| {
        let posted = request("POST /jmap/api", &[LOGIN, JSON], body.to_owned());
        let response = site.router.clone().oneshot(posted).await.unwrap();
        response.status().as_u16()
    };
    let mut stalled = Socket::logged_in(&site).await;
    tokio::time::pause();
    stalled.send_fragment(Data::Text, large.as_bytes()).await;
    assert_eq!((post(&echo_request("small")).await, refusals()), (200, 0));
    assert_eq!((post(&large).await, refusals()), (503, 1));
    tokio::time::advance(Duration::from_secs(6)).await;
    assert_eq!((post(&large).await, refusals()), (200, 2));
    stalled.finish_message().await;
    assert_eq!(stalled.receive().await, json!({"closed": 1013}));
}

#[tokio::test]
async fn fragments_of_every_length_form_are_joined() {
    let site = Site::new().await;
    let mut socket = Socket::logged_in(&site).await;
    let text = "€".repeat(23_000);
    let message = echo_request(&text);
    for at in [0, 1, 125, 126, 4_097, 65_535, 65_536] {
        let (start, end) = message.as_bytes().split_at(at);
        socket.send_fragment(Data::Text, start).await;
        socket.send_fragment(Data::Continue, end).await;
        socket.finish_message().await;
        assert_eq!(socket.receive().await["methodResponses"][0][1]["text"], text);
    }
}

#[tokio::test]
async fn invalid_and_close_frames_end_the_socket_with_their_status() {
    let site = Site::new().await;
    let cases: [(&str, &[u8], u16); 14] = [
        ("unmasked", b"\x81\x00", 1002),
        ("reserved bit", b"\xc1\x80\0\0\0\0", 1002),
        ("reserved opcode", b"\x83\x80\0\0\0\0", 1002),
        ("lone continuation", b"\x80\x80\0\0\0\0", 1002),
        ("nested message", b"\x01\x80\0\0\0\0\x81\x80\0\0\0\0", 1002),
        ("fragmented ping", b"\x09\x80\0\0\0\0", 1002),
        ("long ping", b"\x89\xfe\0\x7e\0\0\0\0", 1002),
        ("not UTF-8", b"\x81\x81\0\0\0\0\xff", 1007),
        ("huge", b"\x81\xff\x7f\0\0\0\0\0\0\0\0\0\0\0", 1009),
        ("half a status", b"\x88\x81\0\0\0\0\x03", 1002),
        ("reserved status", b"\x88\x82\0\0\0\0\x03\xed", 1002),
        ("reason not UTF-8", b"\x88\x83\0\0\0\0\x03\xe8\xff", 1007),
        ("close", b"\x88\x80\0\0\0\0", 1000),
        ("close with status", b"\x88\x82\0\0\0\0\x0f\xa0", 4000),
    ];
    for (name, bytes, status) in cases {
        let mut socket = Socket::logged_in(&site).await;
        socket.0.get_mut().write_all(bytes).await.unwrap();
        assert_eq!(socket.receive().await, json!({"closed": status}), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn unfinished_message_times_out_although_pings_are_answered() {
    let site = Site::new().await;
    let mut socket = Socket::logged_in(&site).await;
    socket.send_fragment(Data::Text, b"{").await;
    let closed = timeout(Duration::from_secs(400), socket.receive()).await;
    assert_eq!(closed.unwrap(), json!({"closed": 1001}));
}
