//! Renames and removals, after which someone else gets the address.

use rand::RngExt;

use super::deliveries::write_to_postmasters;
use super::model::{MASTER, MASTER_ADDRESS, POSTMASTER, PersonId, SITE_DOMAIN};
use super::site::Site;

pub fn rename_master(site: &mut Site) {
    rename_and_reuse(site, MASTER);
}

pub fn rename_postmaster(site: &mut Site) {
    rename_and_reuse(site, POSTMASTER);
    write_to_postmasters(site);
}

/// Leaves both roles vacant, also after the configuration is read again.
pub fn remove_master_and_postmaster(site: &mut Site) {
    remove_and_reuse(site, POSTMASTER);
    write_to_postmasters(site);
    remove_and_reuse(site, MASTER);
    site.node.restart_with("").unwrap();
    let last_address = site.address(MASTER);
    for person in &mut site.model.people {
        person.may_be_master = person.address == MASTER_ADDRESS || person.address == last_address;
    }
    site.check("a restart");
}

/// Gives a person's address to a successor, by a rename or a removal.
pub fn replace(site: &mut Site, id: PersonId) {
    if site.rng.random() {
        rename_and_reuse(site, id);
    } else {
        remove_and_reuse(site, id);
    }
}

pub fn rename_and_reuse(site: &mut Site, id: PersonId) {
    let (old, new) = (site.address(id), site.new_address(SITE_DOMAIN));
    if site.rng.random() {
        site.ok(&format!("account rename {old} {new} --drop-old-address"));
    } else {
        site.ok(&format!("account rename {old} {new}"));
        site.ok(&format!("alias remove {old}"));
    }
    site.model.people[id].address = new;
    site.add_person(&old);
    site.check(&format!("renaming and reusing {old}"));
}

/// Returns the successor.
pub fn remove_and_reuse(site: &mut Site, id: PersonId) -> PersonId {
    let address = site.address(id);
    remove(site, id);
    let successor = site.add_person(&address);
    site.check(&format!("removing and reusing {address}"));
    successor
}

pub fn remove(site: &mut Site, id: PersonId) {
    site.ok(&format!("account remove {} --yes", site.address(id)));
    site.model.people[id].is_removed = true;
}
