//! LMTP delivery through a Sieve script of thirty rules for each user.

use std::io;

use mailrook_tests::client::{Smtp, dot_stuffed};

use super::{amount, delivery::lmtp};
use crate::sample::{Better, Metric, Sample};
use crate::system::System;

const RULES: usize = 30;

/// Folder of the last rule, which all messages reach. Each of the other rules is tested first.
const FOLDER: &str = "Filed";

const LMTP_SIEVE: Metric = Metric {
    name: "LMTP delivery, 4 KiB, 30 Sieve rules",
    unit: "messages/s",
    better: Better::Higher,
    target: Some(6.0),
};

/// Implements [`super::Load::run`].
pub fn run(system: &mut System, quick: bool, round: u64) -> io::Result<Vec<Sample>> {
    system.set_scripts(&script())?;
    // Both servers compile a script for its first message, which is not measured.
    let mut first = Smtp::connect_lmtp(system.ports().lmtp)?;
    let text = dot_stuffed(b"Subject: first\r\n\r\ntext\r\n");
    for index in 0..system.account_count() {
        system.imap(index)?.ok(&format!("CREATE {FOLDER}"))?;
        let user = &system.account(index).user;
        for reply in first.lmtp_stuffed("sender@client.example", &[user], &text)? {
            reply.expect(250)?;
        }
    }
    first.quit()?;
    let count = amount(6_000, quick);
    lmtp(system, 4096, count, round, LMTP_SIEVE, usize::MAX, FOLDER)
}

/// Rules of the kinds that webmail editors write.
fn script() -> String {
    let mut script = "require [\"fileinto\", \"envelope\"];\n".to_owned();
    for n in 1..RULES {
        let test = match n % 5 {
            0 => format!("address :is \"from\" \"boss{n}@rules.example\""),
            1 => format!("header :contains \"subject\" \"[project-{n}]\""),
            2 => format!("header :matches \"list-id\" \"*<list{n}.rules.example>\""),
            3 => format!("address :domain :is [\"to\", \"cc\"] \"team{n}.rules.example\""),
            _ => format!("allof(envelope :is \"from\" \"shop{n}@rules.example\", size :over 1K)"),
        };
        script += &format!("if {test} {{ fileinto \"Rule{n}\"; stop; }}\n");
    }
    script + &format!("if header :contains \"x-serial\" \"serial-\" {{ fileinto \"{FOLDER}\"; }}\n")
}
