// @generated from admin/api. To update: MAILROOK_UPDATE_API_TYPES=1 cargo test -p mailrook-admin-api

export interface Operations {
  "domain-add": { request: { domain: Domain; without_keys?: boolean }; reply: { done: boolean; note: string } | { done: boolean }; read_only: false };
  "domain-list": { request: { after?: Domain | null; limit?: number | null }; reply: { domains: Array<DomainInfo> }; read_only: true };
  "domain-remove": { request: { domain: Domain }; reply: { done: boolean; note: string } | { done: boolean }; read_only: false };
  "delimiter-show": { request: Record<string, never>; reply: { recipient_delimiters: string }; read_only: true };
  "delimiter-set": { request: { delimiters: string }; reply: { done: boolean }; read_only: false };
  "domain-catch-all": { request: { domain: Domain; target?: Address | null }; reply: { done: boolean }; read_only: false };
  "domain-backend": { request: { backend?: string | null; domain: Domain; force?: boolean }; reply: { done: boolean }; read_only: false };
  "backend-add": { request: { name: string; settings: BackendChange }; reply: { backend: BackendInfo }; read_only: false };
  "backend-set": { request: { name: string; settings: BackendChange }; reply: { backend: BackendInfo }; read_only: false };
  "backend-list": { request: Record<string, never>; reply: { backends: Array<BackendInfo> }; read_only: true };
  "backend-show": { request: { name: string }; reply: { backend: BackendInfo }; read_only: true };
  "backend-check": { request: { name: string; user?: Address | null }; reply: { backend_probes: Array<BackendProbe> }; read_only: true };
  "backend-remove": { request: { name: string }; reply: { done: boolean }; read_only: false };
  "account-home": { request: { address: Address; backend?: string | null; force?: boolean; login?: string | null }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null } | { done: boolean; note: string }; read_only: false };
  "domain-dns": { request: { domain: Domain }; reply: { records: Array<DnsRecord> }; read_only: true };
  "domain-dns-check": { request: { domain: Domain }; reply: { dns_check: DnsCheck }; read_only: true };
  "dkim-create": { request: { algorithms: Array<DkimKeyKind>; domain: Domain; selector?: string | null }; reply: { dkim_keys: Array<DkimKey> }; read_only: false };
  "dkim-import": { request: { domain: Domain; private_key: Secret; selector: string; unseen?: boolean }; reply: { dkim_keys: Array<DkimKey> }; read_only: false };
  "dkim-list": { request: { domain: Domain }; reply: { dkim_keys: Array<DkimKey> }; read_only: true };
  "dkim-activate": { request: { domain: Domain; selector: string; unseen?: boolean }; reply: { done: boolean }; read_only: false };
  "dkim-retire": { request: { domain: Domain; selector: string }; reply: { done: boolean }; read_only: false };
  "dkim-remove": { request: { domain: Domain; selector: string }; reply: { done: boolean }; read_only: false };
  "account-add": { request: { address: Address; password?: Secret | null; quota_bytes?: number | null; quota_messages?: number | null }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "account-import": { request: { accounts: Array<ImportedAccountInput>; dry_run?: boolean }; reply: { imported_accounts: Array<ImportOutcome> }; read_only: false };
  "account-file-read": { request: { encoding?: string | null; file: Secret; plaintext?: boolean }; reply: { file_rows: Array<AccountFileRow>; ignored_columns: Array<string> }; read_only: true };
  "draft-open": { request: Record<string, never>; reply: { draft: string }; read_only: true };
  "draft-try": { request: { draft: string; request: Secret }; reply: { done: boolean; note: string } | { imported_accounts: Array<ImportOutcome> } | { done: boolean }; read_only: false };
  "apply-plan": { request: { declarations?: Array<Declaration> }; reply: { apply_plan: ApplyPlan }; read_only: true };
  "apply-mark": { request: { domains?: Array<Domain>; unfinished?: boolean }; reply: { done: boolean }; read_only: false };
  "account-list": { request: { after?: Address | null; domain?: Domain | null; limit?: number | null; prefix?: string | null }; reply: { accounts: Array<AccountInfo> }; read_only: true };
  "account-search": { request: { after?: Address | null; domain?: Domain | null; limit?: number | null; text: string }; reply: { found_accounts: Array<AccountWithUsage>; next: Address | null }; read_only: true };
  "account-show": { request: { address: Address }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: true };
  "account-name": { request: { address: Address; name: string }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "account-remove": { request: { address: Address; alias_to?: Array<Address> }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "account-enable": { request: { address: Address; enabled: boolean }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "account-lockout": { request: { address: Address; password: Secret }; reply: { lockout: AccountLockout }; read_only: false };
  "account-quota": { request: { address: Address; quota_bytes?: number | null; quota_messages?: number | null }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "password-add": { request: { address: Address; name: string; password: Secret; scopes: Array<PasswordScope> }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "password-set": { request: { address: Address; name: string; password: Secret }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "password-list": { request: { address: Address }; reply: { passwords: Array<PasswordInfo> }; read_only: true };
  "password-remove": { request: { address: Address; name: string }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "app-password-add": { request: { address: Address; name: string; scopes?: Array<PasswordScope> }; reply: { app_password: Secret }; read_only: false };
  "app-password-list": { request: { address: Address }; reply: { app_passwords: Array<AppPasswordInfo> }; read_only: true };
  "app-password-remove": { request: { address: Address; name: string }; reply: SessionsEnded; read_only: false };
  "second-factor-off": { request: { address: Address }; reply: { done: boolean }; read_only: false };
  "sso-show": { request: { address: Address }; reply: { sso_binding: SsoBindingInfo }; read_only: true };
  "sso-rebind": { request: { address: Address; subjects?: Array<string> }; reply: { sso_binding: SsoBindingInfo }; read_only: false };
  "sso-rebind-all": { request: Record<string, never>; reply: { unbound_accounts: number }; read_only: false };
  "alias-add": { request: { address: Address; targets: Array<Address> }; reply: { done: boolean; note: string } | { done: boolean }; read_only: false };
  "alias-list": { request: { after?: Address | null; domain?: Domain | null; limit?: number | null; prefix?: string | null }; reply: { aliases: Array<AliasInfo> }; read_only: true };
  "alias-remove": { request: { address: Address; targets: Array<Address> }; reply: { done: boolean }; read_only: false };
  "mailbox-list": { request: { address: Address }; reply: { mailboxes: Array<MailboxInfo>; user: Address }; read_only: true };
  "restore-deleted": { request: { cursor?: number | null; dry_run?: boolean; selection: DeletedMailSelection }; reply: { deleted_mail: DeletedMailReport }; read_only: false };
  "mailbox-where": { request: { address: Address }; reply: AccountLocation; read_only: true };
  "mailbox-share": { request: { mailbox: string; owner: Address; rights: string; with: ShareGrantee }; reply: { done: boolean; note: string } | { done: boolean }; read_only: false };
  "mailbox-shares": { request: { mailbox?: string | null; owner: Address }; reply: { shares: Array<MailboxShare> }; read_only: true };
  "mailbox-special-use": { request: { address: Address; mailbox: string; special_use?: string | null }; reply: { done: boolean }; read_only: false };
  "mailbox-move": { request: { dry_run?: boolean; to: AccountMoveTarget; users: Array<Address> }; reply: { asked: Array<AccountMoveRequest> }; read_only: false };
  "move-list": { request: { after?: number | null; pending?: boolean }; reply: { moves: Array<AccountMoveInfo>; paused: boolean; rate_bytes_per_second: number | null }; read_only: true };
  "move-show": { request: { ids: Array<number> }; reply: { moves: Array<AccountMoveInfo>; paused: boolean; rate_bytes_per_second: number | null }; read_only: true };
  "move-pause": { request: { ids?: Array<number>; paused: boolean }; reply: { done: boolean }; read_only: false };
  "move-cancel": { request: { ids: Array<number> }; reply: { done: boolean }; read_only: false };
  "move-pins": { request: { after?: Address | null }; reply: { next: Address | null; pinned: Array<Address> }; read_only: true };
  "move-unpin": { request: { address: Address }; reply: { done: boolean }; read_only: false };
  "move-rate": { request: { bytes_per_second?: number | null }; reply: { done: boolean }; read_only: false };
  "rebalance": { request: { plan?: boolean }; reply: { moves: Array<AccountMoveRequest>; shards: Array<ShardLoad>; unreached: Array<UnreachedNode> }; read_only: false };
  "migration-check": { request: { accounts: Array<MigrationAccount> }; reply: { migration_checks: Array<MigrationCheck> }; read_only: true };
  "migration-start": { request: { accounts: Array<MigrationAccount>; dry_run?: boolean; force?: boolean }; reply: { migration_outcomes: Array<MigrationOutcome> }; read_only: false };
  "migration-change": { request: { action: MigrationAction; dry_run?: boolean; users: Array<Address> }; reply: { migration_outcomes: Array<MigrationOutcome> }; read_only: false };
  "migration-list": { request: { after?: string | null; limit?: number | null; users?: Array<Address> }; reply: { migrations: Array<MigrationInfo>; next?: string | null; rate_bytes_per_second: number | null }; read_only: true };
  "migration-rate": { request: { bytes_per_second?: number | null }; reply: { done: boolean }; read_only: false };
  "node-token": { request: { lifetime_seconds: number }; reply: { expires: string; token: Secret }; read_only: false };
  "node-list": { request: Record<string, never>; reply: { nodes: Array<ClusterNodeStatus> }; read_only: true };
  "node-drain": { request: { draining: boolean; end_sessions_after_seconds?: number | null; keep_copies?: boolean; name: string }; reply: { done: boolean; note: string } | { done: boolean }; read_only: false };
  "node-remove": { request: { name: string }; reply: { done: boolean }; read_only: false };
  "node-replace": { request: { force?: boolean; keep_secret?: boolean; name: string }; reply: { done: boolean }; read_only: false };
  "cluster-rotate-ca": { request: Record<string, never>; reply: { done: boolean }; read_only: false };
  "cluster-rewind-time": { request: Record<string, never>; reply: { done: boolean; note: string }; read_only: false };
  "cluster-upgrade": { request: Record<string, never>; reply: { feature_level: number }; read_only: false };
  "cluster-set": { request: { auto_rebalance_bytes_per_second?: number | null; auto_shards?: boolean; copies?: number | null; force?: boolean; heal_after_ms?: number | null; preferred_zone?: string | null; primary?: string | null; shards?: number | null; upgrade_after_ms?: number | null }; reply: { done: boolean }; read_only: false };
  "cluster-verify": { request: Record<string, never>; reply: { equal: boolean; shards: Array<ShardVerification> }; read_only: true };
  "cluster-scrub": { request: Record<string, never>; reply: { done: boolean }; read_only: false };
  "bayes-learn": { request: { label?: TrainingLabel | null; messages: Array<BayesTrainingMessage>; user?: Address | null }; reply: { learnt: number; next: number | null; read: number }; read_only: false };
  "bayes-learn-mailbox": { request: { after?: number | null; label?: TrainingLabel | null; mailbox: string; user: Address }; reply: { learnt: number; next: number | null; read: number }; read_only: false };
  "bayes-seed": { request: { user: Address }; reply: { learnt: number; next: number | null; read: number }; read_only: false };
  "bayes-stats": { request: { user?: Address | null }; reply: BayesStatistics; read_only: true };
  "bayes-score": { request: { tokens: string; user?: Address | null }; reply: BayesClassification; read_only: true };
  "bayes-forget": { request: { user?: Address | null }; reply: { done: boolean }; read_only: false };
  "session-list": { request: { after?: string | null; domain?: Domain | null; node?: string | null; protocol?: SessionProtocol | null; user?: Address | null }; reply: SessionPage; read_only: true };
  "session-show": { request: { id: string }; reply: SessionDetail; read_only: true };
  "session-kill": { request: { id?: string | null; reason?: string | null; user?: Address | null }; reply: SessionsEnded; read_only: false };
  "queue-list": { request: { after?: QueueCursor | null; filter?: QueueFilter; limit?: number | null }; reply: QueuePage; read_only: true };
  "queue-show": { request: { id: QueuedMessageName }; reply: { queued_message: QueuedMessageInfo }; read_only: true };
  "queue-find": { request: { log_id: string }; reply: { found_messages: Array<QueuedMessageName> }; read_only: true };
  "queue-subjects": { request: { ids: Array<QueuedMessageName> }; reply: { queued_subjects: Array<QueuedSubject> }; read_only: true };
  "queue-preview": { request: { id: QueuedMessageName }; reply: { queued_preview: QueuedPreview }; read_only: true };
  "queue-read": { request: { id: QueuedMessageName; piece: number }; reply: { ends: boolean; octets: string }; read_only: true };
  "queue-change": { request: { change: QueueAction; individual?: boolean; jobs: Array<QueuedJobName>; recipient?: QueueAddressFilter | null; to?: Address | null }; reply: { changed_jobs: number; denied_jobs: number; reported_jobs: number; under_way_jobs: number; unreached: Array<UnreachedShard> }; read_only: false };
  "queue-summary": { request: { limit?: number | null }; reply: QueueOverview; read_only: true };
  "doctor": { request: { domain?: Domain | null; try_out?: Domain | null }; reply: { findings: Array<Finding> }; read_only: true };
  "backup-create": { request: { destination?: BackupDestination | null; init?: boolean }; reply: { backup_run: BackupRun }; read_only: false };
  "backup-run": { request: { id: string }; reply: { backup_run: BackupRun }; read_only: true };
  "backup-prune": { request: { destination?: BackupDestination | null; dry_run?: boolean }; reply: { backup_pruned: BackupPruned }; read_only: false };
  "backup-start-afresh": { request: Record<string, never>; reply: { repository: string | null; started_afresh: boolean }; read_only: false };
  "cold-status": { request: Record<string, never>; reply: { cold_status: ColdStatus }; read_only: true };
  "cold-recall": { request: { cancel?: boolean }; reply: { cold_status: ColdStatus }; read_only: false };
  "restore": { request: { step: RestoreStep; user: Address }; reply: { restored: RestoreReply }; read_only: false };
  "status": { request: Record<string, never>; reply: ServerStatus; read_only: true };
  "health": { request: Record<string, never>; reply: { health: ServerHealth }; read_only: true };
  "overview": { request: Record<string, never>; reply: { overview: Overview }; read_only: true };
  "metric-history": { request: { range?: HistoryRange }; reply: { metric_history: MetricHistory }; read_only: true };
  "certificate-renew": { request: { name?: Domain | null; new_key?: boolean }; reply: { done: boolean; note: string }; read_only: false };
  "reload": { request: Record<string, never>; reply: ReloadResult; read_only: false };
  "erase-deleted": { request: { no_wait?: boolean }; reply: { erasure: ErasureReport }; read_only: false };
  "clear-errors": { request: Record<string, never>; reply: { done: boolean }; read_only: false };
  "stop": { request: Record<string, never>; reply: { done: boolean }; read_only: false };
  "sieve-show": { request: { address: Address }; reply: { changed: boolean; sieve: AccountSieveInfo }; read_only: true };
  "sieve-list": { request: { owner: ScriptOwner }; reply: { scripts: Array<SieveScriptInfo> }; read_only: true };
  "sieve-get": { request: { name: string; owner: ScriptOwner }; reply: { script: string }; read_only: true };
  "sieve-put": { request: { name: string; owner: ScriptOwner; script: string }; reply: { active: boolean; included_by: string | null; warnings: Array<string> }; read_only: false };
  "sieve-activate": { request: { address: Address; name?: string | null }; reply: { changed: boolean; sieve: AccountSieveInfo }; read_only: false };
  "sieve-remove": { request: { name: string; owner: ScriptOwner }; reply: { done: boolean; note: string } | { done: boolean }; read_only: false };
  "vacation-set": { request: { address: Address; force?: boolean; vacation: VacationInfoInput }; reply: { changed: boolean; sieve: AccountSieveInfo }; read_only: false };
  "vacation-off": { request: { address: Address }; reply: { changed: boolean; sieve: AccountSieveInfo }; read_only: false };
  "forward-set": { request: { address: Address; keep_copy?: boolean; suspend?: boolean; targets: Array<Address> }; reply: { changed: boolean; sieve: AccountSieveInfo }; read_only: false };
  "delegation/send-as-add": { request: { address: Address; grantee: Address }; reply: { delegation_reply: DelegationReply }; read_only: false };
  "delegation/send-as-remove": { request: { address: Address; grantee: Address }; reply: { delegation_reply: DelegationReply }; read_only: false };
  "delegation/send-as-list": { request: { address?: Address | null }; reply: { delegation_reply: DelegationReply }; read_only: true };
  "delegation/share": { request: { grantee: Address; owner: Address; read_only?: boolean }; reply: { delegation_reply: DelegationReply }; read_only: false };
  "delegation/unshare": { request: { grantee: Address; owner: Address }; reply: { delegation_reply: DelegationReply }; read_only: false };
  "delegation/shares": { request: { address?: Address | null }; reply: { delegation_reply: DelegationReply }; read_only: true };
  "delegation/team-add": { request: { address: Address; members: Array<Address> }; reply: { delegation_reply: DelegationReply }; read_only: false };
  "delegation/team-remove": { request: { address: Address; members: Array<Address> }; reply: { delegation_reply: DelegationReply }; read_only: false };
  "lifecycle/domain-alias-add": { request: { alias: Domain; domain: Domain }; reply: { lifecycle_reply: { domain_alias: DomainAliasChange } }; read_only: false };
  "lifecycle/domain-alias-remove": { request: { alias: Domain; force?: boolean }; reply: { lifecycle_reply: { domain_alias: DomainAliasChange } }; read_only: false };
  "lifecycle/domain-rename-plan": { request: { from: Domain; to: Domain }; reply: { lifecycle_reply: { domain_rename_plan: DomainRenamePlan } }; read_only: true };
  "lifecycle/domain-rename": { request: { from: Domain; to: Domain }; reply: { lifecycle_reply: { domain_rename: DomainRenameProgress } }; read_only: false };
  "lifecycle/account-rename": { request: { from: Address; keep_old_address?: boolean; to: Address }; reply: { account: AccountInfo; sieve?: AccountSieveInfo | null; usage: AccountUsage | null }; read_only: false };
  "lifecycle/account-offboard": { request: { address: Address; auto_reply?: string | null; dry_run?: boolean; forward_to?: Array<Address>; hand_over_to?: Address | null }; reply: { lifecycle_reply: { offboarding: Offboarding } }; read_only: false };
  "lifecycle/address-release": { request: { address: Address }; reply: { done: boolean; note: string }; read_only: false };
  "lifecycle/master-bind": { request: { address: Address }; reply: { done: boolean; note: string }; read_only: false };
  "lifecycle/address-settings": { request: { addresses: Array<Address>; forwardings?: boolean }; reply: { lifecycle_reply: { settings: DependentSettings } }; read_only: true };
  "lifecycle/domain-settings": { request: { domain: Domain }; reply: { lifecycle_reply: { settings: DependentSettings } }; read_only: true };
  "report/catch-up": { request: { from?: number | null }; reply: { report_reply: { catch_up: ReportReplyCatchUp } }; read_only: false };
  "report/dmarc": { request: { selection: ReportSelection }; reply: { report_reply: { dmarc: DmarcSummary } }; read_only: true };
  "report/tls": { request: { selection: ReportSelection }; reply: { report_reply: { tls: TlsSummary } }; read_only: true };
  "report/import": { request: { content: string; name: string }; reply: { report_reply: { imported: Array<ImportedReport> } }; read_only: false };
  "report/mailbox-add": { request: { address: Address }; reply: { report_reply: { mailboxes_changed: Array<Address> } }; read_only: false };
  "report/mailbox-remove": { request: { address: Address }; reply: { report_reply: { mailboxes_changed: Array<Address> } }; read_only: false };
  "report/mailbox-list": { request: Record<string, never>; reply: { report_reply: { mailboxes: Array<ReportMailbox> } }; read_only: true };
  "dkim-rotation/start": { request: { domain: Domain; every_seconds?: number | null; now?: boolean }; reply: { dkim_rotation: DkimRotationReply }; read_only: false };
  "dkim-rotation/off": { request: { domain: Domain }; reply: { dkim_rotation: DkimRotationReply }; read_only: false };
  "quota/default-list": { request: { domain?: Domain | null }; reply: { quota_reply: { defaults: Array<DefaultQuotaInfo> } }; read_only: true };
  "quota/default-set": { request: { bytes?: LimitSetting | null; domain?: Domain | null; messages?: LimitSetting | null }; reply: { quota_reply: { default_set: QuotaReplyDefaultSet } }; read_only: false };
  "quota/usage": { request: { after?: Address | null; domain?: Domain | null; limit?: number | null; prefix?: string | null }; reply: { quota_reply: { usage: QuotaReplyUsage } }; read_only: true };
  "quota/apply": { request: { after?: Address | null; domain?: Domain | null }; reply: { quota_reply: { usage: QuotaReplyUsage } }; read_only: false };
  "quota/autoexpunge-list": { request: Record<string, never>; reply: { quota_reply: { autoexpunge: Array<AutoexpungeInfo> } }; read_only: true };
  "quota/autoexpunge-set": { request: { account?: Address | null; domain?: Domain | null; junk_days?: LimitSetting | null; keep_deleted_days?: LimitSetting | null; other_days?: LimitSetting | null; trash_days?: LimitSetting | null }; reply: { quota_reply: { autoexpunge_set: QuotaReplyAutoexpungeSet } }; read_only: false };
  "quota/autoexpunge-preview": { request: { account?: Address | null; after?: Address | null; domain?: Domain | null; other_days: LimitSetting }; reply: { quota_reply: { autoexpunge_preview: QuotaReplyAutoexpungePreview } }; read_only: true };
  "sending/limits": { request: { changes?: PerLimit_Nullable_LimitChange; owner: ScriptOwner }; reply: { sending_reply: { changed: boolean; hold: HoldInfo | null; limits: PerLimit_LimitInfo; owner: ScriptOwner } }; read_only: false };
  "sending/limit-list": { request: Record<string, never>; reply: { sending_reply: { omitted: number; owners: Array<OwnerLimits> } }; read_only: true };
  "sending/hold": { request: { address: Address; reason?: string }; reply: { sending_reply: { changed: boolean; hold: HoldInfo | null; user: Address } }; read_only: false };
  "sending/hold-show": { request: { address: Address }; reply: { sending_reply: { changed: boolean; hold: HoldInfo | null; user: Address } }; read_only: true };
  "sending/hold-list": { request: Record<string, never>; reply: { sending_reply: { holds: Array<HoldInfo>; omitted: number } }; read_only: true };
  "sending/release": { request: { address: Address }; reply: { sending_reply: { changed: boolean; hold: HoldInfo | null; user: Address } }; read_only: false };
  "sending/relay-set": { request: { host: Domain; login?: RelayLogin | null; port: number; sender: RelaySenderInput; tls?: RelayTlsPolicy | null }; reply: { sending_reply: { changed: boolean; relay: RelayInfo; warning?: string | null } }; read_only: false };
  "sending/relay-remove": { request: { sender: RelaySenderInput }; reply: { sending_reply: { changed: boolean; relay: RelayInfo; warning?: string | null } }; read_only: false };
  "sending/relay-list": { request: Record<string, never>; reply: { sending_reply: { omitted: number; relays: Array<RelayInfo> } }; read_only: true };
  "trace/search": { request: { limit: number; query: string; since_ms?: number | null; subject?: string | null; until_ms?: number | null }; reply: { trace_reply: { trace: TraceResult } }; read_only: true };
  "trace/retention": { request: { days?: number | null }; reply: { trace_reply: { retention: TraceRetention } }; read_only: false };
  "trace/logins": { request: { address: Address }; reply: { trace_reply: { logins: AccountLoginsInfo } }; read_only: true };
  "trace/audit": { request: { since_ms?: number | null; text?: string | null; until_ms?: number | null }; reply: { trace_reply: { audit: TraceReplyAudit } }; read_only: true };
  "journal/add": { request: { account?: Address | null; domain?: Domain | null; to: Address }; reply: { journal_reply: JournalReply }; read_only: false };
  "journal/remove": { request: { account?: Address | null; domain?: Domain | null; to: Address }; reply: { journal_reply: JournalReply }; read_only: false };
  "journal/list": { request: Record<string, never>; reply: { journal_reply: JournalReply }; read_only: true };
  "legal-hold/set": { request: { reason?: string; scope: LegalHoldScopeInput }; reply: { legal_hold_reply: { outcome: LegalHoldOutcome } }; read_only: false };
  "legal-hold/lift": { request: { scope: LegalHoldScopeInput }; reply: { legal_hold_reply: { outcome: LegalHoldOutcome } }; read_only: false };
  "legal-hold/list": { request: Record<string, never>; reply: { legal_hold_reply: { holds: Array<LegalHoldInfo> } }; read_only: true };
  "namespace/set": { request: { explicit_inbox?: boolean; other_users?: string | null; personal?: string; public?: string | null; public_owner?: Address | null; scope: ScriptOwner; separator: string }; reply: { namespace_reply: NamespaceReply }; read_only: false };
  "namespace/remove": { request: { scope: ScriptOwner }; reply: { namespace_reply: NamespaceReply }; read_only: false };
  "namespace/list": { request: Record<string, never>; reply: { namespace_reply: NamespaceReply }; read_only: true };
  "administrator/list": { request: Record<string, never>; reply: { administrator_reply: AdministratorReply }; read_only: true };
  "administrator/set": { request: { address: Address; grant: RoleGrantInput }; reply: { administrator_reply: AdministratorReply }; read_only: false };
  "administrator/remove": { request: { address: Address }; reply: { administrator_reply: AdministratorReply }; read_only: false };
  "administrator/second-factor": { request: { address: Address }; reply: { administrator_reply: AdministratorReply }; read_only: false };
  "administrator/postmaster": { request: { domain?: Domain | null }; reply: { administrator_reply: AdministratorReply }; read_only: false };
  "administrator/token-add": { request: { grant: RoleGrantInput; lifetime_seconds?: number | null; name: string }; reply: { administrator_reply: AdministratorReply }; read_only: false };
  "administrator/token-list": { request: Record<string, never>; reply: { administrator_reply: AdministratorReply }; read_only: true };
  "administrator/token-remove": { request: { name: string }; reply: { administrator_reply: AdministratorReply }; read_only: false };
  "message/search": { request: { accounts?: Array<Address>; after?: MessageCursorInput | null; before?: Timestamp | null; domain?: Domain | null; from?: string | null; mailbox?: string | null; message_id?: string | null; since?: Timestamp | null; subject?: string | null; text?: string | null; to?: string | null; visible_text?: string | null }; reply: { message_reply: { found: MessagePage } }; read_only: true };
  "message/export": { request: { accounts?: Array<Address>; after?: MessageCursorInput | null; before?: Timestamp | null; domain?: Domain | null; from?: string | null; mailbox?: string | null; message_id?: string | null; since?: Timestamp | null; subject?: string | null; text?: string | null; to?: string | null; visible_text?: string | null }; reply: { message_reply: { found: MessagePage } }; read_only: true };
  "message/read": { request: { location: MailboxLocation; offset?: number; uid: Uid }; reply: { message_reply: { chunk: MessageChunk } }; read_only: true };
  "message/remove": { request: { location: MailboxLocation; uids: UidSet }; reply: { message_reply: { removed: UidSet } }; read_only: false };
  "message/mark-removed": { request: { account: Address; bodies: Array<string> }; reply: { message_reply: { marked: number } }; read_only: false };
  "folder-restore/snapshots": { request: Record<string, never>; reply: { folder_restore_reply: { snapshots: Array<RecoveryPoint> } }; read_only: true };
  "folder-restore/preview": { request: { key: Secret; selection: FolderSelectionInput }; reply: { folder_restore_reply: { job: FolderRestoreJob } }; read_only: false };
  "folder-restore/start": { request: { key: Secret; selection: FolderSelectionInput }; reply: { folder_restore_reply: { job: FolderRestoreJob } }; read_only: false };
  "folder-restore/progress": { request: { id: string }; reply: { folder_restore_reply: { job: FolderRestoreJob } }; read_only: true };
  "rule/add": { request: { rule: NewRule }; reply: { rule_reply: { change: RuleChange; rule: RuleInfo; warning: string | null } }; read_only: false };
  "rule/list": { request: { after?: string | null; scope?: RuleScopeInput }; reply: { rule_reply: { rules: Array<RuleInfo> } }; read_only: true };
  "rule/remove": { request: { ids: Array<string> }; reply: { rule_reply: { removed: Array<RuleInfo> } }; read_only: false };
  "rule/test": { request: { message: RuleTestMessage }; reply: { rule_reply: { alias_refusal: string | null; destinations: Array<RuleTestDestination>; omitted: number; rejected_at_rcpt: boolean } }; read_only: true };
  "rule/alias-senders": { request: { alias: Address; senders?: Array<string> }; reply: { rule_reply: { alias: Address; changed: boolean; senders: Array<string>; warning?: string | null } }; read_only: false };
  "account-sync/start": { request: { adopt?: AccountSyncSelection | null; dry_run?: boolean; force?: boolean }; reply: { account_sync_reply: { pending: AccountSyncReplyPending } } | { account_sync_reply: { run: AccountSyncRun } }; read_only: false };
  "account-sync/poll": { request: { id: string }; reply: { account_sync_reply: { pending: AccountSyncReplyPending } } | { account_sync_reply: { run: AccountSyncRun } }; read_only: true };
  "account-sync/status": { request: Record<string, never>; reply: { account_sync_reply: { status: AccountSyncStatus } }; read_only: true };
  "account-sync/explain": { request: { login: string; password?: Secret | null }; reply: { account_sync_reply: { explanation: Array<AccountSyncStep> } }; read_only: true };
  "account-sync/unlink": { request: { dry_run?: boolean; select: AccountSyncSelection }; reply: { account_sync_reply: { unlinked: AccountSyncReport } }; read_only: false };
  "hosting/usage": { request: { domain: Domain }; reply: { hosting_reply: { usage: DomainUsage } }; read_only: true };
  "hosting/limit": { request: { accounts?: LimitSetting | null; domain: Domain; storage_bytes?: LimitSetting | null }; reply: { hosting_reply: { limited: HostingReplyLimited } }; read_only: false };
  "hosting/suspend": { request: { domain: Domain; reason?: string | null }; reply: { hosting_reply: { suspension: HostingReplySuspension } }; read_only: false };
  "hosting/resume": { request: { domain: Domain }; reply: { hosting_reply: { suspension: HostingReplySuspension } }; read_only: false };
  "settings/list": { request: Record<string, never>; reply: { site_settings: MaskedSettings }; read_only: true };
  "settings/export": { request: Record<string, never>; reply: { settings_export: SettingsExport }; read_only: true };
  "settings/replace": { request: { dry_run?: boolean; revision: number; values: SettingValues }; reply: { settings_outcome: SettingsOutcome }; read_only: false };
}

export const READ_OPERATIONS: readonly string[] = [
  "domain-list",
  "delimiter-show",
  "backend-list",
  "backend-show",
  "backend-check",
  "domain-dns",
  "domain-dns-check",
  "dkim-list",
  "account-file-read",
  "draft-open",
  "apply-plan",
  "account-list",
  "account-search",
  "account-show",
  "password-list",
  "app-password-list",
  "sso-show",
  "alias-list",
  "mailbox-list",
  "mailbox-where",
  "mailbox-shares",
  "move-list",
  "move-show",
  "move-pins",
  "migration-check",
  "migration-list",
  "node-list",
  "cluster-verify",
  "bayes-stats",
  "bayes-score",
  "session-list",
  "session-show",
  "queue-list",
  "queue-show",
  "queue-find",
  "queue-subjects",
  "queue-preview",
  "queue-read",
  "queue-summary",
  "doctor",
  "backup-run",
  "cold-status",
  "status",
  "health",
  "overview",
  "metric-history",
  "sieve-show",
  "sieve-list",
  "sieve-get",
  "delegation/send-as-list",
  "delegation/shares",
  "lifecycle/domain-rename-plan",
  "lifecycle/address-settings",
  "lifecycle/domain-settings",
  "report/dmarc",
  "report/tls",
  "report/mailbox-list",
  "quota/default-list",
  "quota/usage",
  "quota/autoexpunge-list",
  "quota/autoexpunge-preview",
  "sending/limit-list",
  "sending/hold-show",
  "sending/hold-list",
  "sending/relay-list",
  "trace/search",
  "trace/logins",
  "trace/audit",
  "journal/list",
  "legal-hold/list",
  "namespace/list",
  "administrator/list",
  "administrator/token-list",
  "message/search",
  "message/export",
  "message/read",
  "folder-restore/snapshots",
  "folder-restore/progress",
  "rule/list",
  "rule/test",
  "account-sync/poll",
  "account-sync/status",
  "account-sync/explain",
  "hosting/usage",
  "settings/list",
  "settings/export",
];

export type AccountFileRow = { account: ImportedAccount | null; address: string | null; line: number; outcome: ImportOutcome | null; restricted: boolean };
export type AccountHomeInfo = { backend: string; login: string | null; switching: boolean };
export type AccountId = number;
export type AccountInfo = { aliases?: Array<Address>; created: string; disabled_by?: DisablingAuthority | null; domain_suspended?: boolean; effective_quota?: EffectiveQuota | null; enabled: boolean; groups?: Array<Address>; home?: AccountHomeInfo | null; id: string; imported_password?: string | null; ldap_id?: string | null; name?: string | null; passwords: number; quota_bytes: number | null; quota_messages: number | null; second_factor: boolean; shard: number; team?: boolean; user: Address };
export type AccountLocation = { leader: string | null; replicas: Array<string>; shard: number; user: Address };
export type AccountLockout = { account: AccountInfo; failures: Array<string>; held_jobs: number; password_randomized?: boolean; removed_passwords: Array<string>; revoked_tokens?: Array<string>; second_factor_removed: boolean; sending_jobs: number; sessions: SessionsEnded; shares: Array<MailboxShare>; turned_off: Array<string> };
export type AccountLoginsInfo = { failed: Array<FailedLoginInfo>; last: Array<LoginInfo> };
export type AccountMoveInfo = { asked: string; bytes: number; cause: string | null; changed: string; from: number; id: number; messages: number; pause_ms: number; paused: boolean; settled: boolean; state: string; to: number; user: string };
export type AccountMoveRequest = { bytes: number; from: number; id: number | null; messages: number; outcome: AccountMoveRequestOutcome; to: number; user: Address; why?: string | null };
export type AccountMoveRequestOutcome = "asked" | "there" | "moves-elsewhere" | "would-move";
export type AccountMoveTarget = string;
export type AccountSieveInfo = { forwarding: ForwardingInfo; forwarding_problems: Array<string>; scripts: Array<SieveScriptInfo>; vacation: VacationInfo };
export type AccountSyncChange = { detail: string; kind: string; subject: Address };
export type AccountSyncOutcome = "completed" | "stopped" | "failed";
export type AccountSyncProblem = { subject: string; text: string };
export type AccountSyncReply = { pending: AccountSyncReplyPending } | { run: AccountSyncRun } | { status: AccountSyncStatus } | { explanation: Array<AccountSyncStep> } | { unlinked: AccountSyncReport };
export type AccountSyncReplyPending = { done: number; id: string; planned: number };
export type AccountSyncReport = { applied: Array<AccountSyncChange>; applied_count: number; changes: Array<AccountSyncChange>; counts: Record<string, number>; error: string | null; groups: number; outcome: AccountSyncOutcome; problem_count: number; problems: Array<AccountSyncProblem>; server: string; skipped: number; users: number };
export type AccountSyncRun = { applied: Array<AccountSyncChange>; applied_count: number; changes: Array<AccountSyncChange>; counts: Record<string, number>; dry_run: boolean; error: string | null; finished: string; groups: number; id: string; node: string; outcome: AccountSyncOutcome; problem_count: number; problems: Array<AccountSyncProblem>; server: string; skipped: number; started: string; users: number };
export type AccountSyncSelection = "all" | { only: Array<Address> };
export type AccountSyncStatus = { is_stale: boolean; last_run: AccountSyncRun | null; last_success: string | null; last_success_timestamp_seconds: number | null; running_on: string | null };
export type AccountSyncStep = { action: string; ok: boolean; result: string };
export type AccountUsage = { bytes: number; kept_bytes?: number | null; messages: number };
export type AccountWithUsage = { aliases?: Array<Address>; created: string; disabled_by?: DisablingAuthority | null; domain_suspended?: boolean; effective_quota?: EffectiveQuota | null; enabled: boolean; groups?: Array<Address>; home?: AccountHomeInfo | null; id: string; imported_password?: string | null; ldap_id?: string | null; name?: string | null; passwords: number; quota_bytes: number | null; quota_messages: number | null; second_factor: boolean; shard: number; team?: boolean; usage: AccountUsage | null; usage_error?: string | null; used_percent: number | null; user: Address };
export type Address = string;
export type AdminTokenInfo = { created: string; expired: boolean; expires: string | null; grant: RoleGrant; name: string; original_grant?: RoleGrant | null; owner?: Address | null; owner_has_no_role?: boolean; suspended?: boolean };
export type AdministratorInfo = { address: Address; enabled: boolean; grant: RoleGrant; has_second_factor: boolean; password_warning?: string | null; sign_in_problem: string | null };
export type AdministratorReply = { administrators: Array<AdministratorInfo>; changed: boolean; postmaster?: Address | null; revoked_tokens?: Array<string>; second_factor: NewSecondFactor | null; token: Secret | null; tokens: Array<AdminTokenInfo> };
export type AliasInfo = { alias: Address; is_default?: boolean; senders?: Array<string> | null; targets: Array<Address> };
export type AppPasswordInfo = { created: string; last_use: AppPasswordUse | null; name: string; scopes: Array<PasswordScope> };
export type AppPasswordUse = { at: string; network: string | null; protocol: PasswordScope };
export type ApplyPlan = { problems: Array<ApplyProblem>; steps: Array<ApplyStep>; unfinished_domains: Array<Domain> };
export type ApplyProblem = { declaration: number; key: string | null; message: string };
export type ApplyStep = { declaration: number; description: string; request: string };
export type AuditEntryInfo = { actor: string; at: string; command: string; error: string | null; login_user: string | null; login_user_verified: boolean; node: string; outcome: string; subject: string | null };
export type AutoRebalanceStatus = { activity: string; adds_shards: boolean; bytes_per_second: number };
export type AutoexpungeInfo = { account: Address | null; domain: Domain | null; junk_days: LimitSetting; keep_deleted_days: LimitSetting; other_days: LimitSetting; trash_days: LimitSetting };
export type BackendChange = { ca?: string | null; client_address?: ClientAddressMethod | null; credentials?: BackendLogin | null; delivery?: BackendDeliveryTargetInput | null; imap?: BackendServerInput | null; login_format?: string | null; managesieve?: BackendServerInput | null; pop3?: BackendServerInput | null; tls_name?: string | null; unset?: Array<BackendSetting>; verify_recipients?: boolean | null };
export type BackendDeliveryTarget = { lmtp: BackendServer } | { smtp: BackendServer } | { "backup-mx": Domain };
export type BackendDeliveryTargetInput = { lmtp: BackendServerInput } | { smtp: BackendServerInput } | { "backup-mx": Domain };
export type BackendInfo = { accounts: number; client_address: ClientAddressMethod; credentials: string | null; delivery: BackendDeliveryTarget | null; domains: number; imap: BackendServer | null; login_format: string; managesieve: BackendServer | null; name: string; own_ca: boolean; pop3: BackendServer | null; tls_name: string | null; verify_recipients: boolean };
export type BackendLogin = { master: BackendLoginMaster } | { microsoft: BackendLoginMicrosoft } | { google: BackendLoginGoogle };
export type BackendLoginGoogle = { client_email: string; private_key: Secret; token_url: string };
export type BackendLoginMaster = { format: string; password: Secret; user: string };
export type BackendLoginMicrosoft = { client_id: string; client_secret: Secret; token_url: string };
export type BackendProbe = { address: string; certificate_error?: boolean; error: string | null; service: string };
export type BackendSecurity = "tls" | "starttls" | "plaintext";
export type BackendServer = { host: string; port: number; security: BackendSecurity };
export type BackendServerInput = { host: string; port: number; security: BackendSecurity };
export type BackendSetting = "imap" | "pop3" | "managesieve" | "delivery" | "ca" | "tls-name" | "credentials";
export type BackupDestination = { recipients?: Array<string>; s3?: S3Access; to: string };
export type BackupOutcome = { done: BackupSnapshot } | { failed: string };
export type BackupPruned = { dry_run: boolean; freed_bytes: number; kept: number; later_bytes: number; removed: number; to: string };
export type BackupRun = { groups: number; groups_done: number; id: string; outcome: BackupOutcome | null; read_bytes: number; started: string; to: string };
export type BackupSnapshot = { bytes: number; id: string; new_bytes: number; omission?: string | null; time: string };
export type BackupStatus = { abandoned: Array<string>; archived_until: string | null; awaits_recovery: boolean; cloned: boolean; diverged: boolean; every_seconds: number; lag_seconds: number | null; last: BackupSnapshot | null; last_age_seconds: number | null; node: string | null; occupied: boolean; probed: boolean; run: BackupRun | null; searching: boolean; to: string; troubles: Array<string>; verified: string | null };
export type BayesClassification = { clues: Array<[string, number]>; score: number; summary: string; verdict: string };
export type BayesStatistics = { active?: boolean | null; good: number; junk: number; memory_bytes: number; tokens: number };
export type BayesTrainingMessage = { content?: string | null; digest: BlobHash; tokens: string };
export type BlobHash = Array<number>;
export type BlockedReplicaMoves = { node: string; shards: Array<number>; why: string };
export type BrowserSessionInfo = { device: string; id: string; last_used: string; peer: string | null; since: string; user: string };
export type CertificateInfo = { expires: string; expires_in_seconds: number; lifetime_seconds: number; name: string };
export type CheckedDnsRecord = { expected: DnsRecord; note: string | null; published: Array<string>; verdict: DnsVerdict };
export type ClientAddressMethod = "xclient" | "proxy-protocol" | "off";
export type ClientDrainStatus = { sessions_until: string | null };
export type ClusterCaStatus = { fingerprint: string; rotation: string | null };
export type ClusterNodeStatus = { address: string; certificate_expires: string | null; client_drain: ClientDrainStatus | null; clock_ahead_ms: number | null; copies: number; degraded?: string | null; disk?: NodeDiskStatus | null; disk_free_bytes?: number | null; disk_full: boolean; feature_level_max?: number | null; front: Array<string> | null; id: number; lag: number; latency?: NodeLatency | null; leads: number; name: string; outdated?: boolean; reachable: boolean; reached_by?: string | null; state: string; witness?: boolean; zone: string };
export type ClusterStatus = { auto_rebalance?: AutoRebalanceStatus | null; ca: ClusterCaStatus | null; copies: number; feature_level: number; feature_level_possible: number | null; few_copies: Array<MissingReplicas>; former_copies?: number | null; groups: Array<RaftGroupStatus>; heal_after_ms: number; healing: Array<string>; losing: Array<NodeLossImpact>; losing_zones?: Array<ZoneLossImpact>; nodes: Array<ClusterNodeStatus>; pair?: PairStatus | null; preferred_zone?: string | null; stuck: Array<BlockedReplicaMoves>; under_replicated: Array<string> };
export type ColdShardStatus = { cold_bytes: number; failure: string | null; local_bytes: number; packs: number; shard: number; waiting: string | null };
export type ColdStatus = { after_seconds: number; cold_bytes: number; is_complete: boolean; is_new: boolean; is_recalling: boolean; local_bytes: number; lost_accounts: Array<string>; lost_packs: number; pack_bytes: number; packs: number; read_bytes: number; read_failures: number; read_requests: number; shards: Array<ColdShardStatus>; to: string | null; unknown_directories: Array<string>; unknown_packs: number };
export type ConsoleSession = { grant: RoleGrant; name: string; node: string; operations: Array<string> };
export type DamagedMessage = { account: string; mailbox: string; uid: number };
export type Declaration = { site: DeclaredQuota } | { domain: DeclaredDomain } | { account: DeclaredAccount } | { alias: DeclaredAlias } | { rule: NewRule };
export type DeclaredAccount = { address: Address; has_password?: boolean; name?: string | null; quota?: DeclaredQuota | null };
export type DeclaredAlias = { address: Address; targets: Array<Address> };
export type DeclaredDomain = { alias_of?: Domain | null; catch_all?: Address | null; name: Domain; quota?: DeclaredQuota | null; without_catch_all?: boolean; without_keys?: boolean };
export type DeclaredQuota = { bytes?: LimitSetting | null; messages?: LimitSetting | null };
export type DefaultQuotaInfo = { bytes: LimitSetting; domain: Domain | null; messages: LimitSetting };
export type DelegationReply = { account_created: boolean; added: Array<Grant>; grants: Array<Grant>; removed: Array<Grant> };
export type DeletedFolder = { diverted: number; failed: number; failure: string | null; name: string; over_quota: number; present: number; restored: number };
export type DeletedMailReport = { folders: Array<DeletedFolder>; keep_days: number; next: number | null; user: Address };
export type DeletedMailSelection = { address: Address; mailbox?: string | null; since?: Timestamp | null; until?: Timestamp | null };
export type DeliveryState = "waiting" | "held" | "sending";
export type DependentSettings = { attached: Array<string>; following?: Array<string>; mentions: Array<string> };
export type DestinationBacklog = { destination: Domain; jobs: number; last: string | null; oldest_age_ms: number | null; rests_ms: number | null; rests_until: string | null; sending: number };
export type DisablingAuthority = "ldap" | "domain" | "site";
export type DkimKey = { algorithm: DkimKeyKind; domain: Domain; name: string; record: string; rotation?: DkimRotationStep | null; selector: string; since: string; state: string };
export type DkimKeyKind = "rsa" | "ed25519";
export type DkimRotationReply = { changed: boolean; created: Array<string>; every_seconds: number | null; keys: Array<DkimKey> };
export type DkimRotationStep = { at: string; every_seconds: number; step: "rotate" } | { step: "await-successor" } | { overdue: boolean; step: "publish" } | { at: string; step: "activate" } | { step: "keep-record"; until: string } | { step: "delete-record" };
export type DmarcSource = { dkim_aligned: number; domain: Domain; failed: number; messages: number; quarantined: number; rejected: number; reporters: Array<string>; source: string | null; spf_aligned: number };
export type DmarcSummary = { failed: number; messages: number; omitted_rows: number; reports: number; since: string; sources: Array<DmarcSource>; unreadable: Array<UnreadableReportInfo>; unreadable_count: number };
export type DnsCheck = { findings: Array<Finding>; records: Array<CheckedDnsRecord> };
export type DnsRecord = { kind: string; name: string; purpose: string; value: string };
export type DnsVerdict = "matches" | "differs" | "wrong" | "missing" | "unknown";
export type Domain = string;
export type DomainAliasChange = { alias: Domain; changed: boolean; domain: Domain; warnings: Array<string> };
export type DomainInfo = { alias_of?: Domain | null; backend?: string | null; catch_all: Address | null; created: string; domain: Domain; renaming_from?: Domain | null; suspension?: SuspensionInfo | null };
export type DomainLimitsInfo = { accounts: number | null; storage_bytes: number | null };
export type DomainRecordCounts = { accounts: number; aliases: number; policies: number; scripts: number; targets: number };
export type DomainRenamePlan = { accounts: number; aliases: number; conflicts: Array<string>; has_begun: boolean; warnings: Array<string> };
export type DomainRenameProgress = { complete: boolean; moved: DomainRecordCounts; warnings: Array<string> };
export type DomainUsage = { accounts: number; allocated_bytes: number | null; domain: Domain; limits: DomainLimitsInfo; suspension: SuspensionInfo | null; unmeasured_accounts: number; used_bytes: number };
export type EffectiveLimit = { limit: number | null; source: QuotaSource | null };
export type EffectiveQuota = { bytes: EffectiveLimit; messages: EffectiveLimit };
export type ErasureGap = { node: string | null; reason: string; shards: Array<number> };
export type ErasureReport = { erased_on: Array<string>; kept?: KeptMailTotals | null; remaining: Array<ErasureGap> };
export type ErrorBody = { error: string };
export type ExpiringMail = { accounts: number; bytes: number; messages: number; uncounted_accounts: number };
export type FailedLoginInfo = { at: string; cause: string; client: string | null; count: number; protocol: string };
export type FailedOrderInfo = { advice?: string | null; attempts: number; certificate: string; expires?: string | null; next_attempt: string; reason: string };
export type Finding = { about: string; advice: string | null; check: string; found: string; kind?: FindingKind | null; severity: Severity; subsystem?: Subsystem | null };
export type FindingKind = "primary-alone" | "pair-split" | "unknown";
export type FolderRestoreJob = { dry_run: boolean; id: string; node: string; selection: FolderSelection; state: FolderRestoreState };
export type FolderRestoreReply = { snapshots: Array<RecoveryPoint> } | { job: FolderRestoreJob };
export type FolderRestoreReport = { folders: Array<RestoredFolder>; losses: Array<string>; omitted: number; warnings: Array<string> };
export type FolderRestoreState = { running: string } | { finished: FolderRestoreReport } | { failed: string };
export type FolderSelection = { account: Address; at: Timestamp; folder: string | null; into_folder: string | null };
export type FolderSelectionInput = { account: Address; at: Timestamp; folder?: string | null; into_folder?: string | null };
export type ForwardingInfo = { keep_copy: boolean; targets: Array<Address> };
export type ForwardingInfoInput = { keep_copy: boolean; targets: Array<Address> };
export type FoundMessage = { account: Address; account_id: AccountId; bytes: number; date: string; from: string; kept?: KeptMessageInfo | null; mailbox: string; mailbox_id: MailboxId; message_id: string | null; read: boolean; subject: string; uid: Uid; uid_validity: UidValidity };
export type Grant = { address: Address; grantee: Address; is_group: boolean; permission: GrantPermission };
export type GrantPermission = "send-as" | "read" | "full";
export type HistoryRange = "day" | "month";
export type HoldInfo = { cause: string; domain?: Domain | null; reason: string; since: string; user: Address };
export type HoldReason = "rule" | "administrator" | "sending-limit" | "restore" | "undeliverable";
export type HostingReply = { usage: DomainUsage } | { limited: HostingReplyLimited } | { suspension: HostingReplySuspension };
export type HostingReplyLimited = { changed: boolean; limits: DomainLimitsInfo };
export type HostingReplySuspension = { changed: boolean; suspension: SuspensionInfo | null };
export type ImportOutcome = { notes: Array<string>; result: ImportResult };
export type ImportResult = "added" | "updated" | "unchanged" | "skipped" | "failed";
export type ImportedAccount = { address: Address; backend: string | null; backend_login: string | null; disabled: boolean; name?: string | null; password: ImportedSecret | null; quota_bytes: number | null; quota_messages: number | null };
export type ImportedAccountInput = { address: Address; backend?: string | null; backend_login?: string | null; disabled?: boolean; name?: string | null; password?: ImportedSecretInput | null; quota_bytes?: number | null; quota_messages?: number | null };
export type ImportedReport = (ReportDescription) & ({ outcome: "added" }) | (ReportDescription) & ({ outcome: "duplicate" }) | { cause: string; outcome: "rejected" };
export type ImportedSecret = { plaintext: Secret } | { hash: Secret };
export type ImportedSecretInput = { plaintext: Secret } | { hash: Secret };
export type JournalBacklog = { last_error: string | null; reports: number; to: Address };
export type JournalInfo = { account: Address | null; domain: Domain | null; to: Address };
export type JournalReply = { changed: boolean; journals: Array<JournalInfo>; undelivered: Array<JournalBacklog> };
export type KeptMailTotals = { bytes: number; held_messages: number; messages: number };
export type KeptMessageInfo = { deleted: string; folder: string; kind: KeptMessageKind };
export type KeptMessageKind = "deleted" | "draft" | "removed";
export type LegalHoldInfo = { modified: string; reason: string; scope: LegalHoldScope };
export type LegalHoldOutcome = { changed: boolean; held_accounts: number; scope: LegalHoldScope };
export type LegalHoldReply = { outcome: LegalHoldOutcome } | { holds: Array<LegalHoldInfo> };
export type LegalHoldScope = { account: Address } | { domain: Domain };
export type LegalHoldScopeInput = { account: Address } | { domain: Domain };
export type LifecycleReply = { domain_alias: DomainAliasChange } | { domain_rename_plan: DomainRenamePlan } | { domain_rename: DomainRenameProgress } | { offboarding: Offboarding } | { settings: DependentSettings };
export type LimitChange = "inherit" | { per_hour: number };
export type LimitInfo = { count: number | null; per_hour: number | null; set_by: string };
export type LimitSetting = "default" | "none" | number;
export type ListenerInfo = { address: string; connections: number; service: string };
export type LocalClusterView = { awaits_standby?: boolean; copies: Array<LocalReplicaStatus>; error: string; nodes: Array<PeerNodeStatus>; old_copies: OldCopyStatus | null; partner?: string | null };
export type LocalReplicaStatus = { last_index: number; leader: string | null; role: string; shard: number; stopped_because: string | null; term: number; voters: Array<string> };
export type LoginInfo = { at: string; client: string | null; credential: string; protocol: string };
export type MailboxId = number;
export type MailboxInfo = { bytes: number; id: string; messages: number; name: string; special_use: string | null; subscribed: boolean; unseen: number };
export type MailboxLocation = { account: Address; account_id: AccountId; mailbox: string; mailbox_id: MailboxId; uid_validity: UidValidity };
export type MailboxShare = { mailbox: string; rights: string; with: ShareGrantee };
export type MaskedSettings = Record<string, string>;
export type MessageChunk = { next: number | null; octets: string };
export type MessageCursor = { account: Address | null; message: [AccountId, MailboxId, Uid] | null; unreachable_shards: Array<number> };
export type MessageCursorInput = { account?: Address | null; message?: [AccountId, MailboxId, Uid] | null; unreachable_shards: Array<number> };
export type MessagePage = { messages: Array<FoundMessage>; next?: MessageCursor | null; searched_accounts: number; searched_mailboxes: number; unsearched: Array<UnsearchedMail> };
export type MessageReply = { found: MessagePage } | { removed: UidSet } | { chunk: MessageChunk } | { marked: number };
export type MessageTrace = { events: Array<TraceEventInfo>; log_id: string; outcomes: Array<RecipientOutcomeInfo> };
export type MetricHistory = { incomplete: Array<string>; points: Array<MetricPoint>; step_seconds: number };
export type MetricPoint = { accept_latency_us: number | null; bounced: number | null; deferred: number | null; disk_free_bytes: number | null; nodes: number; queued: number | null; received: number | null; rejected: number | null; sent: number | null; spam: number | null; spam_caught: number | null; spam_reported: number | null; spam_rescued: number | null; time: string };
export type MigrationAccount = { exceptions?: MigrationExceptions; login?: string | null; password?: Secret | null; user: Address };
export type MigrationAction = "cancel" | { cutover: MigrationActionCutover } | { rollback: MigrationActionRollback } | { finish: MigrationActionFinish };
export type MigrationActionCutover = { force?: boolean; rollback_seconds: number };
export type MigrationActionFinish = { force?: boolean };
export type MigrationActionRollback = { force?: boolean };
export type MigrationCheck = { colleagues: Array<Address>; differences: Array<string>; error: string | null; owns_public_folders: boolean; public_folders: Array<string>; user: Address };
export type MigrationExceptions = { accept?: Array<string>; clear?: boolean; exclude?: Array<string>; no_training?: boolean };
export type MigrationInfo = { aborted: string | null; backend: string; bytes: number; error: string | null; failed: number; failures: Array<string>; messages: number; messages_total: number; needs_attention: boolean; notes: Array<string>; pause_ms: number | null; pending: boolean; rollback_until: string | null; seconds_left: number | null; started: string; state: MigrationState; synced: string | null; user: Address };
export type MigrationOutcome = { error: string | null; preview?: MigrationPreview | null; skipped: boolean; user: Address };
export type MigrationPreview = { bytes: number; failures: Array<string>; folders: number; messages: number; notes: Array<string> };
export type MigrationState = "copying" | "following" | "cutting-over" | "cut-over" | "rolling-back" | "rolled-back" | "cancelled" | "finished";
export type MigrationSummary = { example: string | null; failing: number; is_abandoned: boolean; node: string | null; states: Record<string, number> };
export type MissingReplicas = { advice?: string | null; have: number; shards: Array<number>; want: number; why: string };
export type NamespaceInfo = { explicit_inbox: boolean; other_users: string | null; personal: string; public: string | null; public_owner: Address | null; scope: ScriptOwner; separator: string };
export type NamespaceReply = { changed: boolean; namespaces: Array<NamespaceInfo> };
export type NewRule = { action: RuleAction; comment?: string | null; conditions: RuleConditionsInput; enforced?: boolean; expires_in_seconds?: number | null; message?: string | null; scope?: RuleScopeInput };
export type NewSecondFactor = { key: Secret; recovery_codes: Array<Secret>; uri: Secret };
export type NodeDiskStatus = { missing_bytes: number; replica_bytes: number; total_bytes: number; used_bytes: number };
export type NodeLatency = { apply_ms: number; fsync_ms: number; read_barrier_ms: number; read_ms: number; round_trip_ms: number | null };
export type NodeLossImpact = { elections: number; node: string; without_copy: Array<number>; without_quorum: Array<number>; without_room: Array<number> };
export type NodeMemory = { budget_bytes: number; budget_source: string; limit_bytes: number; node: string; pool_bytes: number; pool_used_bytes: number; resident_bytes: number | null };
export type NodeSettingsInfo = { detail: string; node: string; overrides: Array<SettingOverrideInfo>; result: NodeSettingsResult };
export type NodeSettingsResult = "applied" | "needs-restart" | "refused" | "unreachable";
export type Offboarding = { references: Array<string>; sessions: SessionsEnded; steps: Array<OffboardingStep>; user: Address };
export type OffboardingStep = { detail: string; outcome: StepOutcome; step: string };
export type OldCopyStatus = { may_lack_shards: boolean; needs_recovery: boolean; newest: Array<string>; nodes: Array<string> };
export type Overview = { advice: Array<Finding>; age_ms: number; problems: Array<Finding>; severity: Severity; status: ServerStatus; verdict: string };
export type OwnerLimits = { limits: PerLimit_Nullable_uint64; owner: ScriptOwner };
export type PairStatus = { lag: number; primary: string; standby: string | null };
export type PasswordInfo = { created: string; name: string; scopes: Array<PasswordScope> };
export type PasswordScope = "imap" | "pop3" | "smtp" | "jmap" | "browser";
export type PeerNodeStatus = { address: string; id: number; link: string; name: string; outdated?: boolean; trouble: string | null };
export type PerLimit_LimitInfo = { hold_bounces: LimitInfo; hold_recipients: LimitInfo; messages: LimitInfo; recipients: LimitInfo };
export type PerLimit_Nullable_LimitChange = { hold_bounces?: LimitChange | null; hold_recipients?: LimitChange | null; messages?: LimitChange | null; recipients?: LimitChange | null };
export type PerLimit_Nullable_uint64 = { hold_bounces: number | null; hold_recipients: number | null; messages: number | null; recipients: number | null };
export type PolicyState = "unchanged" | "changed" | "missing" | "restored";
export type QueueAction = "hold" | "release" | "retry" | "delete" | "bounce" | "redirect";
export type QueueAddressFilter = string;
export type QueueCursor = string;
export type QueueFilter = { from?: QueueAddressFilter | null; older_than_ms?: number | null; outbound?: boolean; reason?: HoldReason | null; redirected?: boolean | null; state?: DeliveryState | null; to?: QueueAddressFilter | null; user?: Address | null };
export type QueueOverview = { bytes: number; destinations: Array<DestinationBacklog>; held: number; jobs: number; journal?: Array<JournalBacklog>; late_after_ms?: number | null; oldest: string | null; oldest_age_ms: number | null; queued_messages: number; scheduled: number; senders?: QueueSenders | null; undeliverable?: UndeliverableBacklog | null; unreached: Array<UnreachedShard> };
export type QueuePage = { next: QueueCursor | null; queued: Array<QueuedJobInfo>; unreached: Array<UnreachedShard> };
export type QueueSenders = { counted_jobs: number; distinct: number; top: Array<SenderBacklog> };
export type QueuedHeaderField = { name: string; value: string };
export type QueuedHoldInfo = { detail: string; domain: Domain | null; expires: string | null; kind: QueuedHoldKind; reason: HoldReason; since: string };
export type QueuedHoldKind = "hook" | "individual" | "ordinary";
export type QueuedJobInfo = { age_ms: number; bytes: number; destination: Domain; expires: string; hold?: QueuedHoldInfo | null; id: QueuedJobName; log_id: string | null; next_try: string | null; next_try_in_ms: number | null; received: string; recipients: Array<QueuedRecipientInfo>; scheduled_for?: string | null; sender: Address | null; state: DeliveryState; tries: number };
export type QueuedJobName = string;
export type QueuedMessageInfo = { age_ms: number; bytes: number; envid: string | null; expires: string; id: QueuedMessageName; jobs: Array<QueuedJobInfo>; log_id: string; needs: Array<string>; origin: string; received: string; sender: Address | null; subject?: string | null; user: string | null };
export type QueuedMessageName = string;
export type QueuedPreview = { fields: Array<QueuedHeaderField>; is_truncated: boolean; text: string };
export type QueuedRecipientInfo = { address: Address; last: string | null };
export type QueuedSubject = { id: QueuedMessageName; subject: string };
export type QuotaReply = { defaults: Array<DefaultQuotaInfo> } | { default_set: QuotaReplyDefaultSet } | { usage: QuotaReplyUsage } | { autoexpunge: Array<AutoexpungeInfo> } | { autoexpunge_set: QuotaReplyAutoexpungeSet } | { autoexpunge_preview: QuotaReplyAutoexpungePreview };
export type QuotaReplyAutoexpungePreview = { expiring: ExpiringMail; next: Address | null };
export type QuotaReplyAutoexpungeSet = { changed: boolean; setting: AutoexpungeInfo };
export type QuotaReplyDefaultSet = { changed: boolean; default: DefaultQuotaInfo };
export type QuotaReplyUsage = { accounts: Array<AccountWithUsage>; next: Address | null };
export type QuotaSource = "account" | "domain" | "site";
export type RaftGroupStatus = { bytes?: number | null; changing: boolean; last_index: number; leader: string | null; learners: Array<string>; shard: number; term: number; voters: Array<string> };
export type RecipientOutcomeInfo = { detail: string; outcome: string; recipient: string };
export type RecoveryPoint = { at: Timestamp; id: string };
export type RelayInfo = { host: Domain; port: number; sender: RelaySender; tls: RelayTlsPolicy; user: string | null };
export type RelayLogin = { password: Secret; user: string };
export type RelaySender = { address: Address } | { account: Address } | { domain: Domain };
export type RelaySenderInput = { address: Address } | { account: Address } | { domain: Domain };
export type RelayTlsPolicy = "policy" | "never" | "encrypted" | "verified";
export type ReloadResult = { needs_restart: Array<string>; reloaded: Array<string>; without_effect?: Array<string> };
export type ReplicaCatchUp = { failures: number; last_error: string | null; node: string; percent: number; received_bytes: number; remaining_seconds: number | null; shard: number };
export type ReplicaDamage = { cause: string; messages: Array<DamagedMessage>; obstacle: string; shard: number };
export type ReplicaDigest = { applied_index: number | null; digest: string | null; error: string | null; node: string };
export type ReportDescription = { begin: string; domain: Domain; failed: number; kind: string; reporter: string; total: number };
export type ReportMailbox = { account: Address; added: boolean; postmaster_of: Array<Domain> };
export type ReportReply = { catch_up: ReportReplyCatchUp } | { dmarc: DmarcSummary } | { tls: TlsSummary } | { imported: Array<ImportedReport> } | { mailboxes: Array<ReportMailbox> } | { mailboxes_changed: Array<Address> };
export type ReportReplyCatchUp = { errors: Array<string>; next: number | null };
export type ReportSelection = { domain?: Domain | null; limit: number; since: number };
export type RestoreReply = "done" | { damaged: RestoreReplyDamaged } | { "restored-as": RestoreReplyRestoredAs } | { unfinished: boolean } | { rebound: RestoreReplyRebound } | { recipients: Array<Address> } | { policy: PolicyState } | { cards: RestoreReplyCards } | { lease: RestoreReplyLease } | { histories: RestoreReplyHistories } | { access: RestoreReplyAccess } | { removed: Array<BlobHash> };
export type RestoreReplyAccess = { answer: string };
export type RestoreReplyCards = { changed: number; missing: number; without_space: number };
export type RestoreReplyDamaged = { digests: Array<BlobHash> };
export type RestoreReplyHistories = { awaits_skip: boolean; histories: string };
export type RestoreReplyLease = { holder: string | null };
export type RestoreReplyRebound = { next: Address | null; references: Array<string> };
export type RestoreReplyRestoredAs = { id: string | null };
export type RestoreStep = { after?: BlobHash | null; step: "list-removed" } | { digests: Array<BlobHash>; step: "find-damaged" } | { enabled: boolean; passwords: Array<RestoredPassword>; quota_bytes?: number | null; quota_messages?: number | null; second_factor?: RestoredSecondFactor | null; step: "account" } | { address: Address; step: "defer" } | { origin: string; step: "mark-restored" } | { origin: string; step: "find-restored" } | { name: string; script: string; step: "script" } | { add: boolean; policy: RestoredPolicy; step: "policy" } | { object: string; set?: boolean | null; step: "unfinished" } | { item: string; objects: Array<string>; setting: RestoredSetting; step: "setting" } | { address: Address; step: "recipients" } | { keys: Secret; step: "dkim-keys" } | { entry: string; mailbox?: string | null; step: "annotation"; value: string } | { removed: number; step: "rebind-shares" } | { accounts: Array<RestoredAccount>; after?: Address | null; step: "rebind-forwarding" } | { add: boolean; cards: Array<RestoredCard>; step: "cards" } | { holder: string; release?: boolean; step: "lease" } | { step: "histories" } | { end_ms?: number | null; step: "forget-history" } | { message: number; received_ms: number; recipients: Array<Address>; shard: number; step: "dequeue" } | { query: string; step: "access" };
export type RestoredAccount = { removed: number; user: Address };
export type RestoredCard = { content: string; key: number };
export type RestoredFolder = { messages: number; moved: number; name: string; restored: number };
export type RestoredPassword = { name: string; scopes: Array<PasswordScope>; verifier: Secret };
export type RestoredPolicy = { kind: number; name: string; owner: RestoredSubject; target?: RestoredSubject | null; value: Secret };
export type RestoredSecondFactor = { recovery_codes: Array<string>; totp_key: Secret };
export type RestoredSetting = { kind: "policy"; policy: RestoredPolicy } | { kind: "share"; mailbox: string; rights: string; with: ShareGrantee } | { alias: Address; kind: "alias" } | { domain: Domain; kind: "catch-all" } | { forwarding: ForwardingInfoInput; kind: "forwarding" } | { kind: "active-script"; name: string };
export type RestoredSubject = "site" | { domain: Domain } | { account: Address } | { alias: Address };
export type Role = "site" | "domain" | "help-desk" | "read-only";
export type RoleGrant = { domains: Array<Domain> | null; role: Role };
export type RoleGrantInput = { domains?: Array<Domain> | null; role: Role };
export type RuleAction = "reject" | "allow" | "junk" | "discard" | "hold";
export type RuleChange = "added" | "changed" | "unchanged";
export type RuleConditions = { client: string | null; header: string | null; origin: RuleOrigin; recipient: string | null; sender: string | null };
export type RuleConditionsInput = { client?: string | null; header?: string | null; origin?: RuleOrigin; recipient?: string | null; sender?: string | null };
export type RuleInfo = { action: RuleAction; comment: string | null; conditions: RuleConditions; created: string; description: string; enforced: boolean; expired: boolean; expires: string | null; hits: number | null; id: string; last_hit: string | null; message: string | null; scope: RuleScope };
export type RuleOrigin = "inbound" | "submitted" | "any";
export type RuleReply = { change: RuleChange; rule: RuleInfo; warning: string | null } | { rules: Array<RuleInfo> } | { removed: Array<RuleInfo> } | { alias_refusal: string | null; destinations: Array<RuleTestDestination>; omitted: number; rejected_at_rcpt: boolean } | { alias: Address; changed: boolean; senders: Array<string>; warning?: string | null };
export type RuleScope = { account: Address | null; domain: Domain | null };
export type RuleScopeInput = { account?: Address | null; domain?: Domain | null };
export type RuleTestDestination = { action: RuleAction | null; address: Address; matches: Array<RuleTestMatch>; rule_id?: string | null };
export type RuleTestMatch = { decides: boolean; reason: string; rule: RuleInfo };
export type RuleTestMessage = { client?: string | null; headers?: Array<string>; login?: Address | null; proven?: boolean; recipient: Address; sender?: Address | null };
export type S3Access = { access_key?: string | null; ca_file?: string | null; endpoint?: string | null; instance_role?: boolean; region?: string | null; secret_key?: Secret | null; virtual_hosted?: boolean };
export type ScriptOwner = string;
export type ScrubStatus = { damage: Array<ReplicaDamage>; every_seconds: number; last_pass: string | null; pending_replicas: number; read_bytes: number; repaired_chunks: number; replicas: number; unverified_seconds: number };
export type Secret = string;
export type SenderBacklog = { held: number; jobs: number; oldest_age_ms: number; recipients: number; sender: Address | null; user: string | null };
export type SendingReply = { changed: boolean; hold: HoldInfo | null; limits: PerLimit_LimitInfo; owner: ScriptOwner } | { omitted: number; owners: Array<OwnerLimits> } | { changed: boolean; hold: HoldInfo | null; user: Address } | { holds: Array<HoldInfo>; omitted: number } | { changed: boolean; relay: RelayInfo; warning?: string | null } | { omitted: number; relays: Array<RelayInfo> };
export type ServerHealth = { not_ready_because: Array<string>; not_synced_because: Array<string>; ready: boolean; usable: boolean };
export type ServerStatus = { account_sync?: AccountSyncStatus | null; backup?: BackupStatus | null; catch_ups?: Array<ReplicaCatchUp>; certificates: Array<CertificateInfo>; cluster: ClusterStatus | null; cluster_unreached: LocalClusterView | null; cold?: ColdStatus | null; draining: boolean; failed_orders?: Array<FailedOrderInfo>; hostname: Domain; listeners: Array<ListenerInfo>; memory?: Array<NodeMemory>; migrations?: MigrationSummary | null; node: unknown; not_ready_because: Array<string>; pid: number; queue: QueueOverview | null; ready: boolean; refuses: Array<string>; reported_problems?: Array<Finding>; scrub?: ScrubStatus | null; upgrade?: UpgradeStatus | null; uptime_seconds: number; version: string };
export type SessionDetail = { session: SessionInfo; stalls: Array<SessionStall> };
export type SessionInfo = { backend?: string | null; command: string | null; ended: string | null; id: string; lasting_ms: number; leader: string | null; mailbox: string | null; node: string; originating_ip?: string | null; peer: string; received_bytes: number; replayed: number; resumed: number; sent_bytes: number; service: string; shard: number | null; since: string; tls: boolean; user: string | null };
export type SessionPage = { browsers: Array<BrowserSessionInfo>; browsers_incomplete?: string | null; next: string | null; sessions: Array<SessionInfo>; unreached: Array<UnreachedNode> };
export type SessionProtocol = "imap" | "pop3" | "smtp" | "lmtp" | "managesieve";
export type SessionStall = { at: string; cause: string; command: string | null; leader_after: string | null; leader_before: string | null; outcome: string; replays: number; shard: number; stalled_ms: number };
export type SessionsEnded = { ended: number; ids: Array<string>; unreached: Array<UnreachedNode> };
export type SettingChange = { name: string; new: string | null; old: string | null };
export type SettingOverrideInfo = { may_differ: boolean; name: string; origin: string };
export type SettingValues = Record<string, Secret>;
export type SettingsExport = { revision: number; values: Record<string, Secret>; variables: Record<string, Secret> };
export type SettingsOutcome = { changes: Array<SettingChange>; dry_run: boolean; nodes: Array<NodeSettingsInfo>; warnings: Array<string> };
export type Severity = "broken" | "warning" | "unknown" | "advice" | "good";
export type ShardLoad = { accounts: number; accounts_after: number; bytes: number; bytes_after: number; load: number | null; load_after: number | null; shard: number };
export type ShardVerification = { copies: Array<ReplicaDigest>; shard: number; verdict: VerificationVerdict };
export type ShareGrantee = string;
export type SieveScriptInfo = { active: boolean; bytes: number; digest: string; name: string };
export type SignInOptions = { single_sign_on: boolean };
export type SignInRefusal = { error: string; needs_code?: boolean };
export type SignInRequest = { address: string; code?: Secret | null; password: Secret };
export type SsoBindingInfo = { access_token_subject: string | null; admitted_subjects: Array<string>; id_token_subject: string | null; issuer: string | null };
export type StepOutcome = "changed" | "unchanged" | "failed" | "planned";
export type Subsystem = "acme" | "backend" | "backup" | "capacity" | "certificate" | "clock" | "cold" | "configuration" | "disk" | "filter" | "ldap" | "load" | "log" | "migration" | "oauth" | "queue" | "replica" | "sending" | "server";
export type SuspensionInfo = { reason: string | null; since: string };
export type Timestamp = number;
export type TlsFailure = { domain: Domain; mx: string | null; reporter: string; result: string | null; sessions: number };
export type TlsSessions = { domain: Domain; failed: number; mx: string | null; policy: string; reporter: string; successful: number };
export type TlsSummary = { failed: number; failures: Array<TlsFailure>; omitted_rows: number; reports: number; sessions: Array<TlsSessions>; since: string; successful: number; unreadable: Array<UnreadableReportInfo>; unreadable_count: number };
export type TraceClientInfo = { helo: string | null; ip: string | null; service: string; tls: string | null; user: string | null };
export type TraceEventInfo = { at: string; author: string | null; bytes: number | null; client: TraceClientInfo | null; log_id: string; message_id: string | null; node: string; queue_id: string | null; sender: string | null; steps: Array<TraceStepInfo>; subject: string | null };
export type TraceReply = { trace: TraceResult } | { retention: TraceRetention } | { logins: AccountLoginsInfo } | { audit: TraceReplyAudit };
export type TraceReplyAudit = { entries: Array<AuditEntryInfo>; next_until_ms: number | null };
export type TraceResult = { dropped_events: number; dropped_refusals: number; incomplete: boolean; messages: Array<MessageTrace>; more: boolean; retention_days: number };
export type TraceRetention = { changed: boolean; retention_days: number };
export type TraceStepInfo = { recipient: string | null; step: string; text: string };
export type TrainingLabel = "junk" | "good";
export type Uid = number;
export type UidSet = Array<[number, number]>;
export type UidValidity = number;
export type UndeliverableBacklog = { bytes: number; deferred_addresses: number; jobs: number; largest: Array<Address> };
export type UnreachedNode = { node: string; why: string };
export type UnreachedShard = { shard: number | null; why: string };
export type UnreadableReportInfo = { cause: string; from: string; received: string; subject: string };
export type UnsearchedMail = { account: string; reason: string };
export type UpcomingDefault = "kept-mail" | "auto-rebalance" | "auto-shards";
export type UpgradeStatus = { feature_level: number; feature_level_possible: number | null; inferred_opt_outs?: Array<UpcomingDefault>; remaining_ms: number | null; upcoming_defaults?: Array<UpcomingDefault>; upgrade_after_ms: number };
export type VacationInfo = { enabled: boolean; from: string | null; html: string | null; subject: string | null; text: string | null; until: string | null };
export type VacationInfoInput = { enabled?: boolean; from?: string | null; html?: string | null; subject?: string | null; text?: string | null; until?: string | null };
export type VerificationVerdict = "equal" | "differ" | "unreadable" | "not-comparable";
export type ZoneLossImpact = { without_copy: Array<number>; without_quorum: Array<number>; without_room: Array<number>; zone: string };
