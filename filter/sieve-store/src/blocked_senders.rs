//! Senders in the rule that `web/client/src/mail/blocked-senders.ts` writes.

use mailrook_types::Address;

use crate::rule_folders::rules;

/// Lists the senders that a script of the webmail blocks, in lower case.
pub fn blocked_senders(text: &[u8]) -> Vec<Address> {
    let mut senders = Vec::new();
    for rule in rules(text) {
        let id = rule["id"].as_str().unwrap_or_default();
        if !id.starts_with("blocked-senders") || rule["isEnabled"] != true {
            continue;
        }
        for condition in rule["conditions"].as_array().into_iter().flatten() {
            if condition["field"] == "from"
                && condition["operator"] == "is"
                && let Some(Ok(sender)) = condition["value"].as_str().map(Address::parse_lenient)
            {
                senders.push(sender.to_lowercase());
            }
        }
    }
    senders
}
