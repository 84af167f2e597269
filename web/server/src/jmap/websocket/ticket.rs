//! Tickets that authenticate one WebSocket handshake, as in Twake Mail's server.
//!
//! A page cannot add a header to the handshake. It gets a ticket with an ordinary request, and puts
//! it into the socket's URL. A ticket is valid once, on any node, and only as long as the login
//! that it was issued to. The table holds only its hash.

use std::time::Duration;

use axum::{
    Json,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_auth::{RequestUser, StoredLogin};
use mailrook_shared_state::table_ids::WEBSOCKET_TICKETS;
use mailrook_store_api::{StoreError, shard::SharedTableId};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::jmap::{
    JmapServer, JmapState, JmapUser, Problem,
    account_row::{self, AccountRow, random_bytes},
};

/// Lifetime of a ticket, as in Twake Mail's server.
const LIFETIME: Duration = Duration::from_secs(60);

/// Maximum unused tickets per account; a new one evicts the oldest.
const TICKETS_MAX: usize = 32;

#[derive(Default, Serialize, Deserialize)]
struct Tickets(Vec<Ticket>);

#[derive(Clone, Serialize, Deserialize)]
struct Ticket {
    hash: [u8; 32],
    login: StoredLogin,
    expires: Timestamp,
}

impl AccountRow for Tickets {
    const TABLE: SharedTableId = WEBSOCKET_TICKETS;
    const PREFIX: u8 = b't';

    fn prune(&mut self, now: Timestamp) {
        self.0.retain(|ticket| ticket.expires > now);
    }

    fn expires(&self) -> Option<Timestamp> {
        self.0.iter().map(|ticket| ticket.expires).max()
    }
}

/// Issues a ticket to the user.
pub(in crate::jmap) async fn issue(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, .. }: JmapUser,
) -> Result<Response, Problem> {
    let unavailable = |error: StoreError| Problem::unavailable(&error);
    let secret = URL_SAFE_NO_PAD.encode(random_bytes::<32>().map_err(unavailable)?);
    let value = format!("{}.{secret}", user.account);
    let now = Timestamp::now();
    let ticket = Ticket {
        hash: *blake3::hash(value.as_bytes()).as_bytes(),
        login: StoredLogin::of(&user),
        expires: now.saturating_add(LIFETIME),
    };
    let add = |tickets: &mut Tickets| {
        tickets.0.insert(0, ticket.clone());
        tickets.0.truncate(TICKETS_MAX);
    };
    let added = account_row::update(&*server.tables, user.account, add).await;
    added.map_err(unavailable)?;
    let answer = json!({
        "value": value,
        "username": user.address.to_string(),
        "generatedOn": now.rfc3339(),
        "validUntil": ticket.expires.rfc3339(),
    });
    Ok(([(header::CACHE_CONTROL, "no-store")], Json(answer)).into_response())
}

/// Consumes a ticket, and returns its user; `None` if it is not valid.
pub(super) async fn redeem(
    server: &JmapServer,
    value: &str,
) -> Result<Option<RequestUser>, StoreError> {
    let Some(account) = value.split('.').next().and_then(AccountId::parse) else {
        return Ok(None);
    };
    let hash = blake3::hash(value.as_bytes());
    let take = |tickets: &mut Tickets| {
        let found = tickets.0.iter().position(|ticket| hash == ticket.hash)?;
        Some(tickets.0.remove(found))
    };
    match account_row::update(&*server.tables, account, take).await? {
        Some(ticket) => server.logins.user_of_login(account, &ticket.login).await,
        None => Ok(None),
    }
}
