//! Addresses that a gateway or a reverse proxy passes on: a client cannot choose its own.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hyper::{HeaderMap, header::HeaderValue};
use mailrook_filter::fuzzing::original_client;
use mailrook_net::{
    ClientConnection, ConnectionLimiter, ConnectionLimits, IpNetwork, PeerAddress, ProxyConnection,
    ReverseProxies, SessionId, ShutdownSignal, Stream,
};

use crate::Target;

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

/// The forms of Postfix, Exim (two), Exchange and qmail.
const RECEIVED_FORMS: [&str; 5] = [
    "from NAME (mx.test [192.0.2.7])\r\n\tby gw (Postfix)",
    "from mx.test ([192.0.2.7]:4321 helo=NAME) by gw",
    "from [192.0.2.7] (port=4321 helo=NAME) by gw",
    "from NAME (192.0.2.7) by gw (10.0.0.1)",
    "from unknown (HELO NAME) ([192.0.2.7]) by gw",
];

pub(crate) const GATEWAY_RECEIVED: Target = Target {
    name: "gateway_received",
    run: gateway_received,
    seeds: || {
        vec![
        b"x (203.0.113.6)\n".to_vec(),
        b"a.test\nReceived: from a (a [10.0.0.2]) by b\r\nReceived: from c ([IPv6:2001:db8::1]) by a\r\n".to_vec(),
    ]
    },
    dictionary: &[b" by ", b" (HELO ", b" (helo=", b" [10.0.0.2] ", b"::ffff:", b"\\\""],
    len_max: 1_000,
    rounds: 40_000,
};

pub(crate) const FORWARDED_FOR: Target = Target {
    name: "forwarded_for",
    run: forwarded_for,
    seeds: || vec![b"203.0.113.6:1, 10.0.0.2".to_vec(), b"unknown, [fe80::1%eth0]".to_vec()],
    dictionary: &[b", ", b"10.0.0.3", b"::ffff:", b"]:65536"],
    len_max: 300,
    rounds: 40_000,
};

/// The input's first line is the sender's HELO name, and the rest is its message.
fn gateway_received(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (helo, message) = text.split_once(['\r', '\n']).unwrap_or((&*text, ""));
    let find = |message: &str| original_client(message.as_bytes(), &[trusted()]);
    assert!(find(message).is_none_or(|client| !trusted().contains(client)));
    for form in RECEIVED_FORMS {
        let field = form.replace("NAME", helo);
        match find(&format!("Received: {field}\r\nSubject: x\r\n{message}")) {
            Some(client) => assert_eq!(client, CLIENT, "{field}"),
            None => assert_ne!(helo, "a.test", "{field}"),
        }
    }
}

/// The input is the client's own `X-Forwarded-For`, which proxies extend or follow with another.
fn forwarded_for(input: &[u8]) {
    if HeaderValue::from_bytes(input).is_err() {
        return;
    }
    let proxy = proxy_connection();
    let client = |lines: &[&[u8]]| {
        let mut headers = HeaderMap::new();
        for line in lines {
            let value = HeaderValue::from_bytes(line).expect("the input is a valid value");
            headers.append("x-forwarded-for", value);
        }
        proxy.client(&headers).ip()
    };
    let hops: &[u8] = b"192.0.2.7, 10.0.0.2";
    let extended: Vec<u8> = [input, hops].join(&b',');
    assert_eq!(client(&[input, hops]), Some(CLIENT));
    assert_eq!(client(&[extended.as_slice()]), Some(CLIENT));
    // RFC 9110 §5.3: a list means the same on one line as on several.
    let lines: Vec<&[u8]> = input.split(|byte| *byte == b',').collect();
    assert_eq!(client(&[input]), client(&lines));
}

fn trusted() -> IpNetwork {
    "10.0.0.0/8".parse().expect("a network")
}

/// Returns an in-memory connection from a trusted proxy.
fn proxy_connection() -> ProxyConnection {
    let address = SocketAddr::from((Ipv4Addr::new(10, 0, 0, 1), 80));
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    let connection = ClientConnection {
        stream: Stream::duplex(1).0,
        peer: PeerAddress::Tcp { address, local: address },
        id: SessionId::next(),
        permit: limiter.admit(None).expect("it is the only connection"),
        shutdown: ShutdownSignal::never(),
    };
    let proxies = ReverseProxies::new("web", vec![trusted()], ConnectionLimits::default());
    proxies.recognize(&connection).expect("it is trusted")
}
