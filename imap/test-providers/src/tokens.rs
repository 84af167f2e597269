//! The token endpoints of Google and Microsoft, which check the whole request.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, LazyLock},
};

use aws_lc_rs::{
    encoding::AsDer,
    rsa::KeySize,
    signature::{KeyPair, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey},
};
use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{CLIENT_ID, CLIENT_SECRET, Provider, State};
use crate::connection::Connection;

const SERVICE_ACCOUNT: &str = "migration@example.iam.gserviceaccount.com";
const MAIL_SCOPE: &str = "https://mail.google.com/";
const ADMIN_SCOPE: &str = "https://www.googleapis.com/auth/gmail.imap_admin";

/// The service account's key.
static KEY: LazyLock<RsaKeyPair> =
    LazyLock::new(|| RsaKeyPair::generate(KeySize::Rsa2048).expect("random bytes"));

type Form = HashMap<String, String>;

pub(super) fn google_key_file(token_url: &str) -> String {
    let key = BASE64_STANDARD.encode(KEY.as_der().expect("the key is valid").as_ref());
    let file = json!({
        "type": "service_account",
        "client_email": SERVICE_ACCOUNT,
        "private_key": format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n"),
        "token_uri": token_url,
    });
    file.to_string()
}

pub(super) async fn serve(mut connection: Connection, state: Arc<Mutex<State>>) -> io::Result<()> {
    let mut length = 0;
    loop {
        let line = connection.read_line(8192).await?;
        let line = String::from_utf8_lossy(&line).to_ascii_lowercase();
        match line.strip_prefix("content-length:") {
            Some(value) => length = value.trim().parse().unwrap_or(0),
            None if line.is_empty() => break,
            None => {}
        }
    }
    let body = connection.read_exact(length).await?;
    let form: Form = url::form_urlencoded::parse(&body).into_owned().collect();
    let (status, body) = issue(&mut state.lock(), &form);
    let body = body.to_string();
    let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    connection.write(response.as_bytes()).await?;
    connection.flush().await
}

fn issue(state: &mut State, form: &Form) -> (&'static str, Value) {
    let has = |name: &str, value: &str| form.get(name).is_some_and(|given| given == value);
    let user = match state.provider {
        Provider::Gmail => {
            let subject = form.get("assertion").and_then(|jwt| subject(jwt, &state.token_url));
            let subject = subject.filter(|(user, _)| state.accounts.contains_key(user));
            if subject.is_none()
                || !has("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer")
            {
                let error = json!({"error": "invalid_grant", "error_description": "Invalid email or User ID"});
                return ("400 Bad Request", error);
            }
            if subject.as_ref().is_some_and(|(_, is_admin)| *is_admin) {
                if !state.delegates_admin_scope {
                    return ("401 Unauthorized", json!({"error": "unauthorized_client"}));
                }
                state.counters.admin_tokens += 1;
            }
            subject.map(|(user, _)| user)
        }
        Provider::Microsoft => {
            let expected = [
                ("grant_type", "client_credentials"),
                ("scope", "https://outlook.office365.com/.default"),
                ("client_id", CLIENT_ID),
                ("client_secret", CLIENT_SECRET),
            ];
            if !expected.iter().all(|(name, value)| has(name, value)) {
                let description = "AADSTS7000215: Invalid client secret provided.\r\nTrace ID: 1";
                let error = json!({"error": "invalid_client", "error_description": description});
                return ("401 Unauthorized", error);
            }
            None
        }
    };
    state.counters.tokens += 1;
    let token = format!("mock-token-{}", state.counters.tokens);
    state.tokens.insert(token.clone(), user);
    let seconds = state.token_lifetime.as_secs();
    let body = json!({"token_type": "Bearer", "access_token": token, "expires_in": seconds});
    ("200 OK", body)
}

/// Returns the user of a valid assertion (RFC 7523 §3), and true if it asks for the admin scope.
fn subject(jwt: &str, audience: &str) -> Option<(String, bool)> {
    let (message, signature) = jwt.rsplit_once('.')?;
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, KEY.public_key().as_ref());
    let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?;
    public.verify(message.as_bytes(), &signature).ok()?;
    let claims = BASE64_URL_SAFE_NO_PAD.decode(message.split_once('.')?.1).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    let (issued, expires) = (claims["iat"].as_i64()?, claims["exp"].as_i64()?);
    let scopes: Vec<_> = claims["scope"].as_str()?.split(' ').collect();
    let valid = claims["iss"] == SERVICE_ACCOUNT
        && claims["aud"] == audience
        && scopes.iter().all(|scope| [MAIL_SCOPE, ADMIN_SCOPE].contains(scope))
        && expires - issued <= 3600
        && (issued - 60..expires).contains(&Timestamp::now().as_secs());
    let user = claims["sub"].as_str().filter(|_| valid)?;
    Some((user.to_owned(), scopes.contains(&ADMIN_SCOPE)))
}
