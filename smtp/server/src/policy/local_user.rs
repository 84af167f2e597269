//! Mail for local system users, such as cron output for `root` and bounces for `www-data`. These
//! users have no mailbox, but someone must read their mail.

use mailrook_sender::is_system_user;
use mailrook_store_api::meta::RecipientResolution;
use mailrook_types::{Address, Domain};

/// Context in which a recipient address was given, which determines whether it can name a system
/// user.
#[derive(Clone, Copy, Debug)]
pub(super) struct AddressOrigin {
    /// True if a local program gave the address without a domain.
    pub(super) is_by_program: bool,
    /// True if the address was given without a domain, or as the recipient of a DSN.
    pub(super) is_expected: bool,
}

/// True if an address that is not in the directory is a local system user. Only local programs can
/// address any such user. Other clients can address only the standard system users, and remote
/// clients only at the machine's own hostname.
pub(super) fn is_local_user(
    address: &Address,
    hostname: &Domain,
    resolution: &RecipientResolution,
    named: AddressOrigin,
) -> bool {
    let is_known = || is_system_user(&address.local);
    match resolution {
        RecipientResolution::NotLocal => address.domain == *hostname && is_known(),
        RecipientResolution::NoSuchUser => {
            named.is_by_program
                || ((named.is_expected || address.domain == *hostname) && is_known())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_reach_only_whom_every_machine_has() {
        let hostname = Domain::parse("mx.example.test").unwrap();
        let is_local = |address: &str, resolution, (is_by_program, is_expected)| {
            let how = AddressOrigin { is_by_program, is_expected };
            let address = Address::parse(address).unwrap();
            is_local_user(&address, &hostname, &resolution, how)
        };
        use RecipientResolution::{NoSuchUser, NotLocal};
        let (stranger, report, bare) = ((false, false), (false, true), (true, true));
        assert!(is_local("Root@mx.example.test", NotLocal, stranger));
        assert!(!is_local("x@mx.example.test", NotLocal, stranger));
        assert!(!is_local("root@elsewhere.test", NotLocal, bare));
        assert!(!is_local("root@example.test", NoSuchUser, stranger));
        assert!(is_local("root@example.test", NoSuchUser, report));
        assert!(is_local("deploy@example.test", NoSuchUser, bare));
    }
}
