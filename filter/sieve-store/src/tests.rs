//! The service on the in-memory store, which runs the real state machines.

use std::sync::Arc;

use mailrook_sieve::{ActionKind, ChainEntry, Envelope, Facts, Input, Message, Run};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, Mailstore,
    meta::{MetaCommand, MetaReply, NewAccount, meta_command},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain, Timestamp};

use super::*;

const KEEP: &[u8] = b"keep;";

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

fn named(name: &str) -> ScriptRef {
    ScriptRef::Name(name.to_owned())
}

fn forward_to(targets: &[&str]) -> Forwarding {
    Forwarding { targets: targets.iter().copied().map(address).collect(), ..Forwarding::default() }
}

/// Returns a cluster with ann@a.test and bob@a.test, its service, and Ann's account.
async fn start(config: SieveConfig) -> (MemoryCluster, SieveStore, AccountId) {
    let cluster = MemoryCluster::new();
    let add = MetaCommand::AddDomain(Domain::parse("a.test").unwrap());
    cluster.command(add).await.unwrap();
    let mut accounts = Vec::new();
    for user in ["ann@a.test", "bob@a.test"] {
        let add = meta_command::add_account(NewAccount {
            address: address(user),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        accounts.push(cluster.write(add).await.unwrap().unwrap().id);
    }
    let shared = Arc::new(cluster.clone());
    let store = SieveStore::new(shared.clone(), shared, config);
    (cluster, store, accounts[0])
}

fn code<T: std::fmt::Debug>(result: Result<T, SieveError>) -> &'static str {
    result.unwrap_err().response_code().unwrap()
}

/// Runs a generated script at `now`, in seconds.
fn actions(script: &str, now: i64) -> Vec<ActionKind> {
    let script = mailrook_sieve::compile(script.as_bytes(), &Default::default()).unwrap();
    let message = Message::parse(b"To: ann@a.test\r\n\r\n");
    let envelope = Envelope { from: "carol@b.test", to: "ann@a.test", other_to: &[], auth: None };
    let input = Input::new(&message, envelope, now);
    let chain = [ChainEntry::new("generated", &script)];
    let Run::Done(outcome) = mailrook_sieve::run(&chain, &input, &mut Facts::default()) else {
        panic!("the script needs facts");
    };
    assert_eq!(outcome.error, None);
    let kinds = outcome.actions.into_iter().map(|action| action.kind);
    kinds.collect()
}

fn reply(vacation: &Vacation, now: i64) -> Option<mailrook_sieve::Vacation> {
    let sieve = AccountSieve { vacation: vacation.clone(), ..AccountSieve::default() };
    let mut actions = actions(&vacation_script(&sieve)?, now).into_iter();
    actions.find_map(|action| match action {
        ActionKind::Vacation(reply) => Some(reply),
        _ => None,
    })
}

#[tokio::test]
async fn a_script_keeps_its_id_and_bytes_and_wakes_watchers() {
    let (cluster, store, ann) = start(SieveConfig::default()).await;
    let id = store.put(ann, "a", KEEP, Some(0)).await.unwrap().id;
    assert_eq!(store.for_delivery(ann).await.unwrap().texts, []);
    let mut watch = cluster.watch_account(ann).await.unwrap();
    let activated = store.activate(ann, Some(named("a")), None).await.unwrap();
    let notice = watch.wait_for_change().await.unwrap();
    assert_eq!(notice.map(|modseq| modseq.0), Some(activated.new_state));

    let text = "# Grüße\nkeep;\r\n".as_bytes();
    assert_eq!(store.put(ann, "a", text, None).await.unwrap().id, id);
    store.rename(ann, named("a"), "b", None).await.unwrap();
    let script = store.get(ann, named("b")).await.unwrap();
    assert_eq!((script.info.id, script.is_active), (id, true));
    assert_eq!(script.text, text);
    assert_eq!(store.for_delivery(ann).await.unwrap().text(id), Some(text));

    let stale = store.put(ann, "b", KEEP, Some(activated.new_state)).await;
    assert!(matches!(stale, Err(SieveError::StateMismatch)));
    let invalid = store.put(ann, "b", b"keep;\nfrobnicate;", None).await;
    assert!(invalid.unwrap_err().to_string().starts_with("line 2"));
    assert_eq!(store.get(ann, named("b")).await.unwrap().text, text);
}

#[tokio::test]
async fn refusals_have_managesieve_codes() {
    let config = SieveConfig { scripts_max: 2, ..SieveConfig::default() };
    let (cluster, store, ann) = start(config).await;
    for name in ["a", "b"] {
        store.create(ann, name, KEEP, None).await.unwrap();
    }
    store.activate(ann, Some(named("a")), None).await.unwrap();
    assert_eq!(code(store.get(ann, named("A")).await), "NONEXISTENT");
    assert_eq!(code(store.delete(ann, named("a"), None).await), "ACTIVE");
    assert_eq!(code(store.create(ann, "a", KEEP, None).await), "ALREADYEXISTS");
    assert_eq!(code(store.rename(ann, named("b"), "a", None).await), "ALREADYEXISTS");
    assert_eq!(code(store.put(ann, "c", KEEP, None).await), "QUOTA/MAXSCRIPTS");
    assert_eq!(code(store.have_space(ann, "c", 1).await), "QUOTA/MAXSCRIPTS");
    store.have_space(ann, "b", 1 << 20).await.unwrap();
    assert_eq!(code(store.have_space(ann, "b", u64::MAX).await), "QUOTA/MAXSIZE");
    cluster.set_reachable(false);
    assert_eq!(code(store.list(ann).await), "TRYLATER");
}

#[test]
fn names_follow_rfc_5804() {
    for name in ["a b/../\"c\"", &"𝄞".repeat(128)] {
        check_script_name(name).unwrap();
    }
    for name in ["", "a\n", "\u{7f}", "\u{85}", "\u{2028}", &"a".repeat(513)] {
        assert!(check_script_name(name).is_err(), "{name:?}");
    }
}

#[tokio::test]
async fn forwarding_obeys_the_site() {
    let config =
        SieveConfig { remote_forwarding: false, redirects_max: 1, ..SieveConfig::default() };
    let (_, store, ann) = start(config).await;
    for (targets, reason) in [
        (&["x@b.test"][..], "remote addresses"),
        (&["nobody@a.test"], "does not exist"),
        (&["Ann+x@a.test"], "own address"),
        (&["bob@a.test", "bob+x@a.test"], "at most 1"),
    ] {
        let refused = store.set_forwarding(ann, forward_to(targets), None).await;
        let error = refused.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let twice = forward_to(&["bob@a.test", "Bob@a.test"]);
    store.set_forwarding(ann, twice, None).await.unwrap();
    let stored = store.list(ann).await.unwrap().forwarding;
    assert_eq!(stored.targets, forward_to(&["bob@a.test"]).targets);
    assert_eq!((stored.keep_copy, stored.bindings.len()), (false, 1));

    store.check(ann, b"redirect \"bob@a.test\";").await.unwrap();
    let remote = store.check(ann, b"keep;\nredirect \"x@b.test\";").await;
    let error = remote.unwrap_err().to_string();
    assert!(error.starts_with("line 2") && error.contains("remote"), "{error}");
}

#[tokio::test]
async fn shared_scripts_change_the_version_and_go_with_their_domain() {
    let (cluster, store, _) = start(SieveConfig::default()).await;
    let domain = Domain::parse("b.test").unwrap();
    let of_domain = Some(&domain);
    assert!(store.put_shared(of_domain, AFTER, KEEP).await.is_err());
    let mut versions = vec![store.shared_version().await.unwrap()];
    assert_eq!(versions, [0]);
    let add = MetaCommand::AddDomain(domain.clone());
    cluster.command(add.clone()).await.unwrap();
    assert!(store.put_shared(of_domain, "other", KEEP).await.is_err());
    for (domain, name) in [(of_domain, AFTER), (None, "common"), (None, BEFORE)] {
        store.put_shared(domain, name, KEEP).await.unwrap();
        versions.push(store.shared_version().await.unwrap());
    }
    assert_eq!(store.shared_scripts(of_domain).await.unwrap().len(), 1);
    store.delete_shared(None, BEFORE).await.unwrap();
    versions.push(store.shared_version().await.unwrap());
    assert_eq!(code(store.delete_shared(None, BEFORE).await), "NONEXISTENT");

    let remove = MetaCommand::RemoveDomain(domain.clone());
    cluster.command(remove).await.unwrap();
    cluster.command(add).await.unwrap();
    versions.push(store.shared_version().await.unwrap());
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert_eq!(store.shared_scripts(of_domain).await.unwrap(), []);
    let site = store.shared_scripts(None).await.unwrap();
    assert_eq!((site.len(), &*site[0].name), (1, "common"));
}

#[tokio::test]
async fn invalid_vacations_name_their_property() {
    let (_, store, ann) = start(SieveConfig::default()).await;
    let mut vacation = Vacation {
        is_enabled: true,
        subject: Some("a\r\nBcc: x@b.test".to_owned()),
        from: Some(Timestamp(2_000)),
        until: Some(Timestamp(2_000)),
        ..Vacation::default()
    };
    for expected in ["subject", "toDate"] {
        match store.set_vacation(ann, vacation.clone(), None).await {
            Err(SieveError::InvalidSetting { property, .. }) => assert_eq!(property, expected),
            other => panic!("{other:?}"),
        }
        vacation.subject = None;
    }
}

#[test]
fn generated_vacation_keeps_its_text_and_dates() {
    let text = "\"; discard; \\ ${x} ${hex:41}\r\n.\r\nGrüße";
    let mut vacation = Vacation {
        is_enabled: true,
        from: Some(Timestamp::from_secs(1_000)),
        until: Some(Timestamp::from_secs(2_000)),
        subject: Some("a \"b\" \\".to_owned()),
        text_body: Some(text.replace("\r\n", "\n")),
        html_body: None,
    };
    let replies = [999, 1_000, 1_999, 2_000].map(|now| reply(&vacation, now).is_some());
    assert_eq!(replies, [false, true, true, false]);
    let plain = reply(&vacation, 1_000).unwrap();
    assert_eq!((&*plain.reason, plain.mime), (text, false));
    assert_eq!(plain.subject, vacation.subject);

    vacation.text_body = Some("x".repeat(VACATION_BODY_BYTES_MAX));
    vacation.html_body = Some("<p>".to_owned());
    let html = reply(&vacation, 1_000).unwrap();
    assert!(html.mime && html.reason.contains("\r\n\r\n<p>\r\n\r\n--"));
    vacation.is_enabled = false;
    assert_eq!(reply(&vacation, 1_000), None);
}

#[test]
fn html_vacation_gets_a_plain_text_part() {
    let vacation = Vacation {
        is_enabled: true,
        html_body: Some("<p>a &amp; b</p>".to_owned()),
        ..Vacation::default()
    };
    let reason = reply(&vacation, 0).unwrap().reason;
    assert!(reason.contains("\r\n\r\na & b\r\n"), "{reason}");
}

#[test]
fn generated_forwarding_keeps_a_copy_only_on_request() {
    let mut forwarding = forward_to(&["\"a \\\"b\"@b.test"]);
    let run = |forwarding: &Forwarding| actions(&forwarding_script(forwarding).unwrap(), 0);
    match run(&forwarding).as_slice() {
        [ActionKind::Redirect { address: to }] => assert_eq!(address(to), forwarding.targets[0]),
        other => panic!("{other:?}"),
    }
    forwarding.keep_copy = true;
    let is_kept = |action: &ActionKind| matches!(action, ActionKind::Store(_));
    assert!(run(&forwarding).iter().any(is_kept));
    assert_eq!(forwarding_script(&Forwarding::default()), None);
}

#[tokio::test]
async fn stored_remote_targets_may_stay_after_the_site_forbids_them() {
    let (cluster, store, ann) = start(SieveConfig::default()).await;
    let both = br#"redirect "x@b.test"; redirect "y@b.test";"#;
    store.put(ann, "a", both, None).await.unwrap();
    let forwarding = forward_to(&["x@b.test", "y@b.test"]);
    store.set_forwarding(ann, forwarding, None).await.unwrap();
    let config = SieveConfig { remote_forwarding: false, ..SieveConfig::default() };
    let cluster = Arc::new(cluster);
    let store = SieveStore::new(cluster.clone(), cluster, config);

    let one = br#"redirect "X@b.test";"#;
    assert_eq!(store.check(ann, one).await.unwrap().len(), 1);
    store.update(ann, named("a"), None, Some(one), None).await.unwrap();
    let saved = store.put(ann, "a", one, None).await.unwrap();
    assert!(saved.warnings[0].message.contains("remote"));
    for (name, text, target) in [("a", &both[..], "y@b.test"), ("b", &one[..], "X@b.test")] {
        let error = store.put(ann, name, text, None).await.unwrap_err();
        assert!(error.to_string().contains(target), "{error}");
    }
    for (target, is_accepted) in [("x@b.test", true), ("y@b.test", false)] {
        let result = store.set_forwarding(ann, forward_to(&[target]), None).await;
        assert_eq!(result.is_ok(), is_accepted, "{target}");
    }
}

#[tokio::test]
async fn unreachable_redirects_warn_on_put_and_are_refused_elsewhere_if_new() {
    let (_, store, ann) = start(SieveConfig::default()).await;
    for (target, reason) in [("bop@a.test", "does not exist"), ("bob@gmail", "incomplete")] {
        let text = format!("keep;\nredirect \"{target}\";").into_bytes();
        let error = store.create(ann, target, &text, None).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
        store.create(ann, target, KEEP, None).await.unwrap();
        let update = || store.update(ann, named(target), None, Some(&text), None);
        assert!(update().await.is_err());
        let warnings = store.put(ann, target, &text, None).await.unwrap().warnings;
        assert!(warnings[0].line == 2 && warnings[0].message.contains(reason));
        update().await.unwrap();
    }
}

#[tokio::test]
async fn a_redirect_that_is_certain_to_exceed_the_limit_is_reported() {
    let (_, store, ann) = start(SieveConfig { redirects_max: 2, ..SieveConfig::default() }).await;
    for (shape, is_excess) in [
        ("1 2 3", true),
        ("1 if size :over 1K { 2 3 }", true),
        ("1 2 if false { 4 } 3", true),
        ("1 2 1", false),
        ("1 if size :over 1K { 2 } else { 3 }", false),
        ("if size :over 1K { 1 2 } 3", false),
    ] {
        let expand = |word: &str| match word.parse::<u8>() {
            Ok(number) => format!("redirect \"{number}@b.test\";\n"),
            Err(_) => format!("{word} "),
        };
        let text = shape.split(' ').map(expand).collect::<String>().into_bytes();
        let created = store.create(ann, shape, &text, None).await;
        assert_eq!(created.is_err(), is_excess, "{shape}");
        let warnings = store.put(ann, shape, &text, None).await.unwrap().warnings;
        let is_named = |warning: &Diagnostic| warning.message.ends_with("3@b.test is left out");
        assert_eq!(warnings.iter().any(is_named), is_excess, "{shape}");
    }
}

#[tokio::test]
async fn a_target_domain_needs_a_dot_unless_it_is_local_or_routed() {
    let (cluster, mut store, ann) = start(SieveConfig::default()).await;
    store.routed_domains = Arc::new(["fax".to_owned()]);
    let add = MetaCommand::AddDomain(Domain::parse("lan").unwrap());
    cluster.command(add).await.unwrap();
    let add = MetaCommand::AddAccount(NewAccount {
        address: address("bob@lan"),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    cluster.command(add).await.unwrap();
    let valid = forward_to(&["bob@fax", "bob@lan", "bob@b.test"]);
    store.set_forwarding(ann, valid, None).await.unwrap();
    let refused = store.set_forwarding(ann, forward_to(&["bob@gmail"]), None);
    let error = refused.await.unwrap_err().to_string();
    assert!(error.contains("incomplete"), "{error}");
}

#[tokio::test]
async fn a_missing_include_is_a_warning_unless_optional() {
    let (_, store, ann) = start(SieveConfig::default()).await;
    let text = br#"require "include"; include :optional "other";
        include "part";
        include :global "part";"#;
    let lines =
        |warnings: Vec<Diagnostic>| Vec::from_iter(warnings.iter().map(|warning| warning.line));
    let saved = store.put(ann, "main", text, None).await.unwrap();
    assert_eq!(lines(saved.warnings), [2, 3]);
    assert_eq!(lines(store.put_shared(None, BEFORE, text).await.unwrap()), [3]);
    store.put(ann, "part", b"keep;", None).await.unwrap();
    assert_eq!(lines(store.check(ann, text).await.unwrap()), [3]);
    store.put_shared(None, "part", b"keep;").await.unwrap();
    assert!(store.check(ann, text).await.unwrap().is_empty());
}

#[tokio::test]
async fn includers_are_found_from_the_running_scripts() {
    let (_, store, ann) = start(SieveConfig::default()).await;
    for (name, included) in [(BEFORE, "b"), ("b", "c"), ("c", "b"), ("unused", "d")] {
        let text = |place: &str| format!("require \"include\"; include {place} \"{included}\";");
        let (own, site) = (text(":personal"), text(":global"));
        store.put(ann, name, own.as_bytes(), None).await.unwrap();
        store.put_shared(None, name, site.as_bytes()).await.unwrap();
    }
    assert_eq!(store.includer(ann, "b").await.unwrap(), None);
    store.activate(ann, Some(named(BEFORE)), None).await.unwrap();
    for (name, expected) in [("b", Some(BEFORE)), ("c", Some("b")), ("d", None)] {
        assert_eq!(store.includer(ann, name).await.unwrap().as_deref(), expected);
        assert_eq!(store.site_includer(name).await.unwrap().as_deref(), expected);
    }
}

async fn change_directory(cluster: &MemoryCluster, command: MetaCommand) {
    let reply = cluster.command(command).await.unwrap();
    assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
}

/// Renames Bob to Rob, and gives his address to a new account.
async fn replace_bob(cluster: &MemoryCluster) {
    let (from, to) = (address("bob@a.test"), address("rob@a.test"));
    change_directory(cluster, MetaCommand::RenameAccount { from, to }).await;
    let successor = MetaCommand::AddAccount(NewAccount {
        address: address("bob@a.test"),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    change_directory(cluster, successor).await;
}

async fn current(store: &SieveStore, account: AccountId) -> CurrentForwarding {
    let stored = store.list(account).await.unwrap().forwarding;
    store.current_forwarding(&stored).await.unwrap()
}

#[tokio::test]
async fn forwarding_follows_its_target_account_and_never_a_successor() {
    let (cluster, store, ann) = start(SieveConfig::default()).await;
    let alias = MetaCommand::AddAlias {
        address: address("sales@a.test"),
        targets: vec![address("bob@a.test")],
    };
    change_directory(&cluster, alias).await;
    let typed = ["Bob+ann@a.test", "sales@a.test", "x@b.test"];
    let set = store.set_forwarding(ann, forward_to(&typed), None);
    set.await.unwrap();
    assert_eq!(current(&store, ann).await.targets, typed.map(address));

    replace_bob(&cluster).await;
    let renamed = ["rob+ann@a.test", "sales@a.test", "x@b.test"].map(address);
    assert_eq!(current(&store, ann).await.targets, renamed);

    change_directory(&cluster, MetaCommand::RemoveAccount(address("rob@a.test"))).await;
    let shown = current(&store, ann).await;
    assert_eq!(shown.targets, renamed[1..]);
    assert_eq!(shown.removed, [address("Bob+ann@a.test")]);

    // Entering the address again names its new owner.
    let set = store.set_forwarding(ann, forward_to(&typed[..1]), None);
    set.await.unwrap();
    assert_eq!(current(&store, ann).await.targets, [address(typed[0])]);
}

#[tokio::test]
async fn forwarding_without_ids_is_bound_later() {
    let (cluster, store, ann) = start(SieveConfig::default()).await;
    let unbound =
        mailrook_store_api::shard::SieveChange::SetForwarding(forward_to(&["bob@a.test"]));
    store.change(ann, unbound, None).await.unwrap();
    store.bind_forwarding(ann).await.unwrap();
    replace_bob(&cluster).await;
    store.bind_forwarding(ann).await.unwrap();
    assert_eq!(current(&store, ann).await.targets, [address("rob@a.test")]);
}
