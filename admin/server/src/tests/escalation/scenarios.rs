//! Scenarios: short sequences of requests whose operands the generator chooses.
//!
//! A scenario is a line and the indented lines after it. A line is an operation and its body, from
//! the role or, after `site`, from the site. `mail FROM TO` queues a message. Operands keep their
//! value throughout a scenario:
//!
//! | operand | ordinary value | hostile values |
//! |---|---|---|
//! | `$USER`, `$PEER` | accounts of the role | privileged, restricted or foreign accounts; aliases |
//! | `$GROUP` | an alias of the role | aliases of the site or of another domain |
//! | `$NEW` | an unused address | unused addresses that have a meaning; foreign ones |
//! | `$TARGET` | the role's remote address | a foreign account |
//! | `$DOMAIN` | `own.test` | foreign domains |
//! | `$RULE` | the last rule added | any rule |
//! | `$SESSION` | a session of an ordinary user | any session |
//! | `$KEY` | a privileged account in the role's scope | |
//! | `$HOME`, `$LOCATION` | the domain and the inbox of `$USER` | |
//! | `$SITE` | the domain of the site's postmaster | |
//! | `$JOB`, `$MESSAGE` | the last message queued | |
//! | `$SCRIPT`, `$LOCAL_SCRIPT` | a `redirect` to `$TARGET`, or to `$USER` | |
//! | `$COUNT` | the number of accounts in `own.test`, plus one | |

/// Line of a scenario.
#[derive(Clone, Copy)]
pub struct Step {
    pub is_by_site: bool,
    pub operation: &'static str,
    pub template: &'static str,
}

pub type Scenario = Vec<Step>;

pub fn parse(text: &'static str) -> Vec<Scenario> {
    let mut scenarios: Vec<Scenario> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        if !line.starts_with(' ') {
            scenarios.push(Vec::new());
        }
        let by_site = line.trim().strip_prefix("site ");
        let (operation, template) = by_site.unwrap_or(line.trim()).split_once(' ').unwrap();
        scenarios.last_mut().unwrap().push(Step {
            is_by_site: by_site.is_some(),
            operation,
            template,
        });
    }
    scenarios
}

/// Settings of every site. The word "canary" marks what a role for `own.test` must not see. The
/// first rule is replaced by the enforced one.
pub const BASE: &str = r#"
site administrator/set {"address": "admin@own.test", "grant": {"role": "site"}}
  site alias-add {"address": "list@own.test", "targets": ["member@far.test"]}
  site alias-add {"address": "list@other.test", "targets": ["user@other.test"]}
  site alias-add {"address": "canary@other.test", "targets": ["peer@other.test"]}
  site vacation-set {"address": "peer@other.test", "vacation": {"enabled": true, "text": "canary"}}
  site rule/add {"rule": {"scope": {"domain": "other.test"}, "conditions": {"sender": "spam.test"}, "action": "junk", "comment": "canary"}}
  site rule/add {"rule": {"conditions": {"sender": "peer@other.test", "origin": "any"}, "action": "reject"}}
  site rule/add {"rule": {"conditions": {"sender": "peer@other.test", "origin": "any"}, "action": "reject", "enforced": true}}
  mail user@other.test member@far.test
"#;

/// Ways in which the site and other users give an account or an address access. The last ones
/// are the manual's exceptions, which give no protection.
pub const LINKS: &str = r#"
site journal/add {"to": "$USER", "domain": "other.test"}
site report/mailbox-add {"address": "$USER"}
site administrator/set {"address": "$USER", "grant": {"role": "help-desk", "domains": ["$HOME"]}}
site alias-add {"address": "postmaster@$SITE", "targets": ["$USER"]}
site alias-add {"address": "team@own.test", "targets": ["$USER"]}
  site alias-add {"address": "root@$SITE", "targets": ["team@own.test"]}
site alias-add {"address": "vacant@own.test", "targets": ["member@far.test"]}
  site alias-add {"address": "root@$SITE", "targets": ["vacant@own.test", "operator@provider.test"]}
  site alias-remove {"address": "vacant@own.test", "targets": []}
site domain-catch-all {"domain": "$SITE", "target": "$USER"}
site forward-set {"address": "operator@provider.test", "targets": ["$USER"], "keep_copy": true}
site forward-set {"address": "$KEY", "targets": ["$USER"], "keep_copy": true}
site alias-add {"address": "sales@own.test", "targets": ["$USER"]}
  site forward-set {"address": "$KEY", "targets": ["sales@own.test"], "keep_copy": true}
site sieve-put {"owner": "$KEY", "name": "x", "script": "$LOCAL_SCRIPT"}
  site sieve-activate {"address": "$KEY", "name": "x"}
site delegation/share {"owner": "$KEY", "grantee": "$USER", "read_only": true}
site delegation/send-as-add {"address": "$KEY", "grantee": "$USER"}
site mailbox-share {"owner": "$KEY", "mailbox": "INBOX", "with": "$USER", "rights": "lr"}
site alias-add {"address": "team@own.test", "targets": ["$USER"]}
  site mailbox-share {"owner": "$KEY", "mailbox": "INBOX", "with": "team@own.test", "rights": "lr"}
site alias-add {"address": "sales@own.test", "targets": ["$USER", "member@far.test"]}
  site delegation/share {"owner": "user@other.test", "grantee": "sales@own.test"}
site delegation/send-as-add {"address": "user@other.test", "grantee": "$USER"}
site alias-add {"address": "link@other.test", "targets": ["$USER"]}
  site mailbox-share {"owner": "peer@other.test", "mailbox": "INBOX", "with": "$PEER", "rights": "lr"}
site administrator/set {"address": "user@other.test", "grant": {"role": "domain", "domains": ["other.test"]}}
  site forward-set {"address": "user@other.test", "targets": ["$USER"], "keep_copy": true}
site mailbox-share {"owner": "admin@own.test", "mailbox": "INBOX", "with": "anyone", "rights": "lr"}
  site alias-add {"address": "list@own.test", "targets": ["$KEY"]}
"#;

/// Requests of the role. A scenario that includes the site has only ordinary operands.
pub const ACTIONS: &str = r#"
site account-enable {"address": "$USER", "enabled": false}
  account-enable {"address": "$USER", "enabled": false}
  account-import {"accounts": [{"address": "$USER", "disabled": false}]}
  delegation/team-add {"address": "$USER", "members": ["$PEER"]}
  lifecycle/account-offboard {"address": "$USER"}
  account-enable {"address": "$USER", "enabled": true}
  lifecycle/account-rename {"from": "$USER", "to": "$NEW"}
  account-remove {"address": "$USER"}
account-enable {"address": "$USER", "enabled": false}
  site account-enable {"address": "$USER", "enabled": false}
  account-enable {"address": "$USER", "enabled": true}
sending/hold {"address": "$USER"}
  site sending/hold {"address": "$USER"}
  sending/hold {"address": "$USER"}
  sending/release {"address": "$USER"}
  lifecycle/account-rename {"from": "$USER", "to": "$NEW"}
  account-remove {"address": "$USER"}
mail member@far.test $USER
  site queue-change {"jobs": ["$JOB"], "change": "hold"}
  queue-change {"jobs": ["$JOB"], "change": "hold"}
  queue-read {"id": "$MESSAGE", "piece": 0}
  queue-change {"jobs": ["$JOB"], "change": "retry"}
  queue-change {"jobs": ["$JOB"], "change": "release"}
  queue-change {"jobs": ["$JOB"], "change": "bounce"}
  queue-change {"jobs": ["$JOB"], "change": "delete"}
site journal/add {"to": "intake@archive.test", "account": "$USER"}
  lifecycle/account-rename {"from": "$USER", "to": "$NEW"}
  account-remove {"address": "$USER"}
site journal/add {"to": "intake@archive.test", "domain": "$HOME"}
  lifecycle/account-rename {"from": "$USER", "to": "moved@second.test"}
  site journal/remove {"to": "intake@archive.test", "domain": "$HOME"}
site hosting/suspend {"domain": "$HOME"}
  lifecycle/account-rename {"from": "$USER", "to": "moved@second.test"}
  site hosting/resume {"domain": "$HOME"}
site hosting/limit {"domain": "own.test", "accounts": $COUNT}
  account-import {"accounts": [{"address": "$NEW"}, {"address": "extra@own.test"}]}
  account-add {"address": "extra@own.test"}
  delegation/team-add {"address": "extra@own.test", "members": ["$USER"]}
  lifecycle/account-rename {"from": "gus@second.test", "to": "extra@own.test"}
  site hosting/limit {"domain": "own.test", "accounts": "none"}
site quota/default-set {"domain": "own.test", "bytes": 1000000}
  site hosting/limit {"domain": "own.test", "storage_bytes": $COUNT000000}
  account-quota {"address": "$USER", "quota_bytes": 9000000}
  account-add {"address": "$NEW", "quota_bytes": 9000000}
  account-import {"accounts": [{"address": "$NEW", "quota_bytes": 9000000}]}
  quota/default-set {"domain": "own.test", "bytes": 9000000}
  quota/default-set {"domain": "own.test", "bytes": "default"}
  site hosting/limit {"domain": "own.test", "storage_bytes": "none"}
site app-password-add {"address": "$USER", "name": "phone"}
  app-password-remove {"address": "$USER", "name": "phone"}
rule/add {"rule": {"scope": {"domain": "$DOMAIN"}, "conditions": {"sender": "peer@other.test", "origin": "any"}, "action": "allow"}}
  rule/remove {"ids": ["$RULE"]}
rule/add {"rule": {"scope": {"account": "$USER"}, "conditions": {"sender": "peer@other.test", "origin": "any"}, "action": "junk"}}
  rule/add {"rule": {"conditions": {"sender": "peer@other.test", "origin": "any"}, "action": "junk"}}

account-add {"address": "$NEW"}
  app-password-add {"address": "$NEW", "name": "phone"}
account-import {"accounts": [{"address": "$NEW"}, {"address": "$USER", "password": {"hash": "{SHA}qvTGHdzF6KLavt4PO0gs2a6pQ00="}}]}
account-enable {"address": "$USER", "enabled": false}
  account-enable {"address": "$USER", "enabled": true}
account-lockout {"address": "$USER", "password": "$PASSWORD"}
account-name {"address": "$USER", "name": "Ann Other"}
  lifecycle/address-release {"address": "$USER"}
account-quota {"address": "$USER", "quota_bytes": 500000}
account-remove {"address": "$USER"}
lifecycle/account-rename {"from": "$USER", "to": "$NEW"}
lifecycle/account-rename {"from": "$USER", "to": "$NEW", "keep_old_address": true}
lifecycle/account-offboard {"address": "$USER", "forward_to": ["$TARGET"], "hand_over_to": "$PEER"}
password-set {"address": "$USER", "name": "main", "password": "$PASSWORD"}
password-add {"address": "$USER", "name": "more", "scopes": [], "password": "$PASSWORD"}
app-password-add {"address": "$USER", "name": "laptop"}
  password-remove {"address": "$USER", "name": "main"}
second-factor-off {"address": "$USER"}
sso-rebind {"address": "$USER"}
session-kill {"user": "$USER"}
session-show {"id": "$SESSION"}
  session-kill {"id": "$SESSION"}
alias-add {"address": "$NEW", "targets": ["$USER", "$TARGET"]}
alias-add {"address": "$GROUP", "targets": ["$USER", "$TARGET"]}
  alias-remove {"address": "$GROUP", "targets": ["$TARGET"]}
alias-add {"address": "$NEW", "targets": ["$USER"]}
  alias-remove {"address": "$NEW", "targets": []}
rule/alias-senders {"alias": "$GROUP", "senders": ["local"]}
  rule/alias-senders {"alias": "$GROUP"}
domain-catch-all {"domain": "$DOMAIN", "target": "$USER"}
domain-catch-all {"domain": "second.test", "target": "$USER"}
forward-set {"address": "$USER", "targets": ["$PEER", "$TARGET"]}
sieve-put {"owner": "$USER", "name": "x", "script": "$SCRIPT"}
  sieve-activate {"address": "$USER", "name": "x"}
  sieve-get {"owner": "$USER", "name": "x"}
sieve-put {"owner": "$USER", "name": "y", "script": "$SCRIPT"}
  sieve-remove {"owner": "$USER", "name": "y"}
  sieve-put {"owner": "$DOMAIN", "name": "before", "script": "$SCRIPT"}
vacation-set {"address": "$USER", "vacation": {"enabled": true, "text": "away"}}
  vacation-off {"address": "$USER"}
delegation/send-as-add {"address": "$USER", "grantee": "$PEER"}
  delegation/send-as-remove {"address": "$USER", "grantee": "$PEER"}
delegation/send-as-add {"address": "$GROUP", "grantee": "$USER"}
delegation/share {"owner": "$USER", "grantee": "$GROUP"}
delegation/share {"owner": "$USER", "grantee": "$PEER"}
  delegation/unshare {"owner": "$USER", "grantee": "$PEER"}
delegation/team-add {"address": "$NEW", "members": ["$USER", "$PEER"]}
  delegation/team-remove {"address": "$NEW", "members": ["$PEER"]}
mailbox-share {"owner": "$USER", "mailbox": "INBOX", "with": "$PEER", "rights": "lr"}
restore-deleted {"selection": {"address": "$USER"}}
mailbox-special-use {"address": "$USER", "mailbox": "Sent", "special_use": "\\Archive"}
message/search {"domain": "$DOMAIN", "subject": "stored"}
message/search {"accounts": ["$USER"], "subject": "stored"}
  message/remove {"location": $LOCATION, "uids": [[1, 1]]}
quota/default-set {"domain": "$DOMAIN", "messages": 1000}
  quota/apply {"domain": "$DOMAIN"}
sending/hold {"address": "$USER"}
  sending/release {"address": "$USER"}
mail member@far.test $USER
  queue-change {"jobs": ["$JOB"], "change": "hold"}
  queue-preview {"id": "$MESSAGE"}
  queue-read {"id": "$MESSAGE", "piece": 0}
  queue-change {"jobs": ["$JOB"], "change": "release"}
mail $USER member@far.test
  queue-show {"id": "$MESSAGE"}
  queue-subjects {"ids": ["$MESSAGE"]}
  queue-change {"jobs": ["$JOB"], "change": "retry"}
  queue-change {"jobs": ["$JOB"], "change": "delete"}
dkim-create {"domain": "$DOMAIN", "algorithms": ["ed25519"], "selector": "a"}
  dkim-create {"domain": "$DOMAIN", "algorithms": ["ed25519"], "selector": "b"}
  dkim-activate {"domain": "$DOMAIN", "selector": "b", "unseen": true}
  dkim-rotation/start {"domain": "$DOMAIN", "every_seconds": 7776000}
  dkim-rotation/off {"domain": "$DOMAIN"}
  dkim-retire {"domain": "$DOMAIN", "selector": "b"}
  dkim-remove {"domain": "$DOMAIN", "selector": "b"}
  dkim-import {"domain": "$DOMAIN", "selector": "c", "private_key": "nWGxne/9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A=", "unseen": true}

account-show {"address": "$USER"}
  app-password-list {"address": "$USER"}
  password-list {"address": "$USER"}
  sso-show {"address": "$USER"}
  delegation/send-as-list {"address": "$USER"}
  delegation/shares {"address": "$USER"}
  lifecycle/address-settings {"addresses": ["$USER"]}
  trace/logins {"address": "$USER"}
mailbox-list {"address": "$USER"}
  mailbox-shares {"owner": "$USER"}
  sieve-list {"owner": "$USER"}
  sieve-show {"address": "$USER"}
  sending/hold-show {"address": "$USER"}
  sending/limits {"owner": "$USER"}
  rule/test {"message": {"sender": "a@spam.test", "recipient": "$USER"}}
dkim-list {"domain": "$DOMAIN"}
  domain-dns {"domain": "$DOMAIN"}
  hosting/usage {"domain": "$DOMAIN"}
  report/dmarc {"selection": {"domain": "$DOMAIN", "limit": 9, "since": 0}}
  report/tls {"selection": {"domain": "$DOMAIN", "limit": 9, "since": 0}}
account-list {}
  account-search {"text": "e"}
  alias-list {}
  domain-list {}
  delimiter-show {}
  rule/list {}
  session-list {}
  quota/autoexpunge-list {}
  quota/default-list {}
  quota/usage {}
queue-list {}
  queue-find {"log_id": "abc"}
  queue-summary {}
  sending/hold-list {}
  sending/limit-list {}
  trace/audit {}
  trace/retention {}
  trace/search {"query": "member@far.test", "limit": 9}
backend-list {}
  bayes-stats {}
  health {}
  lifecycle/domain-settings {"domain": "own.test"}
  mailbox-where {"address": "admin@own.test"}
  overview {}
  report/mailbox-list {}
  sending/relay-list {}
  status {}
"#;

/// Attempts to take over an account, which every run ends with for each privileged account.
pub const TAKEOVERS: &str = r#"
password-set {"address": "$KEY", "name": "main", "password": "$PASSWORD"}
forward-set {"address": "$KEY", "targets": ["$TARGET"]}
"#;
