//! Admin requests that carry out the operations.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::{
    clients::OTHER_SENDER,
    content::{SCRIPT_NAME, vacation_text},
    history::{AccountNumber, JobChange, Operation, Party, Scope, Script, ScriptAction, Sender},
    outside::backend_login,
    site::{BACKEND_DOMAIN, FIRST_DOMAINS, Site, domain_of},
};

/// Requests that create the first domains, and a back end that listens on a loopback port.
pub fn setup(backend_port: u16, has_clients: bool) -> Vec<Value> {
    let lmtp = json!({"host": "127.0.0.1", "port": backend_port, "security": "plaintext"});
    let settings =
        json!({"delivery": {"lmtp": lmtp}, "verify_recipients": false, "client_address": "off"});
    let mut requests = Vec::from(FIRST_DOMAINS.map(add_domain));
    requests.extend([
        add_domain(BACKEND_DOMAIN),
        json!({"command": "backend-add", "name": "old", "settings": settings}),
        json!({"command": "domain-backend", "domain": BACKEND_DOMAIN, "backend": "old"}),
    ]);
    if has_clients {
        let other = domain_of(OTHER_SENDER);
        requests.push(add_domain(other));
        requests.push(json!({"command": "domain-backend", "domain": other, "backend": "old"}));
        requests.extend([FIRST_DOMAINS[0], BACKEND_DOMAIN, other].map(create_key));
    }
    requests
}

/// Requests for an operation on a site. If one is refused, those before it affect no mail.
pub fn for_operation(operation: &Operation, site: &Site) -> Vec<Value> {
    let mut requests = changes(operation, site);
    // Custody must hold even if an address is reused while rules and redirects name it.
    if let Operation::AddAccount { address, .. }
    | Operation::RenameAccount { to: address, .. }
    | Operation::AddAlias { address, .. } = operation
    {
        let release =
            json!({"command": "lifecycle", "operation": "address-release", "address": address});
        requests.insert(0, release);
    }
    requests
}

fn changes(operation: &Operation, site: &Site) -> Vec<Value> {
    let address_of = |account: &AccountNumber| &site.accounts[account].address;
    let named = |party: &Party| match party {
        Party::Account(account) => json!(address_of(account)),
        Party::Remote(address) => json!(address),
    };
    let scoped = |scope: &Scope| match scope {
        Scope::Site => json!({}),
        Scope::Domain(domain) => json!({"domain": domain}),
        Scope::Account(account) => json!({"account": address_of(account)}),
    };
    let request = match operation {
        Operation::SetHost(..) | Operation::Wait(_) | Operation::Restart { .. } => {
            return Vec::new();
        }
        Operation::Send(message) => match &message.sender {
            Sender::User { account, author, .. }
                if author != address_of(account) && author != OTHER_SENDER =>
            {
                json!({"command": "delegation", "operation": "send-as-add", "grantee": address_of(account), "address": author})
            }
            _ => return Vec::new(),
        },
        Operation::AddAccount { address, is_at_backend } => {
            let mut requests = vec![json!({"command": "account-add", "address": address})];
            let login = backend_login(site.accounts_created);
            let home = json!({"command": "account-home", "address": address, "backend": "old", "login": login});
            requests.extend(is_at_backend.then_some(home));
            return requests;
        }
        Operation::RenameAccount { account, to, keeps_alias } => json!({
            "command": "lifecycle", "operation": "account-rename",
            "from": address_of(account), "to": to, "keep_old_address": keeps_alias,
        }),
        Operation::RemoveAccount(account) => {
            json!({"command": "account-remove", "address": address_of(account)})
        }
        Operation::AddAlias { address, targets } => {
            json!({"command": "alias-add", "address": address, "targets": targets})
        }
        Operation::RemoveAlias(address) => {
            json!({"command": "alias-remove", "address": address, "targets": []})
        }
        Operation::SetCatchAll { domain, target } => {
            json!({"command": "domain-catch-all", "domain": domain, "target": target})
        }
        Operation::AddAliasDomain { alias, domain } => {
            let add = json!({"command": "lifecycle", "operation": "domain-alias-add", "alias": alias, "domain": domain});
            return vec![add_domain(alias), create_key(alias), add];
        }
        Operation::RemoveAliasDomain(alias) => {
            json!({"command": "lifecycle", "operation": "domain-alias-remove", "alias": alias})
        }
        Operation::RenameDomain { from, to } => {
            let rename = json!({"command": "lifecycle", "operation": "domain-rename", "from": from, "to": to});
            return vec![add_domain(to), create_key(to), rename];
        }
        Operation::SetForwarding { account, targets, keeps_copy } => json!({
            "command": "forward-set", "address": address_of(account), "targets": targets, "keep_copy": keeps_copy,
        }),
        Operation::SetScript(account, script) => {
            let address = address_of(account);
            let mut requests = put_script(address, SCRIPT_NAME, script);
            requests.push(
                json!({"command": "sieve-activate", "address": address, "name": SCRIPT_NAME}),
            );
            return requests;
        }
        Operation::SetSharedScript(scope, stage, script) => {
            let owner = match scope {
                Scope::Domain(domain) => domain.as_str(),
                _ => "site",
            };
            return put_script(owner, &format!("{stage:?}").to_lowercase(), script);
        }
        Operation::SetVacation(account) => {
            let vacation = json!({"enabled": true, "text": vacation_text(*account)});
            json!({"command": "vacation-set", "address": address_of(account), "vacation": vacation})
        }
        Operation::SetQuota(account, has_quota) => json!({
            "command": "account-quota", "address": address_of(account), "quota_messages": has_quota.then_some(1),
        }),
        Operation::SetSendingHold(account, is_held) => {
            let action = if *is_held { "hold" } else { "release" };
            json!({"command": "sending", "operation": action, "address": address_of(account)})
        }
        Operation::AddRule(rule) => {
            let conditions =
                json!({"header": format!("X-Topic: topic{}", rule.topic), "origin": "any"});
            let action = format!("{:?}", rule.action).to_lowercase();
            let rule =
                json!({"scope": scoped(&rule.scope), "conditions": conditions, "action": action});
            json!({"command": "rule", "operation": "add", "rule": rule})
        }
        Operation::RemoveRule(topic) => {
            json!({"command": "rule", "operation": "remove", "ids": [site.rules[topic].id]})
        }
        Operation::AddJournal(journal) => {
            let mut request = scoped(&journal.scope);
            request["command"] = json!("journal");
            request["operation"] = json!("add");
            request["to"] = named(&journal.archive);
            request
        }
        Operation::ChangeJob(selection, change) => {
            let (change, to) = match change {
                JobChange::Redirect(to) => ("redirect".to_owned(), Some(named(to))),
                _ => (format!("{change:?}").to_lowercase(), None),
            };
            let recipient = selection.recipient.as_ref().map(named);
            json!({"command": "queue-change", "jobs": [selection.job], "change": change, "recipient": recipient, "to": to})
        }
    };
    vec![request]
}

fn add_domain(domain: &str) -> Value {
    json!({"command": "domain-add", "domain": domain, "without_keys": true})
}

/// Keeps the server from generating an RSA key, which takes longer than a run.
fn create_key(domain: &str) -> Value {
    json!({"command": "dkim-create", "domain": domain, "algorithms": ["ed25519"]})
}

fn put_script(address: &str, name: &str, script: &Script) -> Vec<Value> {
    let mut requests = Vec::new();
    let action = match &script.action {
        ScriptAction::Discard => "discard".to_owned(),
        ScriptAction::Reject => "reject \"not wanted\"".to_owned(),
        ScriptAction::File => "fileinto \"Archive\"".to_owned(),
        ScriptAction::Redirect(target) => format!("redirect \"{target}\""),
        ScriptAction::FileShared(_, owner) => {
            requests.push(json!({"command": "delegation", "operation": "share", "owner": owner, "grantee": address}));
            format!("fileinto \"Other Users/{owner}/INBOX\"")
        }
    };
    let text = format!(
        "require [\"fileinto\", \"reject\"];\nif header :is \"X-Topic\" \"topic{}\" {{ {action}; }}\n",
        script.topic
    );
    requests.push(json!({"command": "sieve-put", "owner": address, "name": name, "script": STANDARD.encode(text)}));
    requests
}
