//! Translates `smtpd_sender_login_maps`, which lists the logins that may use each sender address.

use mailrook_types::{Address, Domain};

use super::{main_cf::MainCf, master_cf};
use crate::{NoteKind, SendAs, config_dir::Setting, plan::Plan};

const LOGIN_MAPS: &str = "smtpd_sender_login_maps";

/// Restrictions without which the table has no effect on users who have logged in.
const ENFORCING: [&str; 3] = [
    "reject_sender_login_mismatch",
    "reject_authenticated_sender_login_mismatch",
    "reject_known_sender_login_mismatch",
];

/// Adds the send-as rights. `user_domain` is the domain of logins that have none.
pub(super) fn translate(main: &mut MainCf<'_>, user_domain: Option<&Domain>, plan: &mut Plan) {
    let overrides = master_cf::overrides(main);
    let stages = ["client", "helo", "sender", "relay", "recipient", "data"];
    let lists = stages.map(|stage| main.expand(&format!("$smtpd_{stage}_restrictions")));
    let mut lists = lists.iter().chain(overrides.iter().map(|one| &one.value));
    plan.site.restricts_senders = lists.any(|list| {
        list.split([',', ' ', '\t'])
            .take_while(|item| *item != "permit_sasl_authenticated")
            .any(|item| ENFORCING.contains(&item))
    });
    let global = main.take(LOGIN_MAPS, plan);
    let of_service = overrides.iter().find(|one| one.name == LOGIN_MAPS);
    let Some(list) = of_service.or(global.as_ref()) else {
        return;
    };
    if !plan.site.restricts_senders {
        return plan.not_needed(list);
    }
    for entry in main.tables(list, plan) {
        // The table is often `$virtual_alias_maps`, which also lists domains.
        if Domain::parse(&entry.name).is_ok_and(|domain| plan.has_domain(&domain)) {
            continue;
        }
        for login in entry.items().filter(|login| !login.starts_with('@')) {
            match grant(&entry, login, user_domain, plan) {
                Ok(grant) => plan.site.send_as.extend(grant),
                Err(reason) => plan.leave_out_as(
                    NoteKind::SendAs,
                    &entry,
                    format!("send-as for {login}: {reason}"),
                ),
            }
        }
    }
}

/// Returns `None` if the login needs no grant, or cannot be an account.
fn grant(
    entry: &Setting,
    login: &str,
    user_domain: Option<&Domain>,
    plan: &Plan,
) -> Result<Option<SendAs>, &'static str> {
    let site = &plan.site;
    let grantee = match user_domain {
        Some(domain) if !login.contains('@') => Address::parse(&format!("{login}@{domain}")),
        _ => Address::parse(login),
    };
    let grantee = grantee.map_err(|_| "the login is not a full address")?;
    let grantee = site.canonical(&grantee);
    if !plan.has_domain(&grantee.domain) {
        return Ok(None);
    }
    let address = Address::parse(&entry.name)
        .map_err(|_| "grant each full address with `mailrook account send-as add`")?;
    let address = site.canonical(&address);
    Ok((address != grantee).then_some(SendAs { address, grantee }))
}
