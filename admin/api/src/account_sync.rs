//! Requests and replies of `mailrook account sync` and `mailrook account unlink`.

use crate::{
    AccountSyncOptions, AccountSyncReply, AccountSyncReport, AccountSyncRun, AccountSyncSelection,
    AccountSyncStatus, AccountSyncStep, Secret, audit::some, operation::operations,
};

operations! {
    command: "account-sync" => AccountSync;
    replies: AccountSyncReply in AccountSync { account_sync_reply } => *account_sync_reply;

    /// Request about the sync of accounts from LDAP.
    pub enum AccountSyncRequest {
        /// Starts a sync on this node, and waits a few seconds for its result.
        Start(options: AccountSyncOptions) => {
            operation: write "start" in Ldap;
            call: start -> AccountSyncProgress;
            reply: Pending { id, done, planned } =>
                    AccountSyncProgress::Pending { id, done, planned },
                Run(run) => AccountSyncProgress::Finished(Box::new(run));
            audit: !options.dry_run;
            subject: {
                let mut parts = vec!["from LDAP".to_owned()];
                parts.extend(options.force.then(|| "forced".to_owned()));
                let adopted = options.adopt.iter().map(describe_selection);
                parts.extend(adopted.map(|adopted| format!("adopting {adopted}")));
                parts.extend(options.dry_run.then(|| "dry run".to_owned()));
                Some(parts.join(", "))
            };
            log_name: "account-sync";
        }

        /// Waits a few seconds for the result of a sync that was started on this node.
        Poll { id: String } => {
            operation: read "poll" in Ldap;
            call: poll -> AccountSyncProgress;
            reply: Pending { id, done, planned } =>
                    AccountSyncProgress::Pending { id, done, planned },
                Run(run) => AccountSyncProgress::Finished(Box::new(run));
        }

        /// Shows the result of the last sync.
        Status => {
            operation: read "status" in Ldap;
            call: status -> AccountSyncStatus;
            reply: Status(status) => status;
        }

        /// Traces the lookup of a login name in LDAP and the account directory, and binds if a password
        /// is given.
        Explain {
            login: String,
            #[serde(default)]
            password: Option<Secret>,
        } => {
            operation: read "explain" in Ldap;
            call: explain -> Vec<AccountSyncStep>;
            reply: Explanation(explanation) => explanation;
            audit: password.is_some();
            subject: Some(format!("{login:?}"));
            deadline: None;
        }

        /// Unlinks synced accounts and groups from LDAP, so that the sync no longer changes them.
        Unlink {
            select: AccountSyncSelection,
            #[serde(default)]
            dry_run: bool,
        } => {
            operation: write "unlink" in Ldap;
            call: unlink -> AccountSyncReport;
            reply: Unlinked(unlinked) => unlinked;
            audit: !dry_run;
            subject: Some(describe_selection(select));
            log_name: "account-unlink";
            deadline: None;
        }
    }
}

/// State of a sync that was started or polled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountSyncProgress {
    /// The sync is still running; poll it by `id`.
    Pending { id: String, done: u64, planned: u64 },
    /// The sync has ended.
    Finished(Box<AccountSyncRun>),
}

fn describe_selection(selection: &AccountSyncSelection) -> String {
    match selection {
        AccountSyncSelection::All => "all".to_owned(),
        AccountSyncSelection::Only(addresses) => some(addresses),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{AdminReply, AdminRequest};

    #[test]
    fn syncs_and_password_checks_are_audited_without_the_password() {
        let audited = |mut request: serde_json::Value| {
            request["command"] = json!("account-sync");
            let request: AdminRequest = serde_json::from_value(request).unwrap();
            request.audit_subject().filter(|_| request.is_audited())
        };
        let start = json!({"operation": "start", "force": true, "adopt": "all"});
        assert_eq!(audited(start).unwrap(), "from LDAP, forced, adopting all");
        let explain = json!({"operation": "explain", "login": "a\n", "password": "secret"});
        assert_eq!(audited(explain).unwrap(), "\"a\\n\"");
        assert_eq!(audited(json!({"operation": "start", "dry_run": true})), None);
    }

    #[test]
    fn a_run_is_read_back_with_its_outcome() {
        let run = json!({"id": "1", "node": "n1", "started": "", "finished": "", "dry_run": false,
            "outcome": "completed", "counts": {"account_added": 2, "group_added": 1}});
        let reply = json!({"account_sync_reply": {"run": run}});
        let reply: AdminReply = serde_json::from_value(reply).unwrap();
        let detail = reply.audit_detail().unwrap();
        assert_eq!(detail, "completed; changes: 3, problems: 0");
    }
}
