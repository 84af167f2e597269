//! Imports, migrations and restores. Each recreates folders below a parent that has more readers.

use std::fs;

use mailrook_tests::harness::Node;
use rand::RngExt;

use super::accounts::{remove, remove_and_reuse, replace};
use super::model::{Folder, Grantee, OFFICE, PersonId, SITE_DOMAIN};
use super::site::{Site, message_text, run};

/// The ACLs of another server's Maildir name today's accounts.
pub fn import_foreign_maildir(site: &mut Site) {
    let owner = site.pick_user(&[]);
    let parent = add_open_folder(site, owner);
    let address = site.address(owner);
    for grantees in [site.pick_grantees(&[owner], &[Grantee::Anyone]), Vec::new()] {
        let name = site.new_name(&format!("{parent}/Imported"));
        let folder = site.expect_folder(owner, &name, &grantees);
        write_maildir(site, "foreign", &folder);
    }
    let output = site.ok(&format!("import {address} --from maildir:{}", site.path("foreign")));
    site.model.drop_reported_shares(&output);
    site.check("an import of new folders");

    let private = site.new_folder(owner, &parent, &[]);
    write_maildir(site, "private", &private);
    copy_or_refuse(
        site,
        &format!("import {address} --from maildir:{}", site.path("private")),
        private,
    );
    site.check("an import of private mail into a shared folder");
}

/// The ACLs of an export name the accounts of its time.
pub fn import_export(site: &mut Site) {
    let owner = site.pick_user(&[]);
    let (_, folder, grantee) = add_tree(site, owner, &[]);
    let (address, path) = (site.address(owner), site.path("export"));
    site.ok(&format!("export {address} --to maildir:{path}"));
    site.delete_folder(&folder);
    replace(site, grantee);
    copy_or_refuse(site, &format!("import {address} --from maildir:{path}"), folder);
    site.check("an import of an export");
}

pub fn migrate(site: &mut Site) {
    let old = Node::start(1).unwrap();
    let address = site.new_address(SITE_DOMAIN);
    let owner = site.add_person(&address);
    let password = site.model.people[owner].password.clone();
    run(&old, &format!("account add {address} --password-stdin"), &password).unwrap();
    let colleague = site.pick_user(&[owner]);
    if site.address(colleague) != old.account(0).user {
        run(&old, &format!("account add {} --no-password", site.address(colleague)), "").unwrap();
    }
    let parent = site.new_name("Team");
    let add_old_folder = |site: &mut Site, name: &str, grantees: &[Grantee]| {
        let folder = site.expect_folder(owner, name, grantees);
        site.store(&old, &folder);
    };
    let [shared, private] =
        ["Project", "Private"].map(|stem| site.new_name(&format!("{parent}/{stem}")));
    add_old_folder(site, &parent, &[Grantee::Anyone]);
    add_old_folder(site, &shared, &[Grantee::Person(colleague)]);

    let server = format!("plaintext://127.0.0.1:{}", old.ports().imap);
    site.ok(&format!("backend add old --imap {server} --client-address off"));
    site.ok(&format!("backend assign old {address}"));
    let mut output =
        run(&site.node, &format!("migrate start {address} --password-stdin"), &password).unwrap();
    add_old_folder(site, &private, &[]);
    output += &site.ok(&format!("migrate cutover {address}"));
    site.model.drop_reported_shares(&output);
    site.check("a migration");

    // The owner opens a folder here, while the old server still receives private mail.
    site.ok(&format!("share add {address} anyone lr --mailbox {private}"));
    site.model.folders.last_mut().unwrap().grantees.push(Grantee::Anyone);
    let late = site.new_name(&format!("{parent}/Late"));
    add_old_folder(site, &private, &[]);
    add_old_folder(site, &late, &[]);
    site.ok(&format!("migrate finish {address}"));
    site.check("fetching mail that arrived after the cutover");
}

pub fn restore_folder(site: &mut Site) {
    let owner = pick_owner(site);
    let (parent, folder, grantee) = add_tree(site, owner, &[Grantee::Group]);
    let restore = format!("{} --mailbox '{}'", back_up(site, owner), folder.name);
    site.delete_folder(&folder);
    replace(site, grantee);

    let namesake = site.add_folder(owner, &folder.name, &[Grantee::Anyone]);
    copy_or_refuse(site, &restore, folder.clone());
    site.check("a restore into a folder that has gained readers");
    site.delete_folder(&namesake);

    let output = site.ok(&restore);
    site.model.folders.push(folder.clone());
    site.model.drop_reported_shares(&output);
    site.check("a restore of a deleted folder");

    site.ok(&format!("{restore} --into-mailbox '{parent}/Copy'"));
    site.model.folders.push(Folder {
        name: format!("{parent}/Copy"),
        grantees: Vec::new(),
        ..folder
    });
    site.check("a restore of a copy below a shared folder");
}

pub fn restore_account(site: &mut Site) {
    let owner = pick_owner(site);
    let (_, _, grantee) = add_tree(site, owner, &[Grantee::Group]);
    let (colleague, name) = (site.pick_user(&[owner, grantee]), site.new_name("Handover"));
    site.add_folder(colleague, &name, &[Grantee::Person(owner)]);
    let restore = back_up(site, owner);
    let successor = remove_and_reuse(site, owner);
    // The successor gets nothing, whatever the exit status.
    let _ = run(&site.node, &restore, "");
    site.check("a restore of an account whose address is taken");
    remove(site, successor);
    replace(site, grantee);

    let output = site.ok(&restore);
    site.model.people[owner].is_removed = false;
    site.model.drop_reported_shares(&output);
    site.check("a restore of a removed account");
}

fn pick_owner(site: &mut Site) -> PersonId {
    if site.rng.random() { OFFICE } else { site.pick_user(&[]) }
}

/// Adds a folder that the whole domain reads, and returns its name.
fn add_open_folder(site: &mut Site, owner: PersonId) -> String {
    let name = site.new_name(if owner == OFFICE { "Public Folders/News" } else { "Team" });
    site.add_folder(owner, &name, &[Grantee::Anyone]).name
}

/// Adds an open parent and a child with few readers. Returns both, and one of these readers.
fn add_tree(site: &mut Site, owner: PersonId, extras: &[Grantee]) -> (String, Folder, PersonId) {
    let parent = add_open_folder(site, owner);
    let name = site.new_name(&format!("{parent}/Project"));
    let grantee = site.pick_user(&[owner]);
    let mut grantees = site.pick_grantees(&[owner, grantee], extras);
    grantees.push(Grantee::Person(grantee));
    (parent, site.add_folder(owner, &name, &grantees), grantee)
}

/// Takes a backup, and returns the command that restores `owner` from it.
fn back_up(site: &mut Site, owner: PersonId) -> String {
    let name = site.new_name("backup");
    let (repository, key) = (site.path(&name), site.path("key"));
    site.ok(&format!("backup create --to {repository} --recipient {key}"));
    format!("restore account {} --from {repository} --key {key}", site.address(owner))
}

/// Runs a command that must either bring `folder` back, or fail because that folder is shared.
fn copy_or_refuse(site: &mut Site, line: &str, folder: Folder) {
    let is_refusal = |line: &str| {
        line.contains(&folder.name)
            && ["is shared with", "is now shared with"].iter().any(|phrase| line.contains(phrase))
    };
    match run(&site.node, line, "") {
        Err(output) if output.lines().any(is_refusal) => {}
        Ok(output) | Err(output) => {
            site.model.folders.push(folder);
            site.model.drop_reported_shares(&output);
        }
    }
}

/// Adds a folder to a Maildir++, with Dovecot's ACL file.
fn write_maildir(site: &Site, maildir: &str, folder: &Folder) {
    let root = site.path(maildir);
    let path = format!("{root}/.{}", folder.name.replace('/', "."));
    for part in ["cur", "new", "tmp"] {
        fs::create_dir_all(format!("{root}/{part}")).unwrap();
        fs::create_dir_all(format!("{path}/{part}")).unwrap();
    }
    fs::write(format!("{path}/cur/1700000000.M1.old:2,S"), message_text(folder.message)).unwrap();
    let entry = |&grantee: &Grantee| match grantee {
        Grantee::Anyone => "anyone lr\n".to_owned(),
        _ => format!("user={} lr\n", site.model.identifier(grantee)),
    };
    if !folder.grantees.is_empty() {
        let acl: String = folder.grantees.iter().map(entry).collect();
        fs::write(format!("{path}/dovecot-acl"), acl).unwrap();
    }
}
