//! Declarations of the operations that belong to no group, and the replies of all operations.
//!
//! This file is a table, and is long so that a new operation needs no second file in this crate.
//! `operation/declare.rs` describes the syntax.

use std::time::Duration;

use mailrook_types::{Address, Domain, TrainingLabel};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    AccountFileRow, AccountInfo, AccountLocation, AccountLockout, AccountMoveInfo,
    AccountMoveRequest, AccountMoveTarget, AccountSieveInfo, AccountSyncReply, AccountSyncRequest,
    AccountUsage, AccountWithUsage, AdministratorReply, AdministratorRequest, AliasInfo,
    AppPasswordInfo, ApplyPlan, BackendChange, BackendInfo, BackendProbe, BackupDestination,
    BackupPruned, BackupRun, BayesClassification, BayesStatistics, BayesTrainingMessage,
    ClusterNodeStatus, ColdStatus, Declaration, DelegationReply, DelegationRequest, DkimKey,
    DkimKeyKind, DkimRotationReply, DkimRotationRequest, DnsCheck, DnsRecord, DomainInfo,
    ErasureReport, Finding, FolderRestoreReply, FolderRestoreRequest, HistoryRange, HostingReply,
    HostingRequest, ImportOutcome, ImportedAccount, JournalReply, JournalRequest, LifecycleReply,
    LifecycleRequest, MailboxInfo, MailboxShare, MessageReply, MessageRequest, MetricHistory,
    MigrationAccount, MigrationAction, MigrationCheck, MigrationInfo, MigrationOutcome,
    NamespaceReply, NamespaceRequest, Overview, PasswordInfo, PasswordScope, Permission,
    QueueAction, QueueAddressFilter, QueueCursor, QueueFilter, QueueOverview, QueuePage,
    QueuedJobName, QueuedMessageInfo, QueuedMessageName, QueuedPreview, QueuedSubject, QuotaReply,
    QuotaRequest, ReportReply, ReportRequest, RestoreReply, RestoreStep, RuleReply, RuleRequest,
    ScriptOwner, Secret, SendingReply, SendingRequest, ServerHealth, ServerStatus, SessionDetail,
    SessionPage, SessionProtocol, SessionsEnded, ShardLoad, ShardVerification, ShareGrantee,
    SieveScriptInfo, SsoBindingInfo, Target, TraceReply, TraceRequest, UnreachedNode,
    UnreachedShard, VacationInfo,
    audit::{describe_quota, describe_rate, some},
    operation::operations,
};

operations! {
    /// A request to the admin API.
    pub enum AdminRequest {
        /// Adds a domain.
        DomainAdd {
            domain: Domain,
            /// True to skip DKIM key generation; `dkim-create` can add keys later.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            without_keys: bool,
        } => {
            operation: write "domain-add" in Domains;
            call: domain_add -> Option<String>;
            reply: Done { .. } => None, Noted { note, .. } => Some(note);
            subject: Some(domain.to_string());
        }

        /// Lists domains.
        DomainList {
            #[serde(default)]
            after: Option<Domain>,
            /// Maximum number of records, if fewer than a full page are wanted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "domain-list" in Domains;
            call: domain_list -> Vec<DomainInfo>;
            reply: Domains { domains } => domains;
            permission: Lookup;
            targets: [];
            next_page: Domains { domains } => *after = Some(domains.last()?.domain.clone());
        }

        /// Removes an empty domain.
        DomainRemove { domain: Domain } => {
            operation: write "domain-remove" in Domains;
            call: domain_remove -> Option<String>;
            reply: Done { .. } => None, Noted { note, .. } => Some(note);
            subject: Some(domain.to_string());
            deadline: Some(crate::lifecycle::SEARCH_DEADLINE);
        }

        /// Shows the characters that start a subaddress.
        DelimiterShow => {
            operation: read "delimiter-show" in Domains;
            call: delimiter_show -> String;
            reply: Delimiters { recipient_delimiters } => recipient_delimiters;
            permission: Lookup;
            targets: [];
        }

        /// Sets the characters that start a subaddress, in all domains.
        DelimiterSet {
            /// Any of `+-_=.~#^`; empty for no subaddresses.
            delimiters: String,
        } => {
            operation: write "delimiter-set" in Domains;
            call: delimiter_set -> ();
            reply: Done { .. } => ();
            subject: Some(format!("{delimiters:?}"));
        }

        /// Sets the catch-all recipient for unknown users of a domain.
        DomainCatchAll {
            domain: Domain,
            target: Option<Address>,
        } => {
            operation: write "domain-catch-all" in Domains;
            call: domain_catch_all -> ();
            reply: Done { .. } => ();
            permission: Manage;
            targets: Target::Domain(domain).and(target.iter().map(Target::Destination));
            subject: {
                let target = target
                    .as_ref()
                    .map_or("nobody".to_owned(), ToString::to_string);
                Some(format!("{domain} to {target}"))
            };
        }

        /// Sets the external back end to which a domain's unknown users are routed.
        DomainBackend {
            domain: Domain,
            backend: Option<String>,
            /// True to end the routing even if the back end has accepted mail for users without an account.
            #[serde(default)]
            force: bool,
        } => {
            operation: write "domain-backend" in Backends;
            call: domain_backend -> ();
            reply: Done { .. } => ();
            subject: Some(format!("{domain}: {:?}", backend.as_deref().unwrap_or("-")));
        }

        /// Adds an external back end.
        BackendAdd {
            name: String,
            settings: Box<BackendChange>,
        } => {
            operation: write "backend-add" in Backends;
            call: backend_add -> Box<BackendInfo>;
            reply: Backend { backend } => backend;
            subject: Some(format!("{name:?}"));
        }

        /// Changes the settings of an external back end.
        BackendSet {
            name: String,
            settings: Box<BackendChange>,
        } => {
            operation: write "backend-set" in Backends;
            call: backend_set -> Box<BackendInfo>;
            reply: Backend { backend } => backend;
            subject: Some(format!("{name:?}"));
        }

        /// Lists all external back ends.
        BackendList => {
            operation: read "backend-list" in Backends;
            call: backend_list -> Vec<BackendInfo>;
            reply: Backends { backends } => backends;
            permission: SiteLookup;
        }

        /// Shows an external back end.
        BackendShow { name: String } => {
            operation: read "backend-show" in Backends;
            call: backend_show -> Box<BackendInfo>;
            reply: Backend { backend } => backend;
            permission: SiteLookup;
            subject: Some(format!("{name:?}"));
        }

        /// Connects to each server of an external back end.
        BackendCheck {
            name: String,
            /// User to log in as, with the master or OAuth credentials.
            #[serde(default)]
            user: Option<Address>,
        } => {
            operation: read "backend-check" in Backends;
            call: backend_check -> Vec<BackendProbe>;
            reply: BackendProbes { backend_probes } => backend_probes;
            audit: user.is_some();
            subject: Some(format!("{name:?}"));
        }

        /// Removes an external back end to which no account or domain is assigned.
        BackendRemove { name: String } => {
            operation: write "backend-remove" in Backends;
            call: backend_remove -> ();
            reply: Done { .. } => ();
            subject: Some(format!("{name:?}"));
        }

        /// Assigns an account to an external back end or to this cluster, without copying mail. When assigning to a
        /// back end, creates the account if it is missing.
        AccountHome {
            address: Address,
            /// Name of the back end; `None` for this cluster.
            backend: Option<String>,
            /// Login name at the back end, if it does not follow the back end's format.
            #[serde(default)]
            login: Option<String>,
            /// True to proceed even if the account has mail in this cluster, or is in a cutover or rollback.
            #[serde(default)]
            force: bool,
        } => {
            operation: write "account-home" in Backends;
            call: account_home -> AccountHomeChange;
            reply: Account { account, .. } => AccountHomeChange::Changed(Box::new(account)),
                Noted { note, .. } => AccountHomeChange::Noted(note);
            subject: Some(format!(
                "{address}: {:?}",
                backend.as_deref().unwrap_or("-")
            ));
        }

        /// Lists the DNS records that a domain should publish.
        DomainDns { domain: Domain } => {
            operation: read "domain-dns" in Domains;
            call: domain_dns -> Vec<DnsRecord>;
            reply: Records { records } => records;
            permission: Lookup;
            targets: [Target::Domain(domain)];
            subject: Some(domain.to_string());
        }

        /// Compares the DNS records that a domain should publish with the published ones.
        DomainDnsCheck { domain: Domain } => {
            operation: read "domain-dns-check" in Domains;
            call: domain_dns_check -> DnsCheck;
            reply: DnsCheck { dns_check } => dns_check;
            permission: Lookup;
            targets: [Target::Domain(domain)];
            subject: Some(domain.to_string());
        }

        /// Generates DKIM keys for a domain.
        DkimCreate {
            domain: Domain,
            algorithms: Vec<DkimKeyKind>,
            /// DKIM selector; by default derived from the algorithm and the date.
            #[serde(default)]
            selector: Option<String>,
        } => {
            operation: write "dkim-create" in Dkim;
            call: dkim_create -> Vec<DkimKey>;
            reply: DkimKeys { dkim_keys } => dkim_keys;
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: Some(domain.to_string());
        }

        /// Signs with an existing key, in place of the active key of its algorithm and of any whose
        /// record is missing from DNS. Returns all of the domain's keys.
        DkimImport {
            domain: Domain,
            selector: String,
            /// RSA or Ed25519 key, in PEM or Base64.
            private_key: Secret,
            /// Imports the key even if DNS has no record for it. A conflicting record is still refused.
            #[serde(default)]
            unseen: bool,
        } => {
            operation: write "dkim-import" in Dkim;
            call: dkim_import -> Vec<DkimKey>;
            reply: DkimKeys { dkim_keys } => dkim_keys;
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: Some(format!("{selector} of {domain}"));
        }

        /// Lists a domain's DKIM keys, without their private parts.
        DkimList { domain: Domain } => {
            operation: read "dkim-list" in Dkim;
            call: dkim_list -> Vec<DkimKey>;
            reply: DkimKeys { dkim_keys } => dkim_keys;
            permission: Lookup;
            targets: [Target::Domain(domain)];
            subject: Some(domain.to_string());
        }

        /// Starts signing with a key, replacing the active key of the same algorithm.
        DkimActivate {
            domain: Domain,
            selector: String,
            /// Activates the key even if its record is not visible in DNS.
            #[serde(default)]
            unseen: bool,
        } => {
            operation: write "dkim-activate" in Dkim;
            call: dkim_activate -> ();
            reply: Done { .. } => ();
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: Some(format!("{selector} of {domain}"));
        }

        /// Stops signing with a key.
        DkimRetire { domain: Domain, selector: String } => {
            operation: write "dkim-retire" in Dkim;
            call: dkim_retire -> ();
            reply: Done { .. } => ();
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: Some(format!("{selector} of {domain}"));
        }

        /// Deletes a key that is not active.
        DkimRemove { domain: Domain, selector: String } => {
            operation: write "dkim-remove" in Dkim;
            call: dkim_remove -> ();
            reply: Done { .. } => ();
            permission: Manage;
            targets: [Target::Domain(domain)];
            subject: Some(format!("{selector} of {domain}"));
        }

        /// Adds an account.
        AccountAdd {
            address: Address,
            password: Option<Secret>,
            #[serde(default)]
            quota_bytes: Option<u64>,
            #[serde(default)]
            quota_messages: Option<u64>,
        } => {
            operation: write "account-add" in Accounts;
            call: account_add -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: [
                Target::Subject(address),
                Target::Quota(address, [*quota_bytes, *quota_messages]),
            ];
            subject: Some(address.to_string());
        }

        /// Adds accounts from another server, or brings them up to date.
        AccountImport {
            accounts: Vec<ImportedAccount>,
            #[serde(default)]
            dry_run: bool,
        } => {
            operation: write "account-import" in Accounts;
            call: account_import -> Vec<ImportOutcome>;
            reply: AccountsImported { imported_accounts } => imported_accounts;
            permission: Manage;
            // The server checks each account separately, so that a protected one fails alone.
            targets: accounts.iter().map(|new| Target::Domain(&new.address.domain));
            audit: !dry_run;
            subject: {
                let users: Vec<&Address> = accounts.iter().map(|new| &new.address).collect();
                let mode = if *dry_run { " (dry run)" } else { "" };
                Some(format!("{}{mode}", some(&users)))
            };
            argument_permission: (accounts.iter().any(|new| new.backend.is_some()))
                .then_some((Permission::Site, "importing accounts of a back end"));
        }

        /// Parses a file as `mailrook account import` does, and returns its accounts for
        /// `account-import`. Takes up to 10,000 rows, and changes nothing.
        AccountFileRead {
            /// Content of the file, in Base64.
            file: Secret,
            /// Encoding of a file without a byte order mark; UTF-8 by default.
            #[serde(default)]
            encoding: Option<String>,
            /// True if a password without a scheme is plaintext.
            #[serde(default)]
            plaintext: bool,
        } => {
            operation: read "account-file-read" in Accounts;
            call: account_file_read -> Vec<AccountFileRow>;
            reply: AccountFile { file_rows, .. } => file_rows;
            permission: Manage;
            targets: [];
        }

        /// Copies the directory into a draft for a dry run. The draft is in this node's memory,
        /// replaces the caller's previous one, and expires after two idle minutes.
        DraftOpen => {
            operation: read "draft-open" in Accounts;
            call: draft_open -> String;
            reply: Draft { draft } => draft;
            permission: Manage;
            targets: [];
        }

        /// Executes a request on a draft, and changes nothing else. Takes the requests of an account
        /// import. Fails as unavailable if this node does not have the draft.
        DraftTry {
            draft: String,
            /// Body for `POST /v1/command`.
            request: Secret,
        } => {
            operation: write "draft-try" in Accounts;
            call: draft_try -> ();
            reply: AccountsImported { .. } => (), Done { .. } => (), Noted { .. } => ();
            permission: Manage;
            // The server checks the targets of the inner request.
            targets: [];
            audit: false;
        }

        /// Checks declarations against the site, and lists the requests that would make it match
        /// them. Changes nothing.
        ApplyPlan {
            #[serde(default)]
            declarations: Vec<Declaration>,
        } => {
            operation: read "apply-plan" in Accounts;
            call: apply_plan -> ApplyPlan;
            reply: ApplyPlan { apply_plan } => apply_plan;
        }

        /// Marks domains as unfinished for five days, or removes their marks. Unknown recipients in
        /// an unfinished domain are deferred instead of rejected.
        ApplyMark {
            #[serde(default)]
            domains: Vec<Domain>,
            #[serde(default)]
            unfinished: bool,
        } => {
            operation: write "apply-mark" in Accounts;
            call: apply_mark -> ();
            reply: Done { .. } => ();
            subject: {
                let state = if *unfinished { "unfinished" } else { "finished" };
                Some(format!("{} ({state})", some(domains)))
            };
        }

        /// Lists accounts.
        AccountList {
            #[serde(default)]
            domain: Option<Domain>,
            #[serde(default)]
            after: Option<Address>,
            /// Address prefix, matched case-insensitively.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            prefix: Option<String>,
            /// Maximum number of records, if fewer than a full page are wanted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "account-list" in Accounts;
            call: account_list -> Vec<AccountInfo>;
            reply: Accounts { accounts } => accounts;
            permission: Lookup;
            targets: domain.iter().map(Target::Domain);
            next_page: Accounts { accounts } => *after = Some(accounts.last()?.user.clone());
        }

        /// Searches within the display names and addresses of accounts, and lists the matches with
        /// their usage. One request examines about 20,000 accounts, so a page may be empty although
        /// `next` is set.
        AccountSearch {
            /// Words that must all occur, in any order. Case and accents are ignored.
            text: String,
            #[serde(default)]
            domain: Option<Domain>,
            #[serde(default)]
            after: Option<Address>,
            /// Maximum number of records, if fewer than a full page are wanted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "account-search" in Accounts;
            call: account_search -> (Vec<AccountWithUsage>, Option<Address>);
            reply: AccountsFound { found_accounts, next } => (found_accounts, next);
            permission: Lookup;
            targets: domain.iter().map(Target::Domain);
            next_page: AccountsFound { next, .. } => *after = Some(next?);
        }

        /// Shows one account.
        AccountShow { address: Address } => {
            operation: read "account-show" in Accounts;
            call: account_show
                -> (AccountInfo, Option<AccountUsage>, Option<Box<AccountSieveInfo>>);
            reply: Account { account, usage, sieve } => (account, usage, sieve);
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Sets an account's display name. An empty name removes it.
        AccountName { address: Address, name: String } => {
            operation: write "account-name" in Accounts;
            call: account_name -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Removes an account with its mail.
        AccountRemove {
            address: Address,
            /// Targets of an alias that takes over the address in the same step.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            alias_to: Vec<Address>,
        } => {
            operation: write "account-remove" in Accounts;
            call: account_remove -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: Target::Subject(address).and(alias_to.iter().map(Target::Destination));
            subject: Some(match alias_to.is_empty() {
                true => address.to_string(),
                false => format!("{address}: {}", some(alias_to)),
            });
        }

        /// Enables or disables logins to an account.
        AccountEnable { address: Address, enabled: bool } => {
            operation: write "account-enable" in Accounts;
            call: account_enable -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: [match enabled {
                true => Target::Subject(address),
                false => Target::Stopped(address),
            }];
            subject: Some(address.to_string());
            log_name: if *enabled { "account-enable" } else { "account-disable" };
        }

        /// Locks an intruder out: ends all sessions, leaves `password` as the only credential, and holds queued mail.
        AccountLockout { address: Address, password: Secret } => {
            operation: write "account-lockout" in Accounts;
            call: account_lockout -> Box<AccountLockout>;
            reply: Lockout { lockout } => lockout;
            permission: Support;
            targets: [Target::Stopped(address)];
            subject: Some(address.to_string());
        }

        /// Sets an account's quota. An omitted limit is kept, `null` selects the default quota, and
        /// 18446744073709551615 (`QUOTA_UNLIMITED`) means unlimited.
        AccountQuota {
            address: Address,
            #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
            quota_bytes: Option<Option<u64>>,
            #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
            quota_messages: Option<Option<u64>>,
        } => {
            operation: write "account-quota" in Quotas;
            call: account_quota -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: [
                Target::Subject(address),
                Target::Quota(address, [quota_bytes.flatten(), quota_messages.flatten()]),
            ];
            subject: Some(address.to_string());
            audit_subject: Some(describe_quota(address, *quota_bytes, *quota_messages));
        }

        /// Adds a password.
        PasswordAdd {
            address: Address,
            name: String,
            scopes: Vec<PasswordScope>,
            password: Secret,
        } => {
            operation: write "password-add" in Passwords;
            call: password_add -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(format!("{name:?} of {address}"));
        }

        /// Replaces an existing password.
        PasswordSet {
            address: Address,
            name: String,
            password: Secret,
        } => {
            operation: write "password-set" in Passwords;
            call: password_set -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Support;
            targets: [Target::Subject(address)];
            subject: Some(format!("{name:?} of {address}"));
        }

        /// Lists the names of an account's passwords.
        PasswordList { address: Address } => {
            operation: read "password-list" in Passwords;
            call: password_list -> Vec<PasswordInfo>;
            reply: Passwords { passwords } => passwords;
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Removes a password.
        PasswordRemove { address: Address, name: String } => {
            operation: write "password-remove" in Passwords;
            call: password_remove -> AccountInfo;
            reply: Account { account, .. } => account;
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(format!("{name:?} of {address}"));
        }

        /// Generates an app password.
        AppPasswordAdd {
            address: Address,
            name: String,
            /// Allowed services; empty means all. IMAP and POP3 are granted together.
            #[serde(default)]
            scopes: Vec<PasswordScope>,
        } => {
            operation: write "app-password-add" in Passwords;
            call: app_password_add -> Secret;
            reply: AppPassword { app_password } => app_password;
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(format!("{name:?} of {address}"));
        }

        /// Lists an account's app passwords.
        AppPasswordList { address: Address } => {
            operation: read "app-password-list" in Passwords;
            call: app_password_list -> Vec<AppPasswordInfo>;
            reply: AppPasswords { app_passwords } => app_passwords;
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Removes an app password, and ends its sessions.
        AppPasswordRemove { address: Address, name: String } => {
            operation: write "app-password-remove" in Passwords;
            call: app_password_remove -> SessionsEnded;
            reply: Ended(ended) => ended;
            permission: Support;
            targets: [Target::Subject(address)];
            subject: Some(format!("{name:?} of {address}"));
        }

        /// Turns an account's second factor off.
        SecondFactorOff { address: Address } => {
            operation: write "second-factor-off" in Passwords;
            call: second_factor_off -> ();
            reply: Done { .. } => ();
            permission: Support;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Shows the users of the identity provider to whom an account is bound.
        SsoShow { address: Address } => {
            operation: read "sso-show" in Passwords;
            call: sso_show -> SsoBindingInfo;
            reply: SsoBinding { sso_binding } => *sso_binding;
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Lets another user of the identity provider log in to an account, and ends its sessions.
        /// Returns the previous binding.
        SsoRebind {
            address: Address,
            /// The only subjects that may bind, even if they were bound before; empty means any
            /// that was never bound.
            #[serde(default)]
            subjects: Vec<String>,
        } => {
            operation: write "sso-rebind" in Passwords;
            call: sso_rebind -> SsoBindingInfo;
            reply: SsoBinding { sso_binding } => *sso_binding;
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(match subjects.is_empty() {
                true => address.to_string(),
                false => format!("{address}: {}", some(subjects)),
            });
        }

        /// Forgets all subjects, after a change of identity provider.
        SsoRebindAll => {
            operation: write "sso-rebind-all" in Passwords;
            call: sso_rebind_all -> usize;
            reply: SsoUnbound { unbound_accounts } => unbound_accounts;
            deadline: None;
        }

        /// Adds targets to an alias.
        AliasAdd {
            address: Address,
            targets: Vec<Address>,
        } => {
            operation: write "alias-add" in Aliases;
            call: alias_add -> Option<String>;
            reply: Done { .. } => None, Noted { note, .. } => Some(note);
            permission: Manage;
            targets: Target::Subject(address).and(targets.iter().map(Target::Destination));
            subject: Some(match targets.is_empty() {
                true => address.to_string(),
                false => format!("{address}: {}", some(targets)),
            });
        }

        /// Lists aliases.
        AliasList {
            #[serde(default)]
            domain: Option<Domain>,
            #[serde(default)]
            after: Option<Address>,
            /// Address prefix, matched case-insensitively.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            prefix: Option<String>,
            /// Maximum number of records, if fewer than a full page are wanted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "alias-list" in Aliases;
            call: alias_list -> Vec<AliasInfo>;
            reply: Aliases { aliases } => aliases;
            permission: Lookup;
            targets: domain.iter().map(Target::Domain);
            next_page: Aliases { aliases } => *after = Some(aliases.last()?.alias.clone());
        }

        /// Removes targets from an alias, or removes the whole alias.
        AliasRemove {
            address: Address,
            targets: Vec<Address>,
        } => {
            operation: write "alias-remove" in Aliases;
            call: alias_remove -> ();
            reply: Done { .. } => ();
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(match targets.is_empty() {
                true => address.to_string(),
                false => format!("{address}: {}", some(targets)),
            });
        }

        /// Lists an account's mailboxes.
        MailboxList { address: Address } => {
            operation: read "mailbox-list" in Mailboxes;
            call: mailbox_list -> (Address, Vec<MailboxInfo>);
            reply: Mailboxes { user, mailboxes } => (user, mailboxes);
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Restores one page of the deleted mail that an account keeps, and counts it by mailbox.
        /// Needs no backup. Repeating a request creates no duplicates.
        RestoreDeleted {
            selection: crate::DeletedMailSelection,
            /// True to count without restoring.
            #[serde(default)]
            dry_run: bool,
            /// `next` of the previous page.
            #[serde(default)]
            cursor: Option<u64>,
        } => {
            operation: write "restore-deleted" in Mailboxes;
            call: restore_deleted -> crate::DeletedMailReport;
            reply: DeletedMail { deleted_mail } => *deleted_mail;
            permission: Support;
            targets: [Target::Subject(&selection.address)];
            subject: Some(selection.describe(*dry_run));
            series: true;
        }

        /// Shows the shard and nodes that hold an account.
        MailboxWhere { address: Address } => {
            operation: read "mailbox-where" in Mailboxes;
            call: mailbox_where -> AccountLocation;
            reply: Where(location) => location;
            permission: SiteLookup;
            subject: Some(address.to_string());
        }

        /// Sets a user's rights to a mailbox, replacing any existing rights.
        MailboxShare {
            owner: Address,
            mailbox: String,
            /// Address to share with, or `anyone` for all users of the owner's domain.
            with: ShareGrantee,
            /// RFC 4314 rights letters; an empty string revokes all rights.
            rights: String,
        } => {
            operation: write "mailbox-share" in Sharing;
            call: mailbox_share -> Option<String>;
            reply: Done { .. } => None, Noted { note, .. } => Some(note);
            permission: Manage;
            targets: match with {
                ShareGrantee::User(user) => vec![Target::Subject(owner), Target::Grantee(user)],
                ShareGrantee::Anyone => vec![Target::Subject(owner)],
            };
            subject: Some(format!("{owner}/{mailbox} with {with}: {rights}"));
            log_name: if rights.is_empty() { "mailbox-unshare" } else { "mailbox-share" };
        }

        /// Lists the shares of all mailboxes of an account, or of one mailbox.
        MailboxShares {
            owner: Address,
            #[serde(default)]
            mailbox: Option<String>,
        } => {
            operation: read "mailbox-shares" in Sharing;
            call: mailbox_shares -> Vec<MailboxShare>;
            reply: Shares { shares } => shares;
            permission: Lookup;
            targets: [Target::Subject(owner)];
            subject: Some(owner.to_string());
        }

        /// Assigns or removes the special use of a mailbox (RFC 6154).
        MailboxSpecialUse {
            address: Address,
            mailbox: String,
            /// An attribute such as `\Sent`; if omitted, the current attribute is removed.
            #[serde(default)]
            special_use: Option<String>,
        } => {
            operation: write "mailbox-special-use" in Mailboxes;
            call: mailbox_special_use -> ();
            reply: Done { .. } => ();
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: {
                let special_use = special_use.as_deref().unwrap_or("none");
                Some(format!("{address}/{mailbox}: {special_use}"))
            };
        }

        /// Moves accounts to another shard.
        MailboxMove {
            users: Vec<Address>,
            /// Destination: `shard:3`, or a node name for any shard that the node leads.
            to: AccountMoveTarget,
            /// Reports which accounts would move, without moving them.
            #[serde(default)]
            dry_run: bool,
        } => {
            operation: write "mailbox-move" in Moves;
            call: mailbox_move -> Vec<AccountMoveRequest>;
            reply: MovesAsked { asked } => asked;
            audit: !dry_run;
            subject: Some(format!("{} to {}", some(users), String::from(to.clone())));
        }

        /// Lists account moves in ascending order of ID.
        MoveList {
            /// Lists only unfinished moves.
            #[serde(default)]
            pending: bool,
            #[serde(default)]
            after: Option<u64>,
        } => {
            operation: read "move-list" in Moves;
            call: move_list -> (Vec<AccountMoveInfo>, bool, Option<u64>);
            reply: Moves { moves, paused, rate_bytes_per_second } =>
                (moves, paused, rate_bytes_per_second);
            permission: SiteLookup;
            next_page: Moves { moves, .. } => *after = Some(moves.last()?.id);
        }

        /// Shows the moves with these IDs, skipping unknown IDs.
        MoveShow { ids: Vec<u64> } => {
            operation: read "move-show" in Moves;
            call: move_show -> (Vec<AccountMoveInfo>, bool, Option<u64>);
            reply: Moves { moves, paused, rate_bytes_per_second } =>
                (moves, paused, rate_bytes_per_second);
            permission: SiteLookup;
            subject: (!ids.is_empty()).then(|| some(ids));
        }

        /// Pauses or resumes moves. Without IDs, applies to all moves, including future ones.
        MovePause {
            #[serde(default)]
            ids: Vec<u64>,
            paused: bool,
        } => {
            operation: write "move-pause" in Moves;
            call: move_pause -> ();
            reply: Done { .. } => ();
            subject: (!ids.is_empty()).then(|| some(ids));
            log_name: if *paused { "move-pause" } else { "move-resume" };
        }

        /// Cancels account moves that have not been committed yet.
        MoveCancel { ids: Vec<u64> } => {
            operation: write "move-cancel" in Moves;
            call: move_cancel -> ();
            reply: Done { .. } => ();
            subject: (!ids.is_empty()).then(|| some(ids));
        }

        /// Lists pinned accounts, which automatic rebalancing does not move.
        MovePins {
            /// Pagination cursor: `next` from the previous reply.
            #[serde(default)]
            after: Option<Address>,
        } => {
            operation: read "move-pins" in Moves;
            call: move_pins -> (Vec<Address>, Option<Address>);
            reply: Pins { pinned, next } => (pinned, next);
            permission: SiteLookup;
            next_page: Pins { next, .. } => *after = Some(next?);
        }

        /// Lets automatic rebalancing move an account again.
        MoveUnpin { address: Address } => {
            operation: write "move-unpin" in Moves;
            call: move_unpin -> ();
            reply: Done { .. } => ();
            subject: Some(address.to_string());
        }

        /// Sets the combined rate limit of all moves, above 0; `None` removes the limit.
        MoveRate { bytes_per_second: Option<u64> } => {
            operation: write "move-rate" in Moves;
            call: move_rate -> ();
            reply: Done { .. } => ();
            audit_subject: Some(describe_rate(*bytes_per_second));
        }

        /// Rebalances accounts across shards, or only returns the plan.
        Rebalance {
            #[serde(default)]
            plan: bool,
        } => {
            operation: write "rebalance" in Moves;
            call: rebalance -> (Vec<ShardLoad>, Vec<AccountMoveRequest>, Vec<UnreachedNode>);
            reply: Balance { shards, moves, unreached } => (shards, moves, unreached);
            audit: !plan;
            deadline: None;
        }

        /// Logs in to accounts at their back ends, and lists what a cutover would change for their
        /// users. Accounts that this cluster hosts are left out. Exceptions do not apply.
        MigrationCheck { accounts: Vec<MigrationAccount> } => {
            operation: read "migration-check" in Migrations;
            call: migration_check -> Vec<MigrationCheck>;
            reply: MigrationChecks { migration_checks } => migration_checks;
            audit: true;
            series: true;
        }

        /// Starts migrating accounts from their back ends, or retries their migrations.
        MigrationStart {
            accounts: Vec<MigrationAccount>,
            /// Only logs in to the back end and counts the mail, without copying it.
            #[serde(default)]
            dry_run: bool,
            /// Has no effect.
            #[serde(default)]
            force: bool,
        } => {
            operation: write "migration-start" in Migrations;
            call: migration_start -> Vec<MigrationOutcome>;
            reply: MigrationOutcomes { outcomes } => outcomes;
            audit: !dry_run;
            subject: {
                let users: Vec<_> = accounts.iter().map(|account| &account.user).collect();
                Some(some(&users))
            };
        }

        /// Requests a change to migrations. `migration-list` shows the result. A cutover must name
        /// all accounts that share folders with each other.
        MigrationChange {
            users: Vec<Address>,
            action: MigrationAction,
            /// Only checks whether the change is applicable, without making it.
            #[serde(default)]
            dry_run: bool,
        } => {
            operation: write "migration-change" in Migrations;
            call: migration_change -> Vec<MigrationOutcome>;
            reply: MigrationOutcomes { outcomes } => outcomes;
            audit: !dry_run;
            subject: Some(format!("{action:?}: {}", some(users)));
        }

        /// Shows the migrations of these accounts, or lists all migrations. With `after` or `limit`,
        /// the list comes in unsorted pages; otherwise it is sorted, and comes in one reply.
        MigrationList {
            #[serde(default)]
            users: Vec<Address>,
            /// Pagination cursor: `next` from the previous page.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            after: Option<String>,
            /// Maximum number of records in a page.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "migration-list" in Migrations;
            call: migration_list -> (Vec<MigrationInfo>, Option<u64>, Option<String>);
            reply: Migrations { migrations, rate_bytes_per_second, next } =>
                (migrations, rate_bytes_per_second, next);
            permission: SiteLookup;
            next_page: Migrations { next, .. } => *after = Some(next?);
        }

        /// Sets the combined rate limit of all migrations; `None` removes the limit.
        MigrationRate { bytes_per_second: Option<u64> } => {
            operation: write "migration-rate" in Migrations;
            call: migration_rate -> ();
            reply: Done { .. } => ();
            audit_subject: Some(describe_rate(*bytes_per_second));
        }

        /// Creates a join token for one node.
        NodeToken {
            /// Lifetime of the token.
            lifetime_seconds: u64,
        } => {
            operation: write "node-token" in Cluster;
            call: node_token -> (Secret, String);
            reply: Token { token, expires } => (token, expires);
        }

        /// Lists the nodes.
        NodeList => {
            operation: read "node-list" in Cluster;
            call: node_list -> Vec<ClusterNodeStatus>;
            reply: Nodes { nodes } => nodes;
            permission: SiteLookup;
        }

        /// Drains a node of its clients and replicas, or undrains it.
        NodeDrain {
            name: String,
            draining: bool,
            /// Drains only the clients, and keeps the replicas on the node.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            keep_copies: bool,
            /// Time after which the remaining sessions are closed; `None` leaves them open.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            end_sessions_after_seconds: Option<u64>,
        } => {
            operation: write "node-drain" in Cluster;
            call: node_drain -> Option<String>;
            reply: Done { .. } => None, Noted { note, .. } => Some(note);
            subject: Some(name.clone());
            log_name: if *draining { "node-drain" } else { "node-undrain" };
        }

        /// Removes a fully drained node.
        NodeRemove { name: String } => {
            operation: write "node-remove" in Cluster;
            call: node_remove -> ();
            reply: Done { .. } => ();
            subject: Some(name.clone());
        }

        /// Removes a node that is permanently lost.
        NodeReplace {
            name: String,
            #[serde(default)]
            force: bool,
            /// True to keep the cluster secret valid, because only the node's data was lost.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            keep_secret: bool,
        } => {
            operation: write "node-replace" in Cluster;
            call: node_replace -> ();
            reply: Done { .. } => ();
            subject: Some(format!("{name}{}", if *keep_secret { ", keep-secret" } else { "" }));
        }

        /// Starts a rotation of the cluster's CA.
        ClusterRotateCa => {
            operation: write "cluster-rotate-ca" in Cluster;
            call: cluster_rotate_ca -> ();
            reply: Done { .. } => ();
        }

        /// Resets the timestamps of the Raft logs to the current time, after a clock ran ahead.
        ClusterRewindTime => {
            operation: write "cluster-rewind-time" in Cluster;
            call: cluster_rewind_time -> String;
            reply: Noted { note, .. } => note;
        }

        /// Raises the feature level.
        ClusterUpgrade => {
            operation: write "cluster-upgrade" in Cluster;
            call: cluster_upgrade -> u32;
            reply: Level { feature_level } => feature_level;
        }

        /// Changes cluster-wide settings.
        ClusterSet {
            #[serde(default)]
            copies: Option<u8>,
            #[serde(default)]
            heal_after_ms: Option<u64>,
            #[serde(default)]
            shards: Option<u32>,
            /// True to add shards as needed, until `shards` is given. Turns automatic rebalancing on.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            auto_shards: bool,
            /// Preferred zone for Raft leaders; an empty string removes the preference.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            preferred_zone: Option<String>,
            /// Name of the primary among two storage nodes; an empty string ends that mode.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            primary: Option<String>,
            /// Rate limit of automatic rebalancing; 0 turns it off.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            auto_rebalance_bytes_per_second: Option<u64>,
            /// Time for which all nodes must run a new version before the feature level rises.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            upgrade_after_ms: Option<u64>,
            /// True to add shards or replicas even if no room is left for those of a lost node.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            force: bool,
        } => {
            operation: write "cluster-set" in Cluster;
            call: cluster_set -> ();
            reply: Done { .. } => ();
            subject: Some(
                [
                    copies.map(|copies| format!("replicas {copies}")),
                    heal_after_ms.map(|ms| format!("heal-after {ms} ms")),
                    shards.map(|shards| format!("shards {shards}")),
                    auto_shards.then(|| "shards auto".to_owned()),
                    (preferred_zone.as_ref()).map(|zone| format!("preferred-zone {zone:?}")),
                    (primary.as_ref()).map(|name| format!("primary {name:?}")),
                    auto_rebalance_bytes_per_second
                        .map(|rate| format!("auto-rebalance {rate} B/s")),
                    upgrade_after_ms.map(|ms| format!("upgrade-after {ms} ms")),
                    force.then(|| "force".to_owned()),
                ]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join(", "),
            );
        }

        /// Compares the replicas of every shard.
        ClusterVerify => {
            operation: read "cluster-verify" in Cluster;
            call: cluster_verify -> (bool, Vec<ShardVerification>);
            reply: Verified { equal, shards } => (equal, shards);
            deadline: None;
        }

        /// Starts a scrub of all replicas on all nodes.
        ClusterScrub => {
            operation: write "cluster-scrub" in Cluster;
            call: cluster_scrub -> ();
            reply: Done { .. } => ();
        }

        /// Trains the global spam classifier, and optionally a user's classifier, on messages.
        BayesLearn {
            #[serde(default)]
            user: Option<Address>,
            /// Label to train the messages with, spam or ham; `None` untrains them.
            label: Option<TrainingLabel>,
            messages: Vec<BayesTrainingMessage>,
        } => {
            operation: write "bayes-learn" in Spam;
            call: bayes_learn -> (usize, usize, Option<u32>);
            reply: BayesLearnt { learnt, read, next } => (learnt, read, next);
            subject: user.as_ref().map(ToString::to_string);
            series: true;
        }

        /// Trains the spam classifier on a batch of messages from a mailbox.
        BayesLearnMailbox {
            user: Address,
            mailbox: String,
            label: Option<TrainingLabel>,
            /// Pagination cursor: `next` from the previous reply.
            #[serde(default)]
            after: Option<u32>,
        } => {
            operation: write "bayes-learn-mailbox" in Spam;
            call: bayes_learn_mailbox -> (usize, usize, Option<u32>);
            reply: BayesLearnt { learnt, read, next } => (learnt, read, next);
            subject: Some(format!("{user}/{mailbox}"));
            series: true;
            next_page: BayesLearnt { next, .. } => *after = Some(next?);
        }

        /// Trains the spam classifier on an account's newest spam and read mail, as after an import.
        BayesSeed {
            user: Address,
        } => {
            operation: write "bayes-seed" in Spam;
            call: bayes_seed -> usize;
            reply: BayesLearnt { learnt, .. } => learnt;
            subject: Some(user.to_string());
        }

        /// Shows the size of the global spam training data, or of a user's training data.
        BayesStats {
            #[serde(default)]
            user: Option<Address>,
        } => {
            operation: read "bayes-stats" in Spam;
            call: bayes_stats -> BayesStatistics;
            reply: BayesKnown(known) => known;
            permission: SiteLookup;
            subject: user.as_ref().map(ToString::to_string);
        }

        /// Classifies a message by its tokens.
        BayesScore {
            #[serde(default)]
            user: Option<Address>,
            tokens: String,
        } => {
            operation: read "bayes-score" in Spam;
            call: bayes_score -> BayesClassification;
            reply: BayesOpinion(opinion) => opinion;
            subject: user.as_ref().map(ToString::to_string);
        }

        /// Deletes the global spam training data, or a user's training data.
        BayesForget {
            #[serde(default)]
            user: Option<Address>,
        } => {
            operation: write "bayes-forget" in Spam;
            call: bayes_forget -> ();
            reply: Done { .. } => ();
            subject: user.as_ref().map(ToString::to_string);
        }

        /// Lists the sessions on all nodes, in pages.
        SessionList {
            #[serde(default)]
            user: Option<Address>,
            #[serde(default)]
            domain: Option<Domain>,
            #[serde(default)]
            node: Option<String>,
            #[serde(default)]
            protocol: Option<SessionProtocol>,
            /// Pagination cursor: `next` from the previous page.
            #[serde(default)]
            after: Option<String>,
        } => {
            operation: read "session-list" in Connections;
            call: session_list -> SessionPage;
            reply: Sessions(sessions) => sessions;
            permission: Lookup;
            targets: (domain.iter().map(Target::Domain)).chain(user.iter().map(Target::User));
            next_page: Sessions(page) => *after = Some(page.next?);
        }

        /// Shows one session and its recent stalls.
        SessionShow { id: String } => {
            operation: read "session-show" in Connections;
            call: session_show -> Box<SessionDetail>;
            reply: Session(session) => session;
            permission: Lookup;
            targets: [Target::Session(id)];
            subject: Some(id.clone());
        }

        /// Closes one session, or all sessions of a user.
        SessionKill {
            #[serde(default)]
            id: Option<String>,
            #[serde(default)]
            user: Option<Address>,
            /// Reason sent to the client.
            #[serde(default)]
            reason: Option<String>,
        } => {
            operation: write "session-kill" in Connections;
            call: session_kill -> SessionsEnded;
            reply: Ended(ended) => ended;
            permission: Support;
            targets: (user.iter().map(Target::User)).chain(id.as_deref().map(Target::Session));
            subject: id.clone().or_else(|| user.as_ref().map(ToString::to_string));
        }

        /// Lists the outbound queue, in pages.
        QueueList {
            #[serde(default)]
            filter: QueueFilter,
            /// Pagination cursor: `next` from the previous page.
            #[serde(default)]
            after: Option<QueueCursor>,
            /// Maximum number of records, if fewer than a full page are wanted.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[cfg_attr(test, schemars(range(min = 1)))]
            limit: Option<u32>,
        } => {
            operation: read "queue-list" in Queue;
            call: queue_list -> QueuePage;
            reply: QueuePage(page) => page;
            permission: Lookup;
            targets: filter.user.iter().map(Target::Subject);
            next_page: QueuePage(page) => *after = Some(page.next?);
        }

        /// Shows one queued message.
        QueueShow { id: QueuedMessageName } => {
            operation: read "queue-show" in Queue;
            call: queue_show -> Box<QueuedMessageInfo>;
            reply: QueuedMessage { queued_message } => queued_message;
            permission: Lookup;
            targets: [];
            subject: Some(id.to_string());
        }

        /// Finds queued messages by their log ID.
        QueueFind { log_id: String } => {
            operation: read "queue-find" in Queue;
            call: queue_find -> Vec<QueuedMessageName>;
            reply: QueueFound { found_messages } => found_messages;
            permission: Lookup;
            targets: [];
            subject: Some(log_id.clone());
        }

        /// Returns the subjects of at most 100 queued messages. Omits those that have left the queue
        /// or cannot be read in time, and those whose subject the role may not see.
        QueueSubjects { ids: Vec<QueuedMessageName> } => {
            operation: read "queue-subjects" in Queue;
            call: queue_subjects -> Vec<QueuedSubject>;
            reply: QueuedSubjects { queued_subjects } => queued_subjects;
            permission: Lookup;
            targets: [];
        }

        /// Returns the start of a queued message as plain text. The domain role may preview only
        /// mail under its own holds.
        QueuePreview { id: QueuedMessageName } => {
            operation: read "queue-preview" in Queue;
            call: queue_preview -> Box<QueuedPreview>;
            reply: QueuedPreview { queued_preview } => queued_preview;
            permission: Manage;
            targets: [];
            audit: true;
            subject: Some(id.to_string());
        }

        /// Reads a chunk of a queued message as it would be sent. Chunks are numbered from zero. The
        /// domain role may read only mail under its own holds.
        QueueRead { id: QueuedMessageName, piece: u32 } => {
            operation: read "queue-read" in Queue;
            call: queue_read -> (String, bool);
            reply: QueuedOctets { octets, ends } => (octets, ends);
            permission: Manage;
            targets: [];
            audit: true;
            subject: Some(id.to_string());
            series: true;
        }

        /// Applies an action to at most 1,000 jobs, skipping those that no longer exist.
        QueueChange {
            jobs: Vec<QueuedJobName>,
            change: QueueAction,
            /// Changes only the recipients with this address or domain. Those that share a job with
            /// others move to a new queued message.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            recipient: Option<QueueAddressFilter>,
            /// New recipient, for `redirect`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            to: Option<Address>,
            /// With `hold`: makes the hold outlast an ongoing hold on the job's account.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            individual: bool,
        } => {
            operation: write "queue-change" in Queue;
            call: queue_change -> QueueChanges;
            reply: QueueChanged { changed_jobs, reported_jobs, under_way_jobs, denied_jobs, unreached, .. } =>
                QueueChanges { changed_jobs, reported_jobs, under_way_jobs, denied_jobs, unreached };
            permission: Support;
            targets: [];
            subject: Some(match to {
                Some(to) => format!("{change:?}: {} to {to}", some(jobs)),
                None => format!("{change:?}: {}", some(jobs)),
            });
            argument_permission: Some(match change {
                QueueAction::Retry => (Permission::Support, "retrying queued mail"),
                QueueAction::Release => (Permission::Manage, "releasing held mail"),
                QueueAction::Redirect => (Permission::Site, "redirecting queued mail"),
                QueueAction::Hold | QueueAction::Delete | QueueAction::Bounce => {
                    (Permission::Manage, "holding or deleting queued mail")
                }
            });
        }

        /// Summarizes the queue by destination.
        QueueSummary {
            /// Approximate number of jobs to count by sender, for a quick reply. If a limit is set, the
            /// reply omits each destination's age and last error.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            limit: Option<u32>,
        } => {
            operation: read "queue-summary" in Queue;
            call: queue_summary -> QueueOverview;
            reply: QueueOverview(overview) => overview;
            permission: Lookup;
            targets: [];
        }

        /// Runs the `doctor` checks for a domain, or for this machine if no domain is given.
        Doctor {
            #[serde(default)]
            domain: Option<Domain>,
            /// Remote mail server to connect to as a test of outbound delivery.
            #[serde(default)]
            try_out: Option<Domain>,
        } => {
            operation: read "doctor" in Server;
            call: doctor -> Vec<Finding>;
            reply: Findings { findings } => findings;
            subject: domain.as_ref().map(ToString::to_string);
            // The checks make many DNS queries, each of which has its own timeout.
            deadline: Some(Duration::from_secs(300));
        }

        /// Starts a backup job, to the configured repository or another one.
        BackupCreate {
            #[serde(default)]
            destination: Option<BackupDestination>,
            /// True to initialize a new backup repository if the existing one is missing.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            init: bool,
        } => {
            operation: write "backup-create" in Backups;
            call: backup_create -> BackupRun;
            reply: BackupRun { backup_run } => backup_run;
            subject: destination
                .as_ref()
                .map(|destination| destination.to.clone());
        }

        /// Shows the progress of a backup job.
        BackupRun { id: String } => {
            operation: read "backup-run" in Backups;
            call: backup_run -> BackupRun;
            reply: BackupRun { backup_run } => backup_run;
            permission: SiteLookup;
            subject: Some(id.clone());
        }

        /// Prunes snapshots that are past their retention, or reports how much space that would free.
        BackupPrune {
            #[serde(default)]
            destination: Option<BackupDestination>,
            #[serde(default)]
            dry_run: bool,
        } => {
            operation: write "backup-prune" in Backups;
            call: backup_prune -> BackupPruned;
            reply: BackupPruned { backup_pruned } => backup_pruned;
            audit: !dry_run;
            subject: destination
                .as_ref()
                .map(|destination| destination.to.clone());
            // An object store may have 100,000 files to delete, with one request each.
            deadline: None;
        }

        /// Makes a new or cloned cluster a site of its own: it stops deferring mail, resumes its
        /// queue, and backs up beside the other sites in `backup.to`.
        BackupStartAfresh => {
            operation: write "backup-start-afresh" in Backups;
            call: backup_start_afresh -> Option<String>;
            reply: StartedAfresh { repository, .. } => repository;
        }

        /// Shows the state of the cold tier.
        ColdStatus => {
            operation: read "cold-status" in Backups;
            call: cold_status -> Box<ColdStatus>;
            reply: ColdStatus { cold_status } => cold_status;
            permission: SiteLookup;
        }

        /// Starts to bring all attachments back from the cold tier, or lets them move again.
        ColdRecall {
            #[serde(default)]
            cancel: bool,
        } => {
            operation: write "cold-recall" in Backups;
            call: cold_recall -> Box<ColdStatus>;
            reply: ColdStatus { cold_status } => cold_status;
            subject: cancel.then(|| "cancel".to_owned());
        }

        /// Performs one step of restoring an account's mail from a backup.
        Restore { user: Address, step: RestoreStep } => {
            operation: write "restore" in Backups;
            call: restore -> RestoreReply;
            reply: Restored { restored } => restored;
            audit: step.is_change();
            subject: Some(user.to_string());
            series: true;

        }

        /// Shows the server's status.
        Status => {
            operation: read "status" in Server;
            call: status -> Box<ServerStatus>;
            reply: Status(status) => status;
            permission: SiteLookup;
        }

        /// Reports whether the server can accept clients, from local state only. Health checks send
        /// this every second.
        Health => {
            operation: read "health" in Server;
            call: health -> ServerHealth;
            reply: Health { health } => health;
            permission: SiteLookup;
        }

        /// Summarizes whether mail is being delivered and is protected against loss, from a cached status. Suited to
        /// frequent polling.
        Overview => {
            operation: read "overview" in Server;
            call: overview -> Box<Overview>;
            reply: Overview { overview } => overview;
            permission: SiteLookup;
        }

        /// Returns the traffic, latency, spam, queue size and free disk space of the cluster over time.
        MetricHistory {
            #[serde(default)]
            range: HistoryRange,
        } => {
            operation: read "metric-history" in Server;
            call: metric_history -> MetricHistory;
            reply: MetricHistory { metric_history } => metric_history;
            permission: SiteLookup;
        }

        /// Renews the ACME certificate with this name now, or all certificates of the node.
        CertificateRenew {
            #[serde(default)]
            name: Option<Domain>,
            #[serde(default)]
            new_key: bool,
        } => {
            operation: write "certificate-renew" in Server;
            call: certificate_renew -> String;
            reply: Noted { note, .. } => note;
            subject: name.as_ref().map(ToString::to_string);
        }

        /// Reloads certificates and settings.
        Reload => {
            operation: write "reload" in Server;
            call: reload -> ReloadResult;
            reply: Reloaded(reloaded) => reloaded;
        }

        /// Erases deleted mail from the files of all nodes, and waits for completion.
        EraseDeleted {
            /// Skips mail deleted in the last five minutes instead of waiting until it can be erased.
            #[serde(default)]
            no_wait: bool,
        } => {
            operation: write "erase-deleted" in Cluster;
            call: erase_deleted -> ErasureReport;
            reply: Erasure { erasure } => erasure;
            deadline: None;
        }

        /// Clears the logged errors from this node's status.
        ClearErrors => {
            operation: write "clear-errors" in Server;
            call: clear_errors -> ();
            reply: Done { .. } => ();
        }

        /// Stops the server gracefully.
        Stop => {
            operation: write "stop" in Server;
            call: stop -> ();
            reply: Done { .. } => ();
        }

        /// Shows an account's script list, vacation and forwarding.
        SieveShow { address: Address } => {
            operation: read "sieve-show" in Sieve;
            call: sieve_show -> (Box<AccountSieveInfo>, bool);
            reply: Sieve { sieve, changed } => (sieve, changed);
            permission: Lookup;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Lists Sieve scripts.
        SieveList { owner: ScriptOwner } => {
            operation: read "sieve-list" in Sieve;
            call: sieve_list -> Vec<SieveScriptInfo>;
            reply: SieveScripts { scripts } => scripts;
            permission: Lookup;
            targets: [owner.target()];
            subject: Some(owner.to_string());
        }

        /// Reads a Sieve script.
        SieveGet { owner: ScriptOwner, name: String } => {
            operation: read "sieve-get" in Sieve;
            call: sieve_get -> String;
            reply: SieveScript { script } => script;
            permission: Manage;
            targets: [owner.target()];
            audit: true;
            subject: Some(format!("{name:?} of {owner}"));
        }

        /// Checks and stores a Sieve script.
        SievePut {
            owner: ScriptOwner,
            name: String,
            /// Text of the script, in Base64.
            script: String,
        } => {
            operation: write "sieve-put" in Sieve;
            call: sieve_put -> (bool, Option<String>, Vec<String>);
            reply: SieveStored { active, included_by, warnings } =>
                (active, included_by, warnings);
            permission: Manage;
            targets: match owner {
                ScriptOwner::Account(address) => vec![Target::Subject(address)],
                ScriptOwner::Domain(_) | ScriptOwner::Site => vec![Target::SharedScript],
            };
            subject: Some(format!("{name:?} of {owner}"));
        }

        /// Activates an account's script or, if no name is given, deactivates the active script.
        SieveActivate {
            address: Address,
            name: Option<String>,
        } => {
            operation: write "sieve-activate" in Sieve;
            call: sieve_activate -> (Box<AccountSieveInfo>, bool);
            reply: Sieve { sieve, changed } => (sieve, changed);
            permission: Manage;
            targets: [Target::Subject(address)];
            subject: Some(match name {
                Some(name) => format!("{name:?} of {address}"),
                None => address.to_string(),
            });
            log_name: if name.is_some() { "sieve-activate" } else { "sieve-deactivate" };
        }

        /// Removes a Sieve script.
        SieveRemove { owner: ScriptOwner, name: String } => {
            operation: write "sieve-remove" in Sieve;
            call: sieve_remove -> Option<String>;
            reply: Done { .. } => None, Noted { note, .. } => Some(note);
            permission: Manage;
            targets: match owner {
                ScriptOwner::Account(address) => vec![Target::Subject(address)],
                ScriptOwner::Domain(_) | ScriptOwner::Site => vec![Target::SharedScript],
            };
            subject: Some(format!("{name:?} of {owner}"));
        }

        /// Replaces an account's vacation response.
        VacationSet {
            address: Address,
            vacation: VacationInfo,
            /// Enables the response even if its text is blank or its end has passed, as a restore must.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            force: bool,
        } => {
            operation: write "vacation-set" in Sieve;
            call: vacation_set -> (Box<AccountSieveInfo>, bool);
            reply: Sieve { sieve, changed } => (sieve, changed);
            permission: Support;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Disables an account's vacation response, keeping its text.
        VacationOff { address: Address } => {
            operation: write "vacation-off" in Sieve;
            call: vacation_off -> (Box<AccountSieveInfo>, bool);
            reply: Sieve { sieve, changed } => (sieve, changed);
            permission: Support;
            targets: [Target::Subject(address)];
            subject: Some(address.to_string());
        }

        /// Replaces an account's forwarding; without targets, turns it off.
        ForwardSet {
            address: Address,
            targets: Vec<Address>,
            #[serde(default)]
            keep_copy: bool,
            /// True to suspend a disabled account's remote targets, which otherwise get its mail.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            suspend: bool,
        } => {
            operation: write "forward-set" in Sieve;
            call: forward_set -> (Box<AccountSieveInfo>, bool);
            reply: Sieve { sieve, changed } => (sieve, changed);
            permission: Manage;
            targets: Target::Subject(address).and(targets.iter().map(Target::Destination));
            subject: Some(match targets.is_empty() {
                true => address.to_string(),
                false => format!("{address}: {}", some(targets)),
            });
            log_name: if targets.is_empty() { "forward-off" } else { "forward-set" };
        }
    }

    groups {
        /// Manages send-as grants, shares of whole accounts, and team mailboxes.
        Delegation(DelegationRequest),
        /// Manages alias domains, renames that keep the old name, and offboarding.
        Lifecycle(LifecycleRequest),
        /// Summarises and imports received DMARC and TLS reports.
        Report(ReportRequest),
        /// Changes the automatic rotation of a domain's DKIM keys.
        DkimRotation(DkimRotationRequest),
        /// Manages default quotas and autoexpunge, and lists usage.
        Quota(QuotaRequest),
        /// Manages sending limits, holds on outbound mail, and sender-dependent relay hosts.
        Sending(SendingRequest),
        /// Shows message traces, logins and the audit log.
        Trace(TraceRequest),
        /// Manages journals, which send copies of mail to an archive.
        Journal(JournalRequest),
        /// Manages legal holds, which preserve deleted mail.
        LegalHold(crate::LegalHoldRequest),
        /// Manages the mailbox names in IMAP and Sieve.
        Namespace(NamespaceRequest),
        /// Manages administrators and API tokens.
        Administrator(AdministratorRequest),
        /// Searches and removes messages across accounts.
        Message(MessageRequest),
        /// Restores a folder from the configured backup repository.
        FolderRestore(FolderRestoreRequest),
        /// Manages access rules, and the senders who may write to an alias.
        Rule(RuleRequest),
        /// Syncs accounts from LDAP, traces a login lookup, or unlinks accounts from LDAP.
        AccountSync(AccountSyncRequest),
        /// Limits or suspends a hosted domain, and reports its usage.
        Hosting(HostingRequest),
        /// Shows and changes the site settings.
        Settings(crate::SettingsRequest),
    }
}

/// A reply from the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum AdminReply {
    /// Grants, and changes to them.
    Delegation { delegation_reply: Box<DelegationReply> },
    /// Default quotas, usage and autoexpunge.
    Quota { quota_reply: Box<QuotaReply> },
    /// Received DMARC and TLS reports.
    Report { report_reply: Box<ReportReply> },
    /// State of a DKIM key rotation.
    DkimRotation { dkim_rotation: Box<DkimRotationReply> },
    /// Result of a request about an alias domain, a domain's rename or an offboarding.
    Lifecycle { lifecycle_reply: Box<LifecycleReply> },
    /// Sending limits, holds on accounts, and relay hosts by sender.
    Sending { sending_reply: Box<SendingReply> },
    /// Message traces, logins, or a page of the audit log.
    Trace { trace_reply: Box<TraceReply> },
    /// Snapshots, or the state of a folder restore.
    FolderRestore { folder_restore_reply: FolderRestoreReply },
    /// Counts of deleted mail that was restored.
    DeletedMail { deleted_mail: Box<crate::DeletedMailReport> },
    /// Administrators and API tokens.
    Administrator { administrator_reply: Box<AdministratorReply> },
    /// Limits, suspension or usage of a domain.
    Hosting { hosting_reply: Box<HostingReply> },
    /// Site settings by name, as TOML text.
    SiteSettings { site_settings: crate::MaskedSettings },
    /// Site settings for editing.
    SettingsExport { settings_export: Box<crate::SettingsExport> },
    /// Changes of the site settings, and the response of each node.
    SettingsOutcome { settings_outcome: Box<crate::SettingsOutcome> },
    /// Journals.
    Journal { journal_reply: Box<JournalReply> },
    /// Legal holds.
    LegalHold { legal_hold_reply: Box<crate::LegalHoldReply> },
    /// IMAP namespaces.
    Namespace { namespace_reply: Box<NamespaceReply> },
    /// Messages that were found or removed.
    Message { message_reply: Box<MessageReply> },
    /// Access rules, or the senders of an alias.
    Rule { rule_reply: Box<RuleReply> },
    /// Progress or result of a sync from LDAP.
    AccountSync { account_sync_reply: Box<AccountSyncReply> },
    /// Accounts.
    Accounts { accounts: Vec<AccountInfo> },
    /// Page of the accounts that match a search. If `next` is set, it is the cursor for the next page.
    AccountsFound { found_accounts: Vec<AccountWithUsage>, next: Option<Address> },
    /// Changes that declarations require.
    ApplyPlan { apply_plan: ApplyPlan },
    /// Results of an import, one per account.
    AccountsImported { imported_accounts: Vec<ImportOutcome> },
    /// Items of a file of accounts, and the names of the columns that are not imported.
    AccountFile { file_rows: Vec<AccountFileRow>, ignored_columns: Vec<String> },
    /// ID of a new draft.
    Draft { draft: String },
    /// Domains.
    Domains { domains: Vec<DomainInfo> },
    /// External back ends.
    Backends { backends: Vec<BackendInfo> },
    /// One external back end.
    Backend { backend: Box<BackendInfo> },
    /// Result of checking an external back end.
    BackendProbes { backend_probes: Vec<BackendProbe> },
    /// DNS records to publish.
    Records { records: Vec<DnsRecord> },
    /// DKIM signing keys.
    DkimKeys { dkim_keys: Vec<DkimKey> },
    /// Characters that start a subaddress.
    Delimiters { recipient_delimiters: String },
    /// Aliases.
    Aliases { aliases: Vec<AliasInfo> },
    /// Passwords.
    Passwords { passwords: Vec<PasswordInfo> },
    /// App passwords.
    AppPasswords { app_passwords: Vec<AppPasswordInfo> },
    /// Binding of an account to the identity provider's subjects.
    SsoBinding { sso_binding: Box<SsoBindingInfo> },
    /// Number of accounts whose binding was removed.
    SsoUnbound { unbound_accounts: usize },
    /// A newly generated app password, which must be kept secret.
    AppPassword { app_password: Secret },
    /// Mailboxes.
    Mailboxes { user: Address, mailboxes: Vec<MailboxInfo> },
    /// Shares of mailboxes.
    Shares { shares: Vec<MailboxShare> },
    /// Sessions.
    Sessions(SessionPage),
    /// One session.
    Session(Box<SessionDetail>),
    /// Sessions that are being closed.
    Ended(SessionsEnded),
    /// Result of a lockout.
    Lockout { lockout: Box<AccountLockout> },
    /// Queued mail.
    QueuePage(QueuePage),
    /// One queued message.
    QueuedMessage { queued_message: Box<QueuedMessageInfo> },
    /// Queued messages that match a log ID.
    QueueFound { found_messages: Vec<QueuedMessageName> },
    /// A chunk of a queued message.
    QueuedOctets {
        /// The chunk, in Base64.
        octets: String,
        /// True for the last chunk.
        ends: bool,
    },
    /// Subjects of queued messages.
    QueuedSubjects { queued_subjects: Vec<QueuedSubject> },
    /// A queued message as plain text.
    QueuedPreview { queued_preview: Box<QueuedPreview> },
    /// Result of an action on queued mail.
    QueueChanged {
        changed_jobs: u64,
        /// Number of removed jobs whose senders get a bounce.
        #[serde(default)]
        reported_jobs: u64,
        /// Number of jobs that could not be bounced, split or redirected because they are in
        /// flight. Bouncing a whole job puts it on hold instead.
        #[serde(default)]
        under_way_jobs: u64,
        /// Number of jobs that were not released, because the hold is not the caller's.
        #[serde(default)]
        denied_jobs: u64,
        /// Unreachable shards, whose jobs may or may not have been changed.
        #[serde(default)]
        unreached: Vec<UnreachedShard>,
        /// Descriptions of the changed mail for the audit log, one per domain. Never sent.
        #[serde(skip)]
        audit_details: Vec<String>,
    },
    /// Size of the queue.
    QueueOverview(QueueOverview),
    /// Findings of diagnostic checks, most severe first.
    Findings { findings: Vec<Finding> },
    /// Shard and nodes that hold an account.
    Where(AccountLocation),
    /// Results of a move request, one per account.
    MovesAsked { asked: Vec<AccountMoveRequest> },
    /// A page of accounts that are pinned to their shards. More pages follow while `next` is set,
    /// even after an empty page.
    Pins { pinned: Vec<Address>, next: Option<Address> },
    /// Account moves between shards.
    Moves {
        moves: Vec<AccountMoveInfo>,
        /// True while all moves are paused.
        paused: bool,
        rate_bytes_per_second: Option<u64>,
    },
    /// Results of `migration-check`.
    MigrationChecks { migration_checks: Vec<MigrationCheck> },
    /// Results of a migration request, one per account.
    MigrationOutcomes {
        #[serde(rename = "migration_outcomes")]
        outcomes: Vec<MigrationOutcome>,
    },
    /// Migrations.
    Migrations {
        migrations: Vec<MigrationInfo>,
        rate_bytes_per_second: Option<u64>,
        /// Cursor of the next page, if there is one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        next: Option<String>,
    },
    /// Load of the shards, and the moves that are planned or requested to balance it.
    Balance {
        shards: Vec<ShardLoad>,
        moves: Vec<AccountMoveRequest>,
        /// Nodes that did not report their request load. If there are any, the rebalancing plan
        /// ignores request load.
        #[serde(default)]
        unreached: Vec<UnreachedNode>,
    },
    /// One account.
    Account {
        account: AccountInfo,
        #[serde(default)]
        usage: Option<AccountUsage>,
        /// The account's Sieve scripts, vacation and forwarding; set only for `account-show`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sieve: Option<Box<AccountSieveInfo>>,
    },
    /// Script list, vacation and forwarding of an account.
    Sieve {
        sieve: Box<AccountSieveInfo>,
        /// True if the request changed the scripts, the vacation or the forwarding.
        changed: bool,
    },
    /// Sieve scripts, ascending by name.
    SieveScripts { scripts: Vec<SieveScriptInfo> },
    /// Text of a Sieve script, in Base64.
    SieveScript { script: String },
    /// Result of storing a Sieve script.
    SieveStored {
        active: bool,
        /// Name of a script that runs at delivery and includes the stored script.
        included_by: Option<String>,
        warnings: Vec<String>,
    },
    /// A join token for one node, which must be kept secret.
    Token {
        token: Secret,
        /// Expiry time (RFC 3339).
        expires: String,
    },
    /// Nodes.
    Nodes { nodes: Vec<ClusterNodeStatus> },
    /// Result of comparing the replicas.
    Verified {
        /// True if all replicas of every shard were read and are identical.
        equal: bool,
        shards: Vec<ShardVerification>,
    },
    /// Result of training the spam classifier.
    BayesLearnt {
        /// Number of messages that were newly trained, or retrained from spam to ham or the
        /// reverse.
        learnt: usize,
        read: usize,
        /// Cursor for the next request, if more messages remain.
        #[serde(default)]
        next: Option<u32>,
    },
    /// Size of the spam classifier's training data.
    BayesKnown(BayesStatistics),
    /// Classification of a message.
    BayesOpinion(BayesClassification),
    /// Feature level in use.
    Level { feature_level: u32 },
    /// Result of erasing deleted mail.
    Erasure { erasure: ErasureReport },
    /// Result of reloading the configuration and certificates.
    Reloaded(ReloadResult),
    /// State of a running or finished backup job.
    BackupRun { backup_run: BackupRun },
    /// Result of pruning old snapshots, or of a dry run.
    BackupPruned { backup_pruned: BackupPruned },
    /// Result of a fresh start, with the new repository.
    StartedAfresh { started_afresh: bool, repository: Option<String> },
    /// State of the cold tier.
    ColdStatus { cold_status: Box<ColdStatus> },
    /// Result of a step of a restore.
    Restored { restored: RestoreReply },
    /// Status of the server.
    Status(Box<ServerStatus>),
    /// Summary of the site's health.
    Overview { overview: Box<Overview> },
    /// Metrics over time.
    MetricHistory { metric_history: MetricHistory },
    /// Expected and published DNS records.
    DnsCheck { dns_check: DnsCheck },
    /// Result of a health check.
    Health { health: ServerHealth },
    /// The request succeeded, with a note for the administrator.
    Noted { done: bool, note: String },
    /// The request succeeded.
    Done { done: bool },
}

/// Result of reloading the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReloadResult {
    /// Settings that were applied.
    pub reloaded: Vec<String>,
    /// Changed settings that require a restart.
    pub needs_restart: Vec<String>,
    /// Changed settings that apply only to a new data directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_effect: Vec<String>,
}

/// Body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorBody {
    pub error: String,
}

/// Result of `account-home`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountHomeChange {
    /// The account after the change.
    Changed(Box<AccountInfo>),
    /// The request succeeded, with a note for the administrator.
    Noted(String),
}

/// Result of `queue-change`: the fields of [`AdminReply::QueueChanged`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueChanges {
    pub changed_jobs: u64,
    pub reported_jobs: u64,
    pub under_way_jobs: u64,
    pub denied_jobs: u64,
    pub unreached: Vec<UnreachedShard>,
}

/// Deserializes a field that is present, so that `null` differs from an omitted field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<u64>>, D::Error> {
    Option::deserialize(field).map(Some)
}
