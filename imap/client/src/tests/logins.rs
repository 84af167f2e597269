//! Greetings, STARTTLS and logins: only a wrong password is a refused login.

use base64::{Engine, prelude::BASE64_STANDARD};
use tokio::io::AsyncReadExt;

use super::Script;
use crate::{ClientError, ImapClient, Login, MasterForm, Pop3Client, Security, SieveClient, Trust};

fn master(form: MasterForm) -> Login {
    Login::Master {
        user: "alice".to_owned(),
        master: "admin".to_owned(),
        password: "hunter2".into(),
        form,
    }
}

#[tokio::test]
async fn master_login_has_three_forms() {
    for (form, message) in [
        (MasterForm::Plain, "alice\0admin\0hunter2"),
        (MasterForm::Separator('*'), "\0alice*admin\0hunter2"),
        (MasterForm::Exchange, "\0admin\\alice\0hunter2"),
    ] {
        let response = format!("C: {}", BASE64_STANDARD.encode(message));
        let steps: [&[u8]; 4] = [
            b"C: m1 AUTHENTICATE PLAIN",
            b"S: +",
            response.as_bytes(),
            b"S: m1 OK [CAPABILITY IMAP4rev1 ACL] done",
        ];
        let (mut client, script) = Script::imap("AUTH=PLAIN", &steps).await;
        client.login(&master(form)).await.unwrap();
        assert_eq!(client.capabilities(), ["IMAP4rev1", "ACL"]);
        assert!(!format!("{:?}", master(form)).contains("hunter2"));
        script.finish().await;
    }
}

#[tokio::test]
async fn only_a_wrong_password_is_a_refused_login() {
    for (reply, refused) in [
        ("m1 NO [AUTHENTICATIONFAILED] Authentication failed.", true),
        ("m1 NO Login failed.", true),
        ("m1 NO [UNAVAILABLE] Maximum number of connections exceeded", false),
        ("m1 NO [PRIVACYREQUIRED] Use TLS", false),
        ("m1 NO [ALERT] Too many simultaneous connections. (Failure)", false),
        ("m1 NO Server Unavailable. 15", false),
        ("m1 BAD Error in command", false),
        ("* BYE Temporary problem, please try again later", false),
        ("* OK and then it closes", false),
    ] {
        let reply = format!("S: {reply}");
        let steps: [&[u8]; 2] = [b"C: m1 LOGIN \"admin\\\\alice\" \"hunter2\"", reply.as_bytes()];
        let (mut client, script) = Script::imap("ID", &steps).await;
        let error = client.login(&master(MasterForm::Exchange)).await.unwrap_err();
        assert_eq!(matches!(error, ClientError::LoginRefused(_)), refused, "{reply}");
        assert_eq!(error.is_temporary(), !refused, "{reply}");
        script.finish().await;
    }
}

#[tokio::test]
async fn credentials_that_would_mean_something_else_are_not_sent() {
    let (mut client, script) = Script::imap("LOGINDISABLED", &[]).await;
    let error = client.login(&Login::password("a", "b")).await.unwrap_err();
    assert!(error.is_temporary() && error.to_string().contains("TLS"));
    for login in [Login::password("a\0admin", "b"), Login::password("", "b")] {
        assert!(matches!(client.login(&login).await, Err(ClientError::LoginRefused(_))));
    }
    assert!(client.is_usable());
    script.finish().await;

    let script = Script::start(&[b"S: +OK ready", b"C: CAPA", b"S: -ERR unknown"]).await;
    let mut client = Pop3Client::connect(&script.endpoint).await.unwrap();
    let result = client.login(&Login::password("a", "b\r\nDELE 1")).await;
    assert!(matches!(result, Err(ClientError::LoginRefused(_))));
}

#[tokio::test]
async fn starttls_never_falls_back_to_plaintext() {
    let (greeting, command) = (b"S: * OK ready", b"C: m1 STARTTLS");
    let cases: [(&[&[u8]], &str); 4] = [
        (&[greeting, command, b"S: m1 BAD unknown"], "STARTTLS refused"),
        (&[greeting, command, b"S: m1 OK go\r\n* CAPABILITY IMAP4rev1"], "plaintext after"),
        (&[b"S: * PREAUTH welcome"], "PREAUTH"),
        (&[b"S: 220 mail.example.org ESMTP"], "unexpected IMAP response: 220"),
    ];
    for (steps, text) in cases {
        let mut script = Script::start(steps).await;
        script.endpoint.security = Security::StartTls(Trust::unverified());
        let error = ImapClient::connect(&script.endpoint).await.unwrap_err();
        assert!(error.is_temporary() && error.to_string().contains(text), "{error}");
        script.finish().await;
    }
}

#[tokio::test]
async fn proxy_gets_what_follows_the_login() {
    let steps: [&[u8]; 4] = [
        b"C: m1 LOGIN \"a\" \"b\"",
        b"S: * CAPABILITY IMAP4rev1 IDLE",
        b"S: m1 OK done",
        b"S: * OK [ALERT] over quota",
    ];
    let (mut client, _script) = Script::imap("ID", &steps).await;
    client.login(&Login::password("a", "b")).await.unwrap();
    let mut raw = client.into_raw();
    raw.stream.read_to_end(&mut raw.unread).await.unwrap();
    assert_eq!(raw.unread, b"* OK [ALERT] over quota\r\n");
}

#[tokio::test]
async fn pop3_and_managesieve_tell_outages_from_wrong_passwords() {
    let login = Login::password("a", "b");
    for (reply, refused) in [
        ("S: -ERR [AUTH] no", true),
        ("S: -ERR [IN-USE] locked", false),
        ("S: -ERR [SYS/TEMP] no", false),
        ("S: -ERR Temporary problem, please try again later", false),
    ] {
        let script = Script::start(&[
            b"S: +OK ready",
            b"C: CAPA",
            b"S: +OK\r\nUSER\r\n.",
            b"C: USER a",
            b"S: +OK",
            b"C: PASS b",
            reply.as_bytes(),
        ])
        .await;
        let mut client = Pop3Client::connect(&script.endpoint).await.unwrap();
        assert_eq!(client.login(&login).await.unwrap_err().is_temporary(), !refused, "{reply}");
        script.finish().await;
    }
    for (reply, refused) in [
        ("S: NO {4}\r\nnope", true),
        ("S: NO (TRYLATER) \"busy\"", false),
        ("S: BYE (REFERRAL \"sieve://other\") \"not here\"", false),
    ] {
        let greeting = b"S: \"SASL\" \"PLAIN\"\r\nOK";
        let command = b"C: AUTHENTICATE \"PLAIN\" \"AGEAYg==\"";
        let script = Script::start(&[greeting, command, reply.as_bytes()]).await;
        let mut client = SieveClient::connect(&script.endpoint).await.unwrap();
        assert_eq!(client.login(&login).await.unwrap_err().is_temporary(), !refused, "{reply}");
        script.finish().await;
    }
}
