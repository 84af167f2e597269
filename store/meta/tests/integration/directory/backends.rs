//! Back ends, and the homes of accounts and domains.

use mailrook_meta::{
    AccountHome, AccountRecord, Backend, BackendCredentials, BackendDelivery, BackendEndpoint,
    BackendRecord, BackendSecret, BackendTls, ClientAddressForwarding, DeliveryProtocol,
    DomainRecord, ExternalHome, ExternalRecipient, MasterLoginStyle,
};
use mailrook_types::Timestamp;

use super::*;

fn backend() -> Backend {
    Backend {
        imap: Some(BackendEndpoint { host: "h".to_owned(), port: 993, tls: BackendTls::Implicit }),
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
    MetaCommand::PutBackend { backend, epoch_before }
}

fn old() -> ExternalHome {
    ExternalHome { backend: "old".to_owned(), login: None }
}

fn set_home(account: AccountId, epoch_before: u64, home: AccountHome) -> MetaCommand {
    MetaCommand::SetHome { account, epoch_before, home }
}

fn assign_domain(backend: Option<&str>) -> MetaCommand {
    MetaCommand::SetDomainBackend {
        domain: domain("example.test"),
        backend: backend.map(str::to_owned),
    }
}

fn with_backend() -> Directory {
    let mut directory = Directory::new();
    directory.done(MetaCommand::RaiseFeatureLevel { to: 13 });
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
            all.map(|to| format!("{} {}", to.address, to.is_switching)).collect()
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
    assert!(directory.refused(assign_domain(Some("old"))).contains("not both"));
}

#[test]
fn sender_specified_routing_never_reaches_a_back_end() {
    let mut directory = with_backend();
    let away = directory.account("away@example.test");
    directory.done(set_home(away, 0, AccountHome::Backend(old())));
    directory.done(assign_domain(Some("old")));
    for local in ["u%far.test", "far.test!u", "\"u@far.test\"", "u+x%far.test"] {
        let answer = directory.ask(MetaQuery::Resolve(address(&format!("{local}@example.test"))));
        assert!(
            matches!(answer, MetaAnswer::Resolution(RecipientResolution::NoSuchUser)),
            "{local}: {answer:?}"
        );
    }
    for local in ["away+x%far.test", "away+x.far.test!u", "\"away+x@far.test\""] {
        let found = external(&directory, &format!("{local}@example.test"));
        assert_eq!(found, ["away@example.test false"]);
    }
}

#[test]
fn other_names_of_an_account_do_not_log_in_at_the_domains_back_end() {
    let mut directory = with_backend();
    directory.account("u@example.test");
    directory.alias("info@example.test", &["u@example.test"]);
    directory.done(assign_domain(Some("old")));
    for local in ["info", "u+x", "u%example.test", "\"u@example.test\""] {
        let login = directory.ask(MetaQuery::Login(format!("{local}@example.test")));
        assert!(matches!(login, MetaAnswer::Login(None)), "{local}: {login:?}");
    }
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
    assert_eq!(record(&directory, account).credentials_version, moved.credentials_version);
}

#[test]
fn a_back_end_is_removed_only_after_its_last_user() {
    let mut directory = with_backend();
    let account = directory.account("u@example.test");
    directory.done(set_home(account, 0, AccountHome::Backend(old())));
    directory.done(assign_domain(Some("old")));
    let remove = MetaCommand::RemoveBackend("old".to_owned());
    assert!(directory.refused(remove.clone()).ends_with("1 account and 1 domain"));
    directory.done(MetaCommand::RemoveAccount(address("u@example.test")));
    directory.done(MetaCommand::RemoveDomain(domain("example.test")));
    directory.done(remove.clone());
    assert_eq!(directory.refused(remove), "there is no back end old");
}

#[test]
fn settings_are_checked() {
    let mut directory = with_backend();
    assert_eq!(directory.refused(put(backend(), 0)), "back end old already exists");
    assert!(directory.refused(put(backend(), 999)).contains("changed concurrently"));
    assert!(directory.refused(put(Backend::new("empty"), 0)).contains("needs an IMAP"));
    let with_format = |format: &str| Backend {
        name: "new".to_owned(),
        login_format: format.to_owned(),
        ..backend()
    };
    for format in ["admin", "%d", "%n%", "%n%x", "%%u"] {
        assert!(directory.refused(put(with_format(format), 0)).contains("login format"));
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
        let tail = (&record.credentials, record.credentials_version, record.created);
        assert_eq!(hex(&record), hex(&(head, quotas, tail)));
    }
    for catch_all in [None, Some(record.address.clone())] {
        let fields = (domain("a.test"), catch_all.clone(), Timestamp(1));
        let record = DomainRecord {
            alias_of: None,
            alias_domains: Vec::new(),
            renaming_from: None,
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
    assert_eq!(hex(&record), "01087540612e7465737402020102036f6c6400090000000300");
}

#[test]
fn back_end_settings_and_routes_keep_their_format() {
    let endpoint = |tls| BackendEndpoint { host: "h".to_owned(), port: 24, tls };
    let backend = Backend {
        pop3: Some(endpoint(BackendTls::StartTls)),
        delivery: Some(BackendDelivery {
            protocol: DeliveryProtocol::BackupMx,
            endpoint: endpoint(BackendTls::Plaintext),
            verify_recipients: true,
        }),
        ca_pem: Some("c".to_owned()),
        tls_name: Some("t".to_owned()),
        client_address: ClientAddressForwarding::Off,
        ..Backend::new("old")
    };
    let record = BackendRecord { backend, epoch: 7, accounts: 8, domains: 9 };
    assert_eq!(hex(&record), "036f6c6400010168180100010201681802010101630101740202257500070809");
    let credentials = (
        BackendCredentials::OAuthClient {
            token_url: "a".to_owned(),
            client_id: "b".to_owned(),
            client_secret: BackendSecret::new("c"),
        },
        BackendCredentials::OAuthServiceAccount {
            token_url: "a".to_owned(),
            client_email: "b".to_owned(),
            private_key: BackendSecret::new("c"),
        },
    );
    assert_eq!(hex(&credentials), "0101610162016302016101620163");
    let variants = (MasterLoginStyle::UserFirst('*'), DeliveryProtocol::Lmtp);
    assert_eq!(hex(&variants), "01012a00");
    let split = DomainRecord {
        alias_of: None,
        alias_domains: Vec::new(),
        renaming_from: None,
        domain: domain("a.test"),
        catch_all: None,
        created: Timestamp(0),
        backend: Some("old".to_owned()),
    };
    assert_eq!(hex(&split), "06612e7465737402036f6c6400");
    let resolution = RecipientResolution::Local {
        accounts: Vec::new(),
        elsewhere: Vec::new(),
        external: vec![ExternalRecipient {
            address: address("u@a.test"),
            account: Some(AccountId(5)),
            backend: "old".to_owned(),
            is_switching: false,
        }],
    };
    assert_eq!(hex(&resolution), "04000001087540612e746573740105036f6c6400");
}

#[test]
fn back_end_commands_keep_their_format() {
    assert_eq!(hex(&put(backend(), 7)), format!("31{}07", hex(&backend())));
    let add = MetaCommand::AddAccountWithHome {
        account: NewAccount {
            address: address("u@a.test"),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        },
        home: AccountHome::Backend(old()),
    };
    let replace = MetaCommand::ReplaceVerifier {
        account: AccountId(5),
        name: "m".to_owned(),
        before: vec![3],
        verifier: vec![4],
    };
    for (command, stored) in [
        (MetaCommand::RemoveBackend("old".to_owned()), "32036f6c64"),
        (set_home(AccountId(5), 7, AccountHome::Here), "33050700"),
        (assign_domain(None), "340c6578616d706c652e7465737400"),
        (add, "35087540612e7465737400000001036f6c6400"),
        (replace, "3605016d01030104"),
    ] {
        assert_eq!(hex(&command), stored);
    }
}

#[test]
fn login_format_without_a_domain_serves_only_one_domain() {
    let mut directory = Directory::new();
    directory.done(MetaCommand::RaiseFeatureLevel { to: 13 });
    directory.done(MetaCommand::AddDomain(domain("second.test")));
    let short = Backend { login_format: "%n".to_owned(), ..backend() };
    let second = || MetaCommand::SetDomainBackend {
        domain: domain("second.test"),
        backend: Some("old".to_owned()),
    };
    let epoch_of = |reply| match reply {
        MetaReply::Epoch(epoch) => epoch,
        other => panic!("{other:?}"),
    };
    let epoch = epoch_of(directory.apply(put(short.clone(), 0)));
    directory.done(assign_domain(Some("old")));
    directory.done(assign_domain(Some("old")));
    let refusal = directory.refused(second());
    assert!(refusal.contains("only one domain"), "{refusal}");

    let epoch = epoch_of(directory.apply(put(backend(), epoch)));
    directory.done(second());
    let refusal = directory.refused(put(short, epoch));
    assert!(refusal.contains("only one domain"), "{refusal}");
}
