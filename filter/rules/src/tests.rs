//! Patterns, precedence and hit counts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_shared_state::policies::{self as policies, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreFuture,
    meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply, PolicySubject},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain, ReversePath, Timestamp};

use super::*;

const NOW: Timestamp = Timestamp(1000);
const ANN: AccountId = AccountId(1);

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

/// Parses `ID SCOPE ACTION [enforced]; KIND PATTERN; …`.
fn stored(line: &str) -> Stored<Rule> {
    let mut parts = line.split("; ");
    let head: Vec<&str> = parts.next().unwrap().split(' ').collect();
    let actions = [Action::Allow, Action::Junk, Action::Hold, Action::Reject];
    let mut rule = Rule {
        id: head[0].to_owned(),
        conditions: Conditions::default(),
        action: *actions.iter().find(|a| a.to_string() == head[2]).unwrap(),
        expires: None,
        comment: None,
        message: None,
        created: NOW,
        enforced: head.get(3) == Some(&"enforced"),
    };
    for part in parts {
        let of = &mut rule.conditions;
        match part.split_once(' ').unwrap() {
            ("sender", text) => of.sender = Some(MailboxPattern::parse(text).unwrap()),
            ("recipient", text) => of.recipient = Some(MailboxPattern::parse(text).unwrap()),
            ("client", text) => of.client = Some(ClientPattern::parse(text).unwrap()),
            ("header", text) => of.header = Some(HeaderPattern::parse(text).unwrap()),
            ("origin", "submitted") => of.origin = Origin::Submitted,
            ("expires", text) => rule.expires = Some(Timestamp(text.parse().unwrap())),
            other => panic!("{other:?}"),
        }
    }
    let scope = match head[1] {
        "site" => PolicySubject::Site,
        "ann" => PolicySubject::Account(ANN),
        "bob" => PolicySubject::Account(AccountId(2)),
        domain => PolicySubject::Domain(Domain::parse(domain).unwrap()),
    };
    Stored { key: rule.key(scope), value: rule, version: 1, modified: NOW }
}

fn index(lines: &[&str]) -> RuleIndex {
    RuleIndex::new(lines.iter().map(|line| stored(line)).collect())
}

/// Matcher for mail from `Eve+x@mail.far.test` at 192.0.2.7.
fn envelope_matcher(index: &RuleIndex) -> RuleMatcher<'_> {
    let envelope = Envelope {
        sender: &ReversePath::Address(address("Eve+x@mail.far.test")),
        login: None,
        client: Some("::ffff:192.0.2.7".parse().unwrap()),
        is_submitted: false,
        now: NOW,
    };
    RuleMatcher::new(index, envelope)
}

fn matcher(index: &RuleIndex) -> RuleMatcher<'_> {
    let message = b"Subject: Your =?utf-8?q?R=C3=89SUM=C3=89?=\r\n   is overdue\r\nList-Id:\r\n\r\nX-Body: a\r\n";
    envelope_matcher(index).with_header(message, &[address("boss@author.test")])
}

/// Runs `check` for `ann@b.test`, reached through the alias `team@a.test`.
fn for_ann<T>(check: impl FnOnce(Destination<'_>) -> T) -> T {
    let (team, ann) = (address("team@a.test"), address("ann@b.test"));
    check(Destination {
        recipient: &team,
        canonical: &team,
        address: &ann,
        domain: &ann.domain,
        account: Some(ANN),
        via: &[],
        former: &[],
    })
}

fn matching_ids(index: &RuleIndex) -> Vec<&str> {
    let matches = for_ann(|to| matcher(index).matches(to));
    matches.iter().map(|one| one.rule.id.as_str()).collect()
}

#[test]
fn patterns_are_read_as_people_type_them() {
    for (typed, canonical) in [
        ("\u{feff} <Ann@Example.ORG.> ", "ann@example.org"),
        ("*@example.org", "@example.org"),
        ("Bücher.example.", "xn--bcher-kva.example"),
        (".example.org", "@*.example.org"),
        ("*.xyz", "@*.xyz"),
        ("Abuse@*", "abuse@"),
        ("<>", "<>"),
    ] {
        assert_eq!(MailboxPattern::parse(typed).unwrap().to_string(), canonical);
    }
    for wrong in ["", "@", "*", "ann", "a*@b.test", "a b@c.test", "192.0.2.7"] {
        assert!(MailboxPattern::parse(wrong).is_err(), "{wrong:?}");
    }
    let client = |text| ClientPattern::parse(text).map(|one| one.to_string());
    assert_eq!(client(" [2001:DB8::]/32").unwrap(), "2001:db8::/32");
    assert_eq!(client("::ffff:192.0.2.7").unwrap(), "192.0.2.7");
    assert!(client("192.0.2.7/24").unwrap_err().contains("192.0.2.0/24"));
    assert!(client("192.0.2.0/33").is_err() && client("mx.example.org").is_err());
    for wrong in ["invoice", "/^Subject: x/", "Subject: /x/", "Subject: ***"] {
        assert!(HeaderPattern::parse(wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn each_condition_matches_what_it_names() {
    for (conditions, expected) in [
        ("sender eve@mail.far.test", true),
        ("sender eve+y@mail.far.test", false),
        ("sender far.test", true),
        ("sender ar.test", false),
        ("sender @far.test", false),
        ("sender *.far.test", true),
        ("sender *.mail.far.test", false),
        ("sender boss@author.test", true),
        ("sender <>", false),
        ("client 192.0.2.0/24", true),
        ("client 192.0.3.0/24", false),
        ("client ::/0", false),
        ("recipient team@", true),
        ("recipient ann@b.test", true),
        ("recipient ann@a.test", false),
        ("header subject: résumé is OVERDUE", true),
        ("header Subject: your*overdue", true),
        ("header Subject: overdue*your", false),
        ("header Subject: subject", false),
        ("header List-Id:", true),
        ("header List-Id: overdue", false),
        ("header X-Body:", false),
        ("sender far.test; client 192.0.2.7; header List-Id:", true),
        ("sender far.test; client 192.0.2.8", false),
        ("sender far.test; recipient @c.test", false),
        ("sender far.test; header To:", false),
        ("sender far.test; origin submitted", false),
        ("sender far.test; expires 1001", true),
        ("sender far.test; expires 1000", false),
    ] {
        let index = index(&[&format!("r site reject; {conditions}")]);
        assert_eq!(matching_ids(&index) == ["r"], expected, "{conditions}");
    }
}

#[test]
fn narrower_rules_come_first() {
    let index = index(&[
        "9 site reject; header List-Id:",
        "8 site reject; client 192.0.0.0/16",
        "7 site junk; client 192.0.2.0/24",
        "6 site reject; sender far.test",
        "5 site junk; sender eve@mail.far.test",
        "4 site allow; recipient team@",
        "3 site junk; client 192.0.2.7; header List-Id:",
        "2 a.test junk; header List-Id:",
        "1 b.test hold; header List-Id:",
        "0 ann junk; header List-Id:",
        "x bob reject; sender far.test",
        "y c.test reject; sender far.test",
    ]);
    assert_eq!(matching_ids(&index).concat(), "0123456789");
}

#[test]
fn allow_needs_proof_of_the_sender_that_it_matches() {
    let index = index(&[
        "allow site allow; sender boss@author.test",
        "reject site reject; client 192.0.2.7",
    ]);
    let decide = |envelope, author| {
        let rule = for_ann(|to| matcher(&index).decide(to, SenderProof { envelope, author }));
        rule.unwrap().rule.id.clone()
    };
    assert_eq!(decide(false, true), "allow");
    assert_eq!(decide(true, false), "reject");
}

#[test]
fn enforced_rule_precedes_narrower_scopes_and_yields_only_to_enforced_rules() {
    let mut lines = vec![
        "account ann allow; client 192.0.2.7; sender eve@mail.far.test",
        "domain b.test allow; client 192.0.2.7",
        "site site junk; sender eve@mail.far.test",
        "enforced site reject enforced; sender far.test",
    ];
    let rules = index(&lines);
    assert_eq!(matching_ids(&rules), ["enforced", "account", "domain", "site"]);
    let early = for_ann(|to| envelope_matcher(&rules).early_rejection(to));
    assert_eq!(early.unwrap().id, "enforced");
    let matches = for_ann(|to| matcher(&rules).matches(to));
    assert_eq!(matches[0].advantage_over(&matches[1]), "is enforced");

    lines.push("exception site allow enforced; sender eve@mail.far.test");
    assert_eq!(matching_ids(&index(&lines))[0], "exception");
}

#[test]
fn rejection_waits_for_an_exception_that_matches_the_envelope() {
    let is_early = |other: &str| {
        let index = index(&["r site reject; sender far.test", other]);
        for_ann(|to| envelope_matcher(&index).early_rejection(to)).is_some()
    };
    assert!(is_early("a site allow; sender boss@far.test"));
    assert!(is_early("a site reject; sender far.test; header To:"));
    assert!(!is_early("a site allow; sender eve@mail.far.test"));
    assert!(!is_early("a site junk; sender far.test; header To:"));
}

#[test]
fn ordinary_rejection_waits_only_for_an_enforced_rule_that_could_keep_the_message() {
    for (conditions, could_match) in [
        ("header List-Id:", true),
        ("sender boss@author.test", true),
        ("sender boss@author.test; recipient team@; client 192.0.2.7", true),
        ("sender boss@author.test; recipient @c.test", false),
        ("sender boss@author.test; client 192.0.2.8", false),
        ("header List-Id:; origin submitted", false),
        ("header List-Id:; expires 1000", false),
    ] {
        for action in ["allow", "junk", "hold", "reject"] {
            let enforced = format!("e site {action} enforced; {conditions}");
            let index = index(&["r b.test reject; sender far.test", &enforced]);
            let early = for_ann(|to| envelope_matcher(&index).early_rejection(to));
            let late = for_ann(|to| matcher(&index).decide(to, SenderProof::ALL)).unwrap();
            assert_eq!(late.rule.enforced, could_match, "{enforced}");
            assert_eq!(early.is_some(), late.rule.action == Action::Reject, "{enforced}");
        }
    }
}

#[test]
fn block_lists_wait_only_for_a_possible_allow_rule() {
    let may_allow = |line| index(&[line]).may_allow("192.0.2.7".parse().unwrap(), NOW);
    assert!(may_allow("r ann allow; sender far.test"));
    assert!(may_allow("r site allow; client 192.0.2.0/24"));
    assert!(!may_allow("r site allow; client 192.0.3.0/24"));
    assert!(!may_allow("r site allow; sender far.test; expires 1000"));
    assert!(!may_allow("r site junk; sender far.test"));
}

#[test]
fn rules_that_anyone_could_exploit_are_refused() {
    let check = |line| stored(line).value.check();
    assert!(check("r site allow; sender *.far.test").is_ok());
    assert!(check("r site allow; sender eve@").is_err());
    assert!(check("r site allow; sender <>").is_err());
    assert!(check("r site allow; header X-Secret: 1").is_err());
    assert!(check("r site reject").is_err());
}

#[test]
fn unrelated_rules_are_not_examined() {
    let line = |n: u32| match n % 3 {
        0 => format!("{n} site reject; sender u{n}@far.test"),
        1 => format!("{n} site reject; client 10.{}.{}.0/24", n / 256, n % 256),
        _ => format!("{n} site reject; header Subject: offer {n}"),
    };
    let mut rules: Vec<_> = (0..10_000).map(|n| stored(&line(n))).collect();
    rules.push(stored("r site junk; header Subject: overdue"));
    let index = RuleIndex::new(rules);
    assert_eq!(matcher(&index).candidates.len(), 1);
    assert_eq!(matching_ids(&index), ["r"]);
}

#[tokio::test(start_paused = true)]
async fn hits_of_all_processes_add_up() {
    let tables = MemoryCluster::new();
    let now = Timestamp::now();
    for _ in 0..2 {
        let counter = HitCounter::new(Arc::new(tables.connect_process()));
        for _ in 0..2 {
            counter.count("r", now);
            counter.count("r", now);
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    }
    let hits = read_hits(&tables).await.unwrap()["r"];
    assert_eq!((hits.count, hits.last), (8, Some(now)));
    forget_hits(&tables, &["r".to_owned()]).await.unwrap();
    assert!(read_hits(&tables).await.unwrap().is_empty());
}

/// Directory that counts the policy records in its answers.
#[derive(Default)]
struct CountingDirectory {
    cluster: MemoryCluster,
    records: AtomicUsize,
}

impl AccountDirectory for CountingDirectory {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        self.cluster.command(command)
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        Box::pin(async move {
            let answer = self.cluster.query(query).await?;
            let records = match &answer {
                MetaAnswer::Policies(page) => page.len(),
                MetaAnswer::PolicyChanges(Some(delta)) => delta.records.len(),
                _ => 0,
            };
            self.records.fetch_add(records, Ordering::Relaxed);
            Ok(answer)
        })
    }
}

#[tokio::test]
async fn change_reads_one_rule_and_equals_a_reload() {
    const CONDITIONS: [&str; 8] = [
        "sender far.test",
        "sender far.test; header List-Id:",
        "client 192.0.2.0/24",
        "client 192.0.3.0/24",
        "client 192.0.2.7; expires 1000",
        "recipient team@",
        "header List-Id:",
        "header Subject: overdue",
    ];
    let observe = |index: &RuleIndex| {
        let may_allow = index.may_allow("192.0.2.7".parse().unwrap(), NOW);
        let flags = [may_allow, index.is_empty(), index.uses_canonical_address()];
        (matching_ids(index).join(" "), matcher(index).candidates.len(), flags)
    };
    let (directory, cache) = (CountingDirectory::default(), RuleIndex::cache());
    let mut random = 1_u32;
    for id in 0..300 {
        // The linear congruential generator of Numerical Recipes.
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        let [first, second, ..] = random.to_be_bytes().map(usize::from);
        let (conditions, action) = (CONDITIONS[first % 8], ["allow", "junk"][second % 2]);
        let rule = stored(&format!("{id} site {action}; {conditions}"));
        let change = match second < 128 {
            true => policies::put(rule.key, &rule.value),
            false => policies::delete(rule.key),
        };
        let before = cache.get(&directory).await.unwrap();
        let observed = observe(&before);
        policies::change(&directory, vec![change]).await.unwrap().unwrap();

        let after = cache.get(&directory).await.unwrap();
        assert!(directory.records.swap(0, Ordering::Relaxed) <= 1, "{id}");
        let reloaded = RuleIndex::new(policies::list(&directory.cluster, None).await.unwrap());
        assert_eq!(observe(&after), observe(&reloaded), "{id}");
        assert_eq!(observe(&before), observed, "{id}");
        if !before.is_empty() && !conditions.contains("header") {
            assert!(Arc::ptr_eq(&before.headers, &after.headers), "{id}");
        }
    }
}

#[test]
fn nested_senders_keep_their_format() {
    use mailrook_store_api::meta::{PolicyKey, PolicyKind};
    let senders = NestedSenders(AliasSenders { local: true, ..AliasSenders::default() });
    let key = PolicyKey::of(PolicyKind(31), PolicySubject::Alias(address("all@a.test")));
    let golden = br#"{"local":true,"members":false,"patterns":[]}"#;
    assert_eq!(policies::put(key, &senders).value.unwrap(), golden);
}

#[tokio::test]
async fn former_addresses_are_read_only_if_a_rule_names_a_recipient() {
    let store = MemoryCluster::new();
    store.set_reachable(false);
    let (ann, cache) =
        (address("ann@b.test"), mailrook_directory::former_addresses::FormerIndex::cache());
    for (pattern, is_read) in [("@b.test", false), ("ann@", false), ("anna@b.test", true)] {
        let mut rule = stored("a site junk");
        rule.value.conditions.recipient = MailboxPattern::parse(pattern).ok();
        let (index, to) = (RuleIndex::new(vec![rule]), [(&ann, Some(ANN))]);
        let found = FormerRecipients::find(&index, &cache, &store, &ann, &to).await;
        assert_eq!(found.is_err(), is_read, "{pattern}");
    }
}
