//! Listing of all users and groups.

use super::{
    client, entry,
    fake_server::{FakeServer, Reply, Request, normal},
    id, person, with_bytes,
};
use crate::{Senders, Snapshot, SourceError, UserSource};

/// Takes a snapshot of a server that answers searches with filters as `answer` does.
async fn snapshot(
    preset: &str,
    more: &str,
    answer: fn(&Request) -> Reply,
) -> Result<Snapshot, SourceError> {
    let server = FakeServer::start(move |request| {
        let is_check = request.dn == "dc=test" && request.filter == ["objectClass"];
        match request.password.is_some() || is_check {
            true => normal(request),
            false => answer(request),
        }
    });
    let server = server.await;
    let (client, _folder) = client(&[&server.url], preset, more);
    client.snapshot().await
}

fn users(snapshot: &Snapshot) -> Vec<&str> {
    snapshot.users.iter().map(|user| user.id.0.as_str()).collect()
}

#[tokio::test]
async fn pages_are_joined_even_if_empty_or_overlapping() {
    let pages = |request: &Request| match request.cookie.as_str() {
        "" => Reply::Page(vec![person("a"), person("b")], "2"),
        "2" => Reply::Page(Vec::new(), "3"),
        _ => Reply::Page(vec![person("b"), person("c")], ""),
    };
    let snapshot = snapshot("openldap", "group_filter = ''", pages).await.unwrap();
    assert_eq!(users(&snapshot), ["a", "b", "c"]);
    assert!(snapshot.problems.is_empty());
}

#[tokio::test]
async fn an_incomplete_list_is_an_error() {
    fn second_page(request: &Request, reply: Reply) -> Reply {
        match request.cookie.as_str() {
            "" => Reply::Page(vec![person("a")], "2"),
            _ => reply,
        }
    }
    type Answer = fn(&Request) -> Reply;
    let cases: [(Answer, &str); 9] = [
        (|it| second_page(it, Reply::Code(4)), "olcLimits"),
        (|it| second_page(it, Reply::Code(52)), "unavailable"),
        (|it| second_page(it, Reply::CutOff(vec![person("b")])), "connection ended"),
        (|it| second_page(it, Reply::Entries(Vec::new())), "stopped paging"),
        (|it| second_page(it, Reply::Raw(b"\x64\x00")), "malformed"),
        (|it| second_page(it, Reply::Raw(b"\x65\x00")), "connection ended"),
        (|_| Reply::Code(10), "referrals are not followed"),
        (|_| Reply::Code(32), "ldap.base_dn"),
        (|_| Reply::Entries(vec![entry("cn=a", &[])]), "no user has an ID"),
    ];
    for (answer, cause) in cases {
        let error = snapshot("openldap", "", answer).await.unwrap_err().0;
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn a_snapshot_comes_from_one_server() {
    let failing = FakeServer::start(|request| match request {
        _ if request.mentions("inetOrgPerson") => Reply::Entries(vec![person("stale")]),
        _ if request.mentions("groupOfNames") => Reply::Code(52),
        _ => normal(request),
    });
    let working = FakeServer::start(|request| match request.mentions("inetOrgPerson") {
        true => Reply::Entries(vec![person("fresh")]),
        false => normal(request),
    });
    let (failing, working) = (failing.await, working.await);
    let (client, _folder) = client(&[&failing.url, &working.url], "openldap", "");
    let snapshot = client.snapshot().await.unwrap();
    assert_eq!(users(&snapshot), ["fresh"]);
    assert_eq!(snapshot.server, working.url);
}

#[tokio::test]
async fn bad_entries_are_named_and_the_rest_is_read() {
    let answer = |request: &Request| match request.mentions("former") {
        true => Reply::Entries(vec![person("b")]),
        false => {
            let copy = entry("cn=copy", &[("entryUUID", "a")]);
            Reply::Entries(vec![person("a"), entry("cn=no id", &[]), copy, person("b")])
        }
    };
    let more = "group_filter = ''\ndisabled_filter = 'employeeType=former'";
    let snapshot = snapshot("openldap", more, answer).await.unwrap();
    assert_eq!(users(&snapshot), ["a", "b"]);
    assert!(!snapshot.users[0].disabled && snapshot.users[1].disabled);
    let dns: Vec<&str> = snapshot.problems.iter().map(|it| it.dn.as_str()).collect();
    assert_eq!(dns, ["cn=no id", "cn=copy"]);
}

#[tokio::test]
async fn members_are_resolved_by_dn_and_login_name() {
    let answer = |request: &Request| match request.mentions("inetOrgPerson") {
        true => {
            let namesake = entry("cn=other", &[("entryUUID", "other"), ("uid", "d")]);
            Reply::Entries(vec![person("a"), person("b"), person("c"), person("d"), namesake])
        }
        false => Reply::Entries(vec![
            entry(
                "cn=outer,dc=test",
                &[
                    ("entryUUID", "outer"),
                    ("member", "UID=A, DC=test"),
                    ("member", "cn=inner,dc=test"),
                    ("member", "cn=printer,dc=test"),
                    ("member", ""),
                    ("uniqueMember", "uid=b,dc=test#'01'B"),
                    ("memberUid", "a"),
                    ("memberUid", "C"),
                    ("memberUid", "d"),
                ],
            ),
            entry("cn=inner,dc=test", &[("entryUUID", "inner"), ("member", "cn=outer,dc=test")]),
        ]),
    };
    let groups = snapshot("openldap", "", answer).await.unwrap().groups;
    assert_eq!(groups[0].members, ["a", "b", "c", "inner"].map(id));
    assert_eq!(groups[0].missing_members, ["cn=printer,dc=test", "d"]);
    assert_eq!(groups[1].members, [id("outer")]);
}

/// Active Directory with a group of three members in ranges, which is a fourth's primary group.
fn ranges(request: &Request) -> Reply {
    let group = |attributes: &[(&str, &str)]| entry("cn=all,dc=test", attributes);
    let entries = match request.attributes[0].as_str() {
        "member;range=1-*" => vec![group(&[("member;range=1-1", "uid=b,dc=test")])],
        "member;range=2-*" => vec![group(&[("member;Range=2-*", "uid=c,dc=test")])],
        _ if request.mentions("group") => {
            let group = group(&[("entryUUID", "all"), ("member;range=0-0", "uid=a,dc=test")]);
            vec![with_bytes(group, "objectSid", b"domain\x01\x02\0\0")]
        }
        _ => {
            let primary = |uid, sid: &[u8]| {
                with_bytes(with_bytes(person(uid), "primaryGroupID", b"513"), "objectSid", sid)
            };
            let (own, foreign) = (primary("d", b"domain1234"), primary("e", b"other_1234"));
            vec![person("a"), person("b"), person("c"), own, foreign]
        }
    };
    Reply::Entries(entries)
}

#[tokio::test]
async fn ranges_and_primary_groups_complete_the_members() {
    let more = "id_attribute = 'entryUUID'";
    let groups = snapshot("active-directory", more, ranges).await.unwrap().groups;
    assert_eq!(groups[0].members, ["a", "b", "c", "d"].map(id));

    let shrunk = |request: &Request| match request.attributes[0].as_str() {
        "member;range=2-*" => Reply::Entries(vec![entry("cn=all,dc=test", &[])]),
        _ => ranges(request),
    };
    let error = snapshot("active-directory", more, shrunk).await.unwrap_err().0;
    assert!(error.contains("changed while it was read"), "{error}");
}

/// Active Directory in which `all` contains two built-in groups and two contacts.
fn built_in_groups_and_contacts(request: &Request) -> Reply {
    let named = |name: &str, attributes: &[(&str, &str)]| {
        let entry = entry(&format!("cn={name},dc=test"), attributes);
        with_bytes(entry, "entryUUID", name.as_bytes())
    };
    let entries = if request.mentions("contact") {
        let far = [("mail", "far@example.org"), ("targetAddress", "SMTP:far@remote.test")];
        let gone = [("mail", "gone@remote.test"), ("userAccountControl", "514")];
        vec![named("far", &far), named("gone", &gone)]
    } else if request.mentions("person") {
        let staff = with_bytes(person("a"), "primaryGroupID", b"513");
        vec![with_bytes(staff, "objectSid", b"domain1234"), person("b")]
    } else if request.mentions("mail") {
        let all = [
            ("member", "CN=Users,DC=test"),
            ("member", "cn=admins,dc=test"),
            ("member", "cn=far,dc=test"),
            ("member", "cn=gone,dc=test"),
            ("authOrig", "cn=users,dc=test"),
            ("requireAuth", "TRUE"),
        ];
        vec![
            named("all", &all),
            named("internal", &[("requireAuth", "TRUE")]),
            named("open", &[("requireAuth", "FALSE")]),
            named("closed", &[("authOrig", "cn=unknown,dc=test")]),
        ]
    } else {
        let admins = [("member", "uid=b,dc=test"), ("member", "cn=admins,dc=test")];
        let users = with_bytes(named("users", &[]), "objectSid", b"domain\x01\x02\0\0");
        vec![users, named("admins", &admins)]
    };
    Reply::Entries(entries)
}

#[tokio::test]
async fn nested_built_in_groups_are_expanded_but_not_listed() {
    let more = "id_attribute = 'entryUUID'";
    let snapshot = snapshot("active-directory", more, built_in_groups_and_contacts);
    let snapshot = snapshot.await.unwrap();
    assert_eq!((snapshot.groups.len(), snapshot.contacts.len()), (4, 0));
    let all = &snapshot.groups[0];
    assert_eq!(all.members, ["a", "b"].map(id));
    assert_eq!(all.missing_members, ["cn=far,dc=test", "cn=gone,dc=test"]);
    assert_eq!(all.senders, None);
}

#[tokio::test]
async fn contacts_and_senders_are_read_if_configured() {
    let more = "id_attribute = 'entryUUID'\ncontact_filter = '(objectClass=contact)'\n\
                sender_attributes = ['authOrig', 'requireAuth']";
    let snapshot = snapshot("active-directory", more, built_in_groups_and_contacts);
    let snapshot = snapshot.await.unwrap();
    assert_eq!(snapshot.contacts[0].address.to_string(), "far@remote.test");
    assert_eq!(snapshot.groups[0].members, ["a", "b", "far"].map(id));
    assert_eq!(snapshot.groups[0].missing_members, ["cn=gone,dc=test"]);
    let senders = Vec::from_iter(snapshot.groups.into_iter().map(|group| group.senders));
    let expected = [
        Some(Senders::Listed(vec![id("a")])),
        Some(Senders::Authenticated),
        None,
        Some(Senders::Listed(Vec::new())),
    ];
    assert_eq!(senders, expected);
}

#[tokio::test]
async fn disabled_entries_are_found_outside_the_user_filter() {
    let server = FakeServer::start(|request| match request {
        _ if request.mentions("inetOrgPerson") => Reply::Entries(vec![person("listed")]),
        _ if request.mentions("former") => Reply::Entries(vec![person("b")]),
        _ if request.mentions("c") => {
            let locked = with_bytes(person("a"), "pwdAccountLockedTime", b"000001010000Z");
            Reply::Entries(vec![locked, person("b"), person("c")])
        }
        _ => normal(request),
    });
    let server = server.await;
    let more = "disabled_filter = 'employeeType=former'";
    let (client, _folder) = client(&[&server.url], "openldap", more);
    let ids = ["a", "b", "c"].map(id);
    let found = client.find_disabled(&server.url, &ids).await.unwrap();
    assert_eq!(found, ["a", "b"].map(id));
}

#[tokio::test]
async fn disabled_filter_without_a_match_is_flagged() {
    for (value, expected) in [("former", false), ("typo", true)] {
        let answer = |request: &Request| match request.mentions("typo") {
            true => Reply::Entries(Vec::new()),
            false => Reply::Entries(vec![person("a")]),
        };
        let more = format!("group_filter = ''\ndisabled_filter = 'employeeType={value}'");
        let snapshot = snapshot("openldap", &more, answer).await.unwrap();
        assert_eq!(snapshot.is_disabled_filter_unmatched, expected);
    }
}
