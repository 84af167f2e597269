//! Back ends, and the homes of accounts and domains.

use mailrook_meta::{
    AccountHome, AccountRecord, Backend, BackendCredentials, BackendEndpoint, BackendSecret,
    BackendTls, DomainRecord, ExternalHome, LEVEL_BACKENDS, MasterLoginStyle,
};
use mailrook_types::Timestamp;

use super::*;

fn backend() -> Backend {
    Backend {
        imap: Some(BackendEndpoint {
            host: "h".to_owned(),
            port: 993,
            tls: BackendTls::Implicit,
        }),
        credentials: Some(BackendCredentials::Master {
            user: "m".to_owned(),
            password: BackendSecret::new("s3cret"),
            style: MasterLoginStyle::Authzid,
        }),
        ..Backend::new("old")
    }
}

fn put(backend: Backend, epoch_before: u64) -> MetaCommand {
    let backend = Box::new(backend);
    MetaCommand::PutBackend {
        backend,
        epoch_before,
    }
}

fn old() -> ExternalHome {
    ExternalHome {
        backend: "old".to_owned(),
        login: None,
    }
}

fn set_home(account: AccountId, epoch_before: u64, home: AccountHome) -> MetaCommand {
    MetaCommand::SetHome {
        account,
        epoch_before,
        home,
    }
}

fn assign_domain(backend: Option<&str>) -> MetaCommand {
    MetaCommand::SetDomainBackend {
        domain: domain("example.test"),
        backend: backend.map(str::to_owned),
    }
}

fn with_backend() -> Directory {
    let mut directory = Directory::new();
    directory.done(MetaCommand::RaiseFeatureLevel { to: LEVEL_BACKENDS });
    directory.done(put(backend(), 0));
    directory
}

fn record(directory: &Directory, account: AccountId) -> AccountRecord {
    match directory.ask(MetaQuery::AccountById(account)) {
        MetaAnswer::Account(Some(record)) => *record,
        other => panic!("{other:?}"),
    }
}

/// External recipients, after a trip through the wire format.
fn external(directory: &Directory, text: &str) -> Vec<String> {
    let answer = directory.ask(MetaQuery::Resolve(address(text)));
    match MetaAnswer::decode(&answer.encode()).unwrap() {
        MetaAnswer::Resolution(RecipientResolution::Local { external, .. }) => {
            let all = external.into_iter();
            all.map(|to| format!("{} {}", to.address, to.is_switching))
                .collect()
        }
        other => panic!("{other:?}"),
    }
}

fn hex(value: &impl serde::Serialize) -> String {
    let bytes = mailrook_kv::encode(value);
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn external_users_are_never_local_recipients() {
    let mut directory = with_backend();
    let here = directory.account("here@example.test");
    let away = directory.account("away@example.test");
    directory.done(set_home(away, 0, AccountHome::Switching(old())));
    directory.done(assign_domain(Some("old")));
    let members = ["here@example.test", "away@example.test", "who@example.test"];
    directory.alias("all@example.test", &members);

    assert_eq!(directory.resolve("all@example.test"), here.to_string());
    let expected = ["away+x@example.test true", "who@example.test false"];
    assert_eq!(external(&directory, "all+x@example.test"), expected);
    let postmaster = external(&directory, "postmaster@example.test");
    assert_eq!(postmaster, ["postmaster@example.test false"]);
    let login = directory.ask(MetaQuery::Login("who@example.test".to_owned()));
    assert!(matches!(login, MetaAnswer::BackendLogin { backend, .. } if backend == "old"));

    let catch_all = MetaCommand::SetCatchAll {
        domain: domain("example.test"),
        target: Some(address("here@example.test")),
    };
    assert!(directory.refused(catch_all.clone()).contains("not both"));
    directory.done(assign_domain(None));
    directory.done(catch_all);
    assert!(
        directory
            .refused(assign_domain(Some("old")))
            .contains("not both")
    );
}

#[test]
fn a_home_changes_by_compare_and_set_and_ends_sessions() {
    let mut directory = with_backend();
    let account = directory.account("u@example.test");
    let before = record(&directory, account);
    directory.done(set_home(account, 0, AccountHome::Backend(old())));
    let moved = record(&directory, account);
    assert!(moved.credentials_version > before.credentials_version);
    let log = directory.ask(MetaQuery::Revocations { after: Some(0) });
    assert!(matches!(log, MetaAnswer::Revocations(log) if log.accounts == Some(vec![account])));

    // The same home fences the reader of the old epoch, and ends no session.
    directory.done(set_home(account, moved.home_epoch, moved.home.clone()));
    let stale = directory.refused(set_home(account, moved.home_epoch, AccountHome::Here));
    assert!(stale.contains("changed concurrently"), "{stale}");
    assert_eq!(
        record(&directory, account).credentials_version,
        moved.credentials_version
    );
}

#[test]
fn a_back_end_is_removed_only_after_its_last_user() {
    let mut directory = with_backend();
    let account = directory.account("u@example.test");
    directory.done(set_home(account, 0, AccountHome::Backend(old())));
    directory.done(assign_domain(Some("old")));
    let remove = MetaCommand::RemoveBackend("old".to_owned());
    assert!(
        directory
            .refused(remove.clone())
            .ends_with("1 accounts and 1 domains")
    );
    directory.done(MetaCommand::RemoveAccount(address("u@example.test")));
    directory.done(MetaCommand::RemoveDomain(domain("example.test")));
    directory.done(remove.clone());
    assert_eq!(directory.refused(remove), "there is no back end old");
}

#[test]
fn settings_are_checked() {
    let mut directory = with_backend();
    assert_eq!(
        directory.refused(put(backend(), 0)),
        "back end old already exists"
    );
    assert!(
        directory
            .refused(put(backend(), 999))
            .contains("changed concurrently")
    );
    assert!(
        directory
            .refused(put(Backend::new("empty"), 0))
            .contains("needs an IMAP")
    );
    let with_format = |format: &str| Backend {
        name: "new".to_owned(),
        login_format: format.to_owned(),
        ..backend()
    };
    for format in ["admin", "%d", "%n%", "%n%x", "%%u"] {
        assert!(
            directory
                .refused(put(with_format(format), 0))
                .contains("login format")
        );
    }
    let name = with_format("%n%%%d/%u").login_name(&address("a%d@b.test"));
    assert_eq!(name, "a%d%b.test/a%d@b.test");
    assert!(!format!("{:?}", backend()).contains("s3cret"));
}

#[test]
fn records_without_a_back_end_keep_the_bytes_of_older_releases() {
    let mut directory = with_backend();
    let account = directory.account("u@example.test");
    let mut record = record(&directory, account);
    for enabled in [false, true] {
        record.enabled = enabled;
        let head = (record.id, &record.address, record.shard, enabled);
        let quotas = (None::<u64>, None::<u64>);
        let tail = (
            &record.credentials,
            record.credentials_version,
            record.created,
        );
        assert_eq!(hex(&record), hex(&(head, quotas, tail)));
    }
    for catch_all in [None, Some(record.address.clone())] {
        let fields = (domain("a.test"), catch_all.clone(), Timestamp(1));
        let record = DomainRecord {
            domain: domain("a.test"),
            catch_all,
            created: Timestamp(1),
            backend: None,
        };
        assert_eq!(hex(&record), hex(&fields));
    }
    let local = RecipientResolution::Local {
        accounts: Vec::new(),
        elsewhere: vec![address("u@a.test")],
        external: Vec::new(),
    };
    assert_eq!(hex(&local), "000001087540612e74657374");
    assert_eq!(hex(&RecipientResolution::TooManyTargets), "03");
}

#[test]
fn back_ends_and_homes_keep_their_format() {
    let stored = "036f6c64010168e107000000000000000225750100016d0673336372657400";
    assert_eq!(hex(&backend()), stored);
    let record = AccountRecord {
        id: AccountId(1),
        address: address("u@a.test"),
        shard: ShardId(2),
        enabled: true,
        quota_storage_bytes: None,
        quota_messages: None,
        credentials: Vec::new(),
        credentials_version: 3,
        created: Timestamp(0),
        home: AccountHome::Switching(old()),
        home_epoch: 9,
    };
    assert_eq!(
        hex(&record),
        "01087540612e7465737402020102036f6c6400090000000300"
    );
}
