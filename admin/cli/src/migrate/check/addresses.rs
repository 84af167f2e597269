//! Compares the recipients and the permitted senders of each address that the old site accepts.

use std::collections::BTreeSet;

use mailrook_migrate_config::{NoteKind, SendAs, Site};
use mailrook_types::{Address, Domain};

use super::{
    directory::{Directory, Fallback},
    findings::{Findings, Topic, abridged},
};

/// Local part that stands for all addresses of a catch-all.
const ANY_USER: &str = "*";

const RUN_ALIASES: &str = "unknown here; run `mailrook migrate aliases`";

pub(super) fn compare(old: &Site, here: &Directory, findings: &mut Findings) {
    compare_domains(old, here, findings);
    let mut addresses = old.mailboxes.clone();
    addresses.extend(old.aliases.keys().cloned());
    addresses.extend(old.catch_alls.keys().filter_map(|domain| at(ANY_USER, domain)));
    for address in &addresses {
        match here.domains.contains_key(&address.domain) {
            true => compare_recipients(address, old, here, findings),
            false => findings.add(Topic::Bounces, &address.domain, RUN_ALIASES),
        }
    }
    for (user, problem) in &here.forwarding_problems {
        findings.add(Topic::Recipients, user, format!("forwarding is skipped: {problem}"));
    }
    for note in &old.suspect_tables {
        findings.add(Topic::NotChecked, &note.name, &note.reason);
    }
    report_untranslated(old, here, findings);
    compare_senders(old, here, findings);
}

/// Reports the Unix users who have neither an account nor an alias here.
pub(super) fn compare_system_users(
    users: &BTreeSet<Address>,
    old: &Site,
    here: &Directory,
    findings: &mut Findings,
) {
    for user in users {
        if here.has(user) || old.aliases.contains_key(user) || old.mailboxes.contains(user) {
            continue;
        }
        // Beside virtual users, a login in the machine's own domain is rarely meant for mail.
        let is_used =
            old.mailboxes.is_empty() || here.accounts.iter().any(|it| it.domain == user.domain);
        let bounces = is_used && here.recipients(user, old).is_empty();
        let topic = if bounces { Topic::Bounces } else { Topic::Recipients };
        let text =
            "a system user with no account here; run `mailrook account import` or `alias add`";
        findings.add(topic, user, text);
    }
}

fn at(local: &str, domain: &Domain) -> Option<Address> {
    Address::parse(&format!("{local}@{domain}")).ok()
}

fn compare_domains(old: &Site, here: &Directory, findings: &mut Findings) {
    let with_accounts = BTreeSet::from_iter(here.accounts.iter().map(|user| &user.domain));
    for domain in &old.domains {
        match (here.domains.get(domain), at("postmaster", domain)) {
            (None, _) => findings.add(Topic::Bounces, domain, RUN_ALIASES),
            (Some(Fallback::Backend), _) if old.relayed.contains(domain) => {}
            _ if old.relayed.contains(domain) => {
                let text = "a relay domain without a back end; run `mailrook backend assign`";
                findings.add(Topic::Bounces, domain, text);
            }
            // RFC 5321 §4.5.1. A domain with a back end has no default postmaster.
            (Some(Fallback::Backend), Some(postmaster))
                if with_accounts.contains(domain)
                    && !here.has(&postmaster)
                    && !old.mailboxes.contains(&postmaster)
                    && !old.aliases.contains_key(&postmaster) =>
            {
                let text = "every domain needs this address; run `mailrook alias add`";
                findings.add(Topic::Bounces, postmaster, text);
            }
            _ => {}
        }
    }
    for (alias, primary) in &old.alias_domains {
        if here.domains.get(alias) != Some(&Fallback::AliasOf(primary.clone())) {
            let text = format!("not an alias domain of {primary}; run `mailrook migrate aliases`");
            findings.add(Topic::Bounces, alias, text);
        }
    }
}

fn compare_recipients(address: &Address, old: &Site, here: &Directory, findings: &mut Findings) {
    let before = BTreeSet::from_iter(old.resolve(address).iter().map(|to| here.canonical(to)));
    let after = here.recipients(address, old);
    let is_mailbox = old.mailboxes.contains(address);
    if is_mailbox && !here.has(&here.canonical(address)) {
        let topic = if after.is_empty() { Topic::Bounces } else { Topic::Recipients };
        findings.add(topic, address, "no account here; run `mailrook account import`");
        return;
    }
    if is_mailbox
        && here.accounts.contains(address)
        && !here.at_backends.contains(address)
        && !here.cut_over.contains(address)
    {
        let text = "hosted here, with no record of a cutover; to copy the old mailbox, run \
                    `mailrook backend assign`";
        findings.add(Topic::Mailboxes, address, text);
    }
    // An alias whose targets have all left bounces on the old server too. Without a list of the old
    // mailboxes, nobody is known to have left.
    let has_left = |to: &Address| {
        let is_unknown = !old.mailboxes.contains(to) && !here.has(to);
        is_unknown && old.mailboxes.iter().any(|it| it.domain == to.domain)
    };
    if after.is_empty() && !before.iter().all(has_left) {
        findings.add(Topic::Bounces, address, RUN_ALIASES);
        return;
    }
    let (lost, mut gained) = (&before - &after, &after - &before);
    if gained.remove(address) && here.accounts.contains(address) {
        findings.add(Topic::Recipients, address, "would keep its mail");
    }
    for (verb, recipients) in [("no longer", lost), ("also", gained)] {
        if !recipients.is_empty() {
            let text = format!("would {verb} reach {}", abridged(&recipients));
            findings.add(Topic::Recipients, address, text);
        }
    }
}

/// Reports the tables and entries that have no translation. An entry stops counting as a bounce once
/// its address exists here.
fn report_untranslated(old: &Site, here: &Directory, findings: &mut Findings) {
    let exists = |name: &str| {
        if let Some(domain) = name.strip_prefix('@') {
            let domain = Domain::parse(domain).ok();
            let fallback = domain.and_then(|domain| here.domains.get(&domain));
            return matches!(fallback, Some(Fallback::CatchAll(_) | Fallback::AliasOf(_)));
        }
        let qualified = old.domains.iter().filter_map(|domain| at(name, domain));
        let mut candidates = qualified.chain(Address::parse(name).ok());
        candidates.any(|address| here.has(&here.canonical(&address)))
    };
    for note in &old.left_out {
        let topic = if note.kind == NoteKind::SendAs || note.name == "smtpd_sender_login_maps" {
            Topic::Senders
        } else if exists(&note.name) {
            Topic::Recipients
        } else {
            Topic::Bounces
        };
        findings.add(topic, &note.name, &note.reason);
    }
    for note in old.skipped.iter().filter(|note| !exists(&note.name)) {
        findings.add(Topic::Recipients, &note.name, &note.reason);
    }
}

fn compare_senders(old: &Site, here: &Directory, findings: &mut Findings) {
    if !old.restricts_senders {
        if !old.domains.is_empty() {
            let text = "could use any sender, and would be limited to their own addresses and \
                        those in `mailrook account send-as list`";
            findings.add(Topic::Senders, "all users", text);
        }
        return;
    }
    for SendAs { address, grantee } in &old.send_as {
        if here.accounts.contains(grantee) && !here.senders(address).contains(grantee) {
            let text =
                format!("could no longer send as {address}; run `mailrook account send-as add`");
            findings.add(Topic::Senders, grantee, text);
        }
    }
    for address in old.aliases.keys() {
        let is_new = |grantee: Address| {
            let address = address.clone();
            grantee != address && !old.send_as.contains(&SendAs { address, grantee })
        };
        if here.senders(address).into_iter().any(is_new) {
            let text = "would become a permitted sender for its sole recipient, or its grantees";
            findings.add(Topic::Senders, address, text);
        }
    }
}
