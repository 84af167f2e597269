//! Settings for kept mail and for the other folders, and the sweep that ends kept mail.

use futures::{FutureExt, future::BoxFuture};
use mailrook_admin_api::{
    ExpiringMail, LimitSetting, QuotaReply, ReloadResult, Role, RoleGrant, ServerHealth,
    ServerStatus,
};
use mailrook_admin_host::SessionHost;
use mailrook_limits::retention::LegalHold;
use mailrook_quota_sweep::held_mail_problem;
use mailrook_recovery_state::{AbandonedHistory, Fork};
use mailrook_sender::DsnGenerator;
use mailrook_store_api::{
    MailstoreCalls,
    shard::{KeptKind, KeptMessage, RetentionState, account_operation, retention_call},
};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::{ClusterHost, ExaminationInput, PublicSite, ServerHost, tests::status};

const MINUTE: Duration = Duration::from_secs(60);
const MESSAGE_BYTES: u64 = 16;

/// Host whose status the test sets.
struct StatusHost(Mutex<ServerStatus>);

impl ServerHost for StatusHost {
    fn reporter(&self) -> DsnGenerator {
        StillHost.reporter()
    }

    fn status(&self) -> BoxFuture<'_, ServerStatus> {
        std::future::ready(self.0.lock().clone()).boxed()
    }

    fn health(&self) -> ServerHealth {
        ServerHost::health(&StillHost)
    }

    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>> {
        ServerHost::examined(&StillHost)
    }

    fn sessions(&self) -> Arc<dyn SessionHost> {
        StillHost.sessions()
    }

    fn reload(&self) -> Result<ReloadResult, String> {
        StillHost.reload()
    }

    fn clear_errors(&self) {}

    fn stop(&self) {}

    fn public_site(&self) -> Option<PublicSite> {
        None
    }

    fn cluster(&self) -> Option<Arc<dyn ClusterHost>> {
        None
    }
}

impl Site {
    async fn keeping(days: u64) -> Site {
        let site = Site::new().await;
        site.set("autoexpunge-set", json!({"keep_deleted_days": days})).await;
        assert_eq!(site.sweep().await, Some(Ok(())));
        site
    }

    fn with_status_host(&mut self) -> Arc<StatusHost> {
        let host = Arc::new(StatusHost(Mutex::new(status(Vec::new()))));
        self.admin.host = Arc::clone(&host) as _;
        host
    }

    /// Appends messages, and expunges them.
    pub(super) async fn delete(&self, user: &str, mailbox: &str, count: usize) {
        self.append(user, mailbox, count).await;
        let mailbox = self.status(user, mailbox).await.id;
        self.change(user, account_operation::remove(mailbox, all_uids()).request).await;
        // Each command advances the purge.
        for _ in 0..=count / 32 {
            let nothing = (QUOTA_WARNINGS, Vec::new(), SharedTableOp::Delete);
            self.store.update(vec![nothing]).await.unwrap();
        }
    }

    pub(super) async fn retention(&self, user: &str) -> RetentionState {
        let id = self.id(user).await;
        self.store.read_account(id, retention_call::state(id)).await.unwrap().unwrap()
    }

    async fn kept(&self, user: &str) -> Vec<KeptMessage> {
        let id = self.id(user).await;
        let read = retention_call::messages(id, all_uids(), 1_000);
        self.store.read_account(id, read).await.unwrap().unwrap()
    }

    async fn kept_counts(&self) -> [u64; 2] {
        [self.retention(ANN).await.messages, self.retention(BOB).await.messages]
    }

    /// Sets or lifts a legal hold in the directory only.
    async fn set_legal_hold(&self, user: &str, is_held: bool) {
        let key =
            PolicyKey::of(PolicyKind::LEGAL_HOLD, PolicySubject::Account(self.id(user).await));
        let change = match is_held {
            true => policies::put(key, &LegalHold::default()),
            false => policies::delete(key),
        };
        policies::change(&self.store, vec![change]).await.unwrap().unwrap();
    }

    async fn run_minutes(&mut self, sweeper: &mut QuotaSweeper, minutes: u32) {
        for _ in 0..minutes {
            self.jump(MINUTE);
            sweeper.tick(self.admin.quota_services(), self.now).await.unwrap().unwrap();
        }
    }
}

#[tokio::test]
async fn kept_mail_ends_on_time_through_clock_jumps_and_legal_holds() {
    for seed in 0..6 {
        let (mut random, has_jumps) = (StdRng::seed_from_u64(seed), seed > 0);
        let mut site = Site::keeping(1).await;
        let (mut sweeper, mut log_time) = (QuotaSweeper::default(), site.now);
        let mut set_clock = |site: &mut Site, hours: i64| {
            site.now = Timestamp(site.now.0 + hours * 3_600_000);
            // Log time never goes back.
            site.store.advance_log_time(site.now.saturating_since(log_time));
            log_time = log_time.max(site.now);
        };
        let (mut deleted_at, mut is_held, mut disturbed_at) = (Vec::new(), false, 0);
        for hour in 0..240 {
            if has_jumps && hour < 160 && random.random_ratio(1, 30) {
                let days = [-400, -3, -1, 1, 3, 400][random.random_range(0..6)];
                set_clock(&mut site, days * 24);
                disturbed_at = hour;
            }
            if random.random_ratio(1, if is_held { 15 } else { 60 }) {
                is_held = !is_held;
                site.set_legal_hold(ANN, is_held).await;
                disturbed_at = hour;
            }
            if random.random_ratio(1, 5) {
                let mailbox = ["Sent", "Drafts"][random.random_range(0..2)];
                site.delete(ANN, mailbox, random.random_range(1..20)).await;
            }
            let before = site.kept(ANN).await;
            deleted_at.resize(
                before.last().map_or(0, |last| last.uid.get() as usize).max(deleted_at.len()),
                hour,
            );
            set_clock(&mut site, 1);
            sweeper.tick(site.admin.quota_services(), site.now).await.unwrap().unwrap();
            let after: UidSet = site.kept(ANN).await.iter().map(|message| message.uid).collect();
            for message in before {
                let age = hour + 1 - deleted_at[message.uid.get() as usize - 1];
                let is_draft = message.kind == KeptKind::Draft;
                let may_end = !is_held && (is_draft || age >= 24);
                // A wrong date may be found only at the daily review.
                let is_late = if has_jumps { age.min(hour - disturbed_at) > 52 } else { age > 25 };
                let must_end = !is_held && (is_draft || is_late);
                let is_right = if after.contains(message.uid) { !must_end } else { may_end };
                assert!(is_right, "seed {seed}, hour {hour}, age {age}: {message:?}");
            }
        }
    }
}

#[tokio::test]
async fn settings_reach_the_shards_and_none_ends_all_kept_mail() {
    let site = Site::new().await;
    site.set("autoexpunge-set", json!({"keep_deleted_days": 9})).await;
    site.quota("apply", json!({})).await;
    site.delete(ANN, "Sent", 100).await;
    site.delete(BOB, "Sent", 1).await;
    site.set("autoexpunge-set", json!({"account": ANN, "keep_deleted_days": "none"})).await;
    site.delete(ANN, "Sent", 1).await;
    assert_eq!(site.kept_counts().await, [100, 1]);
    let listed = site.quota("autoexpunge-list", json!({})).await;
    let days = |at: usize| &listed["quota_reply"]["autoexpunge"][at]["keep_deleted_days"];
    assert_eq!(json!([days(0), days(1)]), json!([9, "none"]));
    assert_eq!(site.sweep().await, Some(Ok(())));
    assert_eq!(site.kept_counts().await, [0, 1]);

    site.set("autoexpunge-set", json!({"keep_deleted_days": "none"})).await;
    assert_eq!(site.sweep().await, Some(Ok(())));
    site.delete(BOB, "Sent", 1).await;
    assert_eq!(site.kept_counts().await, [0, 0]);
}

#[tokio::test]
async fn deleted_mail_is_kept_for_14_days_unless_the_site_opts_out() {
    let mut site = Site::new().await;
    let shown = async |site: &Site| {
        let listed = site.quota("autoexpunge-list", json!({})).await;
        listed["quota_reply"]["autoexpunge"][0]["keep_deleted_days"].clone()
    };
    assert_eq!(shown(&site).await, 14);
    site.run_hours(1).await;
    site.delete(ANN, "Sent", 1).await;
    for (days, kept) in [(13, 1), (2, 0)] {
        site.run_hours(days * 24).await;
        assert_eq!(site.kept_counts().await, [kept, 0]);
    }
    for (choice, days, kept) in [("none", json!("none"), 0), ("default", json!(14), 1)] {
        site.set("autoexpunge-set", json!({"keep_deleted_days": choice})).await;
        assert_eq!(shown(&site).await, days);
        site.run_hours(1).await;
        site.delete(ANN, "Sent", 1).await;
        assert_eq!(site.kept_counts().await, [kept, 0]);
    }
}

#[tokio::test]
async fn kept_mail_lasts_14_days_below_level_17_if_no_time_is_set() {
    let mut site = Site::on(MemoryCluster::with_directory_at(16)).await;
    site.set("autoexpunge-set", json!({"account": ANN, "keep_deleted_days": 9})).await;
    site.run_hours(1).await;
    site.delete(ANN, "Sent", 1).await;
    site.set("autoexpunge-set", json!({"account": ANN, "keep_deleted_days": "default"})).await;
    for (days, kept) in [(13, 1), (2, 0)] {
        site.run_hours(days * 24).await;
        assert_eq!(site.kept_counts().await, [kept, 0]);
    }
    site.set("autoexpunge-set", json!({"keep_deleted_days": "default"})).await;
    let listed = site.quota("autoexpunge-list", json!({})).await;
    assert_eq!(listed["quota_reply"]["autoexpunge"][0]["keep_deleted_days"], 14);
}

#[tokio::test]
async fn ordinary_pass_reads_each_account_once_and_only_if_mail_was_ever_kept() {
    for (mut site, reads) in
        [(Site::on(MemoryCluster::with_directory_at(16)).await, 0), (Site::keeping(1).await, 2)]
    {
        site.delete(ANN, "Sent", 1).await;
        let mut sweeper = QuotaSweeper::default();
        site.run_minutes(&mut sweeper, 1).await;
        let before = site.store.mail_queries();
        site.run_minutes(&mut sweeper, 1).await;
        assert_eq!(site.store.mail_queries() - before, reads);
    }
}

#[tokio::test]
async fn kept_mail_beyond_the_quota_ends_oldest_first_in_any_pass() {
    let (mut site, mut sweeper) = (Site::keeping(9).await, QuotaSweeper::default());
    site.set("default-set", json!({"bytes": 30 * MESSAGE_BYTES})).await;
    site.run_minutes(&mut sweeper, 1).await;
    for _ in 0..3 {
        site.delete(ANN, "Sent", 20).await;
    }
    site.run_minutes(&mut sweeper, 1).await;
    let kept = site.kept(ANN).await;
    assert_eq!((kept.len(), kept[0].uid.get()), (30, 31));
}

#[tokio::test]
async fn full_disk_ends_a_ration_of_the_oldest_kept_mail_at_a_time() {
    let (mut site, mut sweeper) = (Site::keeping(9).await, QuotaSweeper::default());
    let host = site.with_status_host();
    site.delete(BOB, "Sent", 30).await;
    site.run_hours(8).await;
    site.delete(ANN, "Sent", 30).await;
    site.run_hours(1).await;
    // Space comes back in the second period, and no longer in the third.
    for (missing, expected) in
        [(10, [30, 10]), (4, [30, 10]), (4, [30, 2]), (0, [30, 2]), (0, [30, 2])]
    {
        host.0.lock().node = json!({
            "disk_full": missing > 0,
            "disk_free_bytes": 1_000 - missing * MESSAGE_BYTES,
            "disk_resume_bytes": 1_000,
        });
        site.run_minutes(&mut sweeper, 15).await;
        assert_eq!(site.kept_counts().await, expected);
    }
}

#[tokio::test]
async fn unmerged_history_stops_the_end_of_kept_mail_and_of_legal_holds() {
    let mut site = Site::keeping(1).await;
    site.set_legal_hold(BOB, true).await;
    site.run_hours(1).await;
    site.delete(ANN, "Sent", 1).await;
    let history = AbandonedHistory { end_ms: 1, forks: Default::default() };
    Fork::Backup(history).record(&site.store).await.unwrap();
    site.set_legal_hold(BOB, false).await;
    site.set("autoexpunge-set", json!({"keep_deleted_days": "none"})).await;
    site.run_hours(1).await;
    assert_eq!(site.kept_counts().await, [1, 0]);
    assert!(site.retention(BOB).await.retention.has_legal_hold);
    let scope = mailrook_admin_api::LegalHoldScope::Account(Address::parse(BOB).unwrap());
    let lift = AdminRequest::LegalHold(mailrook_admin_api::LegalHoldRequest::Lift { scope });
    site.admin.handle_as(&RoleGrant::SITE, lift).await.unwrap();
    assert!(site.retention(BOB).await.retention.has_legal_hold);
}

#[tokio::test]
async fn held_mail_beyond_its_limit_is_charged_and_reported_to_the_site_role_only() {
    let mut site = Site::new().await;
    let host = site.with_status_host();
    site.set("default-set", json!({"bytes": 30 * MESSAGE_BYTES})).await;
    site.set_legal_hold(ANN, true).await;
    site.run_hours(1).await;
    for _ in 0..2 {
        site.delete(ANN, "Sent", 20).await;
    }
    site.run_hours(1).await;
    assert_eq!(site.retention(ANN).await.retention.excess_bytes, 10 * MESSAGE_BYTES);
    assert_eq!(site.admin.kept_mail_totals().await.unwrap().held_messages, 40);
    let problem = || held_mail_problem(&site.store, Domain::parse("m.test").unwrap());
    let found = problem().await.unwrap();
    assert!(found.found.contains(ANN), "{found:?}");
    host.0.lock().reported_problems.push(found);

    let read_only = RoleGrant { role: Role::ReadOnly, domains: None };
    let show = AdminRequest::AccountShow { address: Address::parse(ANN).unwrap() };
    for (request, trace) in [
        (AdminRequest::Status, "legal hold"),
        (AdminRequest::Overview, "legal hold"),
        (AdminRequest::Overview, "needs attention"),
        (show, "kept_bytes"),
    ] {
        for grant in [&RoleGrant::SITE, &read_only] {
            let reply = json!(site.admin.handle_as(grant, request.clone()).await.unwrap());
            assert_eq!(reply.to_string().contains(trace), grant.is_site(), "{reply}");
        }
    }
    site.set("default-set", json!({"bytes": 40 * MESSAGE_BYTES})).await;
    for _ in 0..2 {
        assert_eq!(site.sweep().await, Some(Ok(())));
    }
    assert_eq!(problem().await, None);
}

#[tokio::test]
async fn other_folders_expire_as_previewed_but_a_former_trash_starts_afresh() {
    let mut site = Site::keeping(9).await;
    for (user, mailbox, count) in
        [(ANN, "Sent", 5), (ANN, "Junk", 1), (ANN, "Trash", 1), (BOB, "INBOX", 2)]
    {
        site.append(user, mailbox, count).await;
    }
    site.run_hours(30).await;
    site.append(ANN, "Sent", 6).await;
    let ann = Address::parse(ANN).unwrap();
    site.admin.set_special_use(&ann, "Archive", Some("\\Trash")).await.unwrap();
    let preview =
        site.admin.preview_autoexpunge((None, None), LimitSetting::Value(1), None, site.now);
    let expiring =
        ExpiringMail { messages: 7, bytes: 7 * MESSAGE_BYTES, accounts: 2, uncounted_accounts: 0 };
    assert_eq!(preview.await.unwrap(), QuotaReply::AutoexpungePreview { expiring, next: None });

    site.set("autoexpunge-set", json!({"other_days": 1})).await;
    for (hours, counts) in [(22, [6, 1, 1]), (5, [0, 1, 0])] {
        site.run_hours(hours).await;
        for (mailbox, count) in ["Sent", "Junk", "Trash"].into_iter().zip(counts) {
            assert_eq!(site.count(ANN, mailbox).await, count, "{mailbox}");
        }
        assert_eq!(site.retention(BOB).await.messages, 2);
    }
}
