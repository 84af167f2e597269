//! JMAP clients.

use std::{io, path::Path, time::Duration};

use mailrook_tests::client::Jmap;
use serde_json::{Value, json};

use super::Turn;
use crate::{
    checker::{Filing, Listing, Place, Sending},
    mail::{self, MessageId},
    world::{config::CERTIFICATE, internet::CORRESPONDENT},
};

/// Time after which scheduled mail is due.
pub const SEND_AFTER: Duration = Duration::from_secs(4 * 3_600);

fn log_in(turn: &Turn) -> io::Result<Jmap> {
    turn.logged_in(Jmap::login(443, Path::new(CERTIFICATE), &turn.address(), &turn.password()))
}

/// Calls a method, and returns the part of its response at `pointer`.
fn call(jmap: &mut Jmap, method: &str, arguments: Value, pointer: &str) -> io::Result<Value> {
    let response = jmap.call(&[(method, arguments)])?.pop().unwrap_or_default();
    let part = response.pointer(pointer).cloned();
    part.ok_or_else(|| io::Error::other(format!("{method}: {response}")))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the ID and the name of each mailbox.
fn mailboxes(jmap: &mut Jmap) -> io::Result<Vec<(String, String)>> {
    let list = call(jmap, "Mailbox/get", json!({"properties": ["name", "role"]}), "/list")?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name =
        |it: &Value| if it["role"] == "inbox" { "INBOX".to_owned() } else { text(&it["name"]) };
    Ok(items(&list).map(|mailbox| (text(&mailbox["id"]), name(mailbox))).collect())
}

/// Reads all mail, and has the checker judge it.
pub fn read(turn: &mut Turn) -> io::Result<String> {
    let mut before = turn.world.ledger().places(turn.account, turn.moment);
    let mut jmap = log_in(turn)?;
    let ids = call(&mut jmap, "Email/query", json!({}), "/ids")?;
    let properties = ["subject", "mailboxIds", "keywords"];
    let emails =
        call(&mut jmap, "Email/get", json!({"ids": ids, "properties": properties}), "/list")?;
    let (mailboxes, mut listing) = (mailboxes(&mut jmap)?, Listing::new());
    let mut ledger = turn.world.ledger();
    for email in items(&emails) {
        let Some(id) = email["subject"].as_str().and_then(mail::identify) else {
            continue;
        };
        ledger.check_name(turn.account, format!("JMAP ID {} in {}", email["id"], jmap.account), id);
        for (_, name) in
            mailboxes.iter().filter(|(mailbox, _)| email["mailboxIds"][mailbox] == true)
        {
            listing
                .entry(id)
                .or_default()
                .push((name.clone(), email["keywords"]["$flagged"] == true));
        }
    }
    before.retain(|id, _| listing.contains_key(id) || !ledger.messages[id.0].may_be_marked_deleted);
    let source = format!("JMAP at {}", turn.node.name());
    ledger.check_listing((turn.account, &source), &before, &listing, turn.moment);
    Ok(format!("{} messages", listing.len()))
}

/// Cancels a scheduled message if there is one, and else schedules one.
pub fn schedule_or_cancel(turn: &mut Turn) -> io::Result<String> {
    let mut jmap = log_in(turn)?;
    let ledger = turn.world.ledger();
    let scheduled = Vec::from_iter(ledger.messages_of(turn.account).into_iter().filter_map(|id| {
        let message = &ledger.messages[id.0];
        let is_due = message.sending.certain_now(&ledger.history) == Some(Sending::Submitted);
        Some((id, message.submission.clone().filter(|_| is_due)?))
    }));
    drop(ledger);
    match turn.chance.pick(&scheduled) {
        Some((id, submission)) if turn.chance.percent(40) => {
            cancel(turn, &mut jmap, *id, submission)
        }
        _ => schedule(turn, &mut jmap),
    }
}

fn schedule(turn: &Turn, jmap: &mut Jmap) -> io::Result<String> {
    let (address, id) = (turn.address(), turn.world.ledger().new_message(turn.account));
    let identity = call(jmap, "Identity/get", json!({}), "/list/0/id")?;
    let inbox =
        mailboxes(jmap)?.into_iter().find(|(_, name)| name == "INBOX").unwrap_or_default().0;
    let blob =
        jmap.upload("message/rfc822", mail::compose(id, &address, CORRESPONDENT, "").as_bytes())?;
    let import = json!({"emails": {"a": {"blobId": blob, "mailboxIds": {inbox: true}}}});
    let mut email = Value::Null;
    turn.place(&[(id, Place::Folder(Filing { folder: "INBOX", is_flagged: false }))], || {
        call(jmap, "Email/import", import, "/created/a/id").map(|created| email = created)
    })?;
    // RFC 4865 §3
    let from =
        json!({"email": address, "parameters": {"HOLDFOR": SEND_AFTER.as_secs().to_string()}});
    let envelope = json!({"mailFrom": from, "rcptTo": [{"email": CORRESPONDENT}]});
    let create =
        json!({"create": {"a": {"identityId": identity, "emailId": email, "envelope": envelope}}});
    let submit = || call(jmap, "EmailSubmission/set", create, "/created/a/id");
    let created =
        turn.change(|ledger| &mut ledger.messages[id.0].sending, Sending::Submitted, submit)?;
    turn.world.ledger().messages[id.0].submission = created.as_str().map(str::to_owned);
    Ok(format!("schedules {id}"))
}

fn cancel(turn: &Turn, jmap: &mut Jmap, id: MessageId, submission: &str) -> io::Result<String> {
    let update = json!({"update": {submission: {"undoStatus": "canceled"}}});
    let cancel = || call(jmap, "EmailSubmission/set", update, &format!("/updated/{submission}"));
    turn.change(|ledger| &mut ledger.messages[id.0].sending, Sending::Cancelled, cancel)?;
    Ok(format!("cancels {id}"))
}
