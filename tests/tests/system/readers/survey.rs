//! The actual readers of each message, found by logging in as everyone.

use std::collections::BTreeMap;
use std::time::Duration;

use mailrook_tests::client::{Imap, fetches, parse_values, quoted};
use mailrook_tests::harness::{in_parallel, wait_until};

use super::model::{Folder, MessageId, Model, Person, PersonId};

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The place where a reader found a message.
pub type Survey = BTreeMap<(PersonId, MessageId), String>;

pub fn survey(port: u16, model: &mut Model) -> Survey {
    let readers = Vec::from_iter(model.present());
    let views =
        in_parallel(readers.len(), |index| Ok(read_all(port, &model.people[readers[index]])));
    let views = Vec::from_iter(readers.into_iter().zip(views.unwrap()));
    let mut survey = Survey::new();
    for (reader, view) in &views {
        for (other, others_view) in views.iter().filter(|(other, _)| other != reader) {
            if !opens_as_master(port, &model.people[*reader], &model.people[*other]) {
                model.people[*reader].may_be_master = false;
                break;
            }
            for (message, _) in others_view {
                survey.insert((*reader, *message), "master logins".to_owned());
            }
        }
        for (message, folder) in view {
            survey.insert((*reader, *message), folder.clone());
        }
    }
    survey
}

/// Waits until anyone has the message: mail for a shared folder passes through the queue.
pub fn wait_for_delivery(port: u16, model: &Model, expected: &Folder) {
    let has_arrived = || {
        let readers = [expected.owner].into_iter().chain(model.present());
        let mut found = readers.flat_map(|id| read_all(port, &model.people[id]));
        found.any(|(message, _)| message == expected.message)
    };
    wait_until(DELIVERY_TIMEOUT, "a delivery", has_arrived).unwrap();
}

fn opens_as_master(port: u16, master: &Person, user: &Person) -> bool {
    let login = format!("LOGIN \"{}*{}\" {}", user.address, master.address, master.password);
    master.may_be_master && Imap::connect(port).unwrap().command(&login).unwrap().is_ok()
}

/// Returns each message that a person can fetch, with its folder.
fn read_all(port: u16, person: &Person) -> Vec<(MessageId, String)> {
    let mut imap = Imap::login(port, &person.address, &person.password).expect(&person.address);
    let mut found = Vec::new();
    // RFC 5819 §2: each folder that can be selected has a STATUS response.
    let list = imap.ok(r#"LIST "" * RETURN (STATUS (MESSAGES))"#).unwrap();
    for status in list.untagged.iter().filter_map(|line| line.strip_prefix(b"* STATUS ")) {
        let status = parse_values(status).unwrap();
        if status[1].list()[1].number() == Some(0) {
            continue;
        }
        let folder = status[0].text();
        imap.ok(&format!("EXAMINE {}", quoted(&folder))).unwrap();
        for fetch in fetches(&imap.ok("FETCH 1:* ENVELOPE").unwrap()).unwrap() {
            // The server's own notices have other subjects.
            if let Ok(message) = fetch.get("ENVELOPE").unwrap().list()[1].text().parse() {
                found.push((message, folder.clone()));
            }
        }
    }
    imap.logout().unwrap();
    found
}
