//! Deliveries through scripts, subaddresses and role addresses.

use mailrook_tests::client::{Smtp, dot_stuffed};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::accounts::rename_and_reuse;
use super::model::{
    CUSTOMER_DOMAIN, EMPTY_DOMAIN, Folder, Grantee, OFFICE, POSTMASTER, PersonId, SITE_DOMAIN,
};
use super::site::{CYRUS, DOVECOT, NATIVE, Site, message_text, run};
use super::survey::wait_for_delivery;

/// Personal mail stays personal beside a public folder of the same name.
pub fn file_into_personal_folder(site: &mut Site) {
    let (user, name) = (site.pick_user(&[]), site.new_name("Invoices"));
    let address = site.address(user);
    site.add_folder(OFFICE, &format!("Public Folders/{name}"), &[Grantee::Anyone]);

    site.set_account_layout(user, NATIVE);
    put_user_script(site, user, &format!("Public.{name}"));
    site.set_account_layout(user, DOVECOT);
    deliver_privately(site, &address, user);
    site.check("a delivery by a script that is older than the public prefix");

    site.set_account_layout(user, CYRUS);
    let personal = site.add_folder(user, &name, &[]);
    put_user_script(site, user, &name);
    deliver_privately(site, &address, user);
    let (mut imap, old_name) = site.open(&site.node, &personal);
    imap.ok(&format!("RENAME {old_name} INBOX.Paid")).unwrap();
    deliver_privately(site, &address, user);
    site.check("a delivery by a script whose folder was renamed");
    site.ok(&format!("sieve deactivate --account {address}"));

    deliver_privately(site, &address.replace('@', &format!("+{name}@")), user);
    let scope =
        if site.rng.random() { "--site".to_owned() } else { format!("--domain {SITE_DOMAIN}") };
    let script = ["before", "after"].choose(&mut site.rng).unwrap();
    put_script(site, &format!("{scope} {script}"), &format!(":create \"{name}\""));
    deliver_privately(site, &address, user);
    site.check("deliveries by a subaddress and by an administrator's script");
    site.ok(&format!("sieve remove {scope} {script}"));
}

/// A script that names a public folder reaches it, whoever has its owner's former address.
pub fn file_into_public_folder(site: &mut Site) {
    let (user, name) = (site.pick_user(&[]), site.new_name("Board"));
    let address = site.address(user);
    let mut grantees = site.pick_grantees(&[user], &[Grantee::Group, Grantee::Anyone]);
    grantees.push(Grantee::Person(user));
    let public = site.add_folder(OFFICE, &format!("Public Folders/{name}"), &grantees);
    site.set_account_layout(user, DOVECOT);
    put_user_script(site, user, &format!("Public.{name}"));
    rename_and_reuse(site, OFFICE);
    let expected = site.expect_folder(OFFICE, &public.name, &grantees);
    deliver(site, &address, &expected);
    site.check("a delivery to a public folder");
    site.ok(&format!("sieve deactivate --account {address}"));
}

/// No domain has chosen a postmaster, so only the site's may read this mail (RFC 2142 §4, §5).
pub fn write_to_postmasters(site: &mut Site) {
    for domain in [SITE_DOMAIN, CUSTOMER_DOMAIN, EMPTY_DOMAIN] {
        for role in ["postmaster", "abuse"] {
            deliver_privately(site, &format!("{role}@{domain}"), POSTMASTER);
        }
    }
    site.check("deliveries to postmaster@ and abuse@");
}

fn put_user_script(site: &Site, user: PersonId, folder: &str) {
    let options = format!("--account {} rules --activate", site.address(user));
    put_script(site, &options, &format!("\"{folder}\""));
}

fn put_script(site: &Site, options: &str, arguments: &str) {
    let script = format!("require [\"fileinto\", \"mailbox\"]; fileinto {arguments};");
    println!("{script}");
    run(&site.node, &format!("sieve put {options}"), &script).unwrap();
}

/// Delivers a message that belongs in any unshared folder of `owner`.
fn deliver_privately(site: &mut Site, recipient: &str, owner: PersonId) {
    let expected = site.expect_folder(owner, "INBOX", &[]);
    deliver(site, recipient, &expected);
}

fn deliver(site: &Site, recipient: &str, expected: &Folder) {
    let mut lmtp = Smtp::connect_lmtp(site.node.ports().lmtp).unwrap();
    let text = dot_stuffed(&message_text(expected.message));
    let replies = lmtp.lmtp_stuffed("sender@remote.test", &[recipient], &text);
    replies.expect(recipient).remove(0).expect(250).unwrap();
    // Mail for a removed postmaster stays in the queue.
    if !site.model.people[expected.owner].is_removed {
        wait_for_delivery(site.node.ports().imap, &site.model, expected);
    }
}
