//! `fileinto` and `mailboxexists` with the mailboxes of other users.

use mailrook_store_api::{
    MailstoreCalls,
    meta::{PolicyKey, PolicyKind, PolicySubject},
    namespaces::{NamespaceLayout, NamespacePolicy},
    policies,
    shard::{
        AccountOperationCall, AclGrantee, DirectFiling, LocalTarget, MailboxRef, NewMailbox,
        account_operation,
    },
};
use mailrook_types::{Feature, Flags, MailboxName, Rights, RightsUpdate, SystemFlags};

use super::rig::{A, B, Rig, mail};

const SHARED: &str = "Other Users/b@example.test/Archive";

fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

impl Rig {
    async fn write<T>(&self, user: &str, call: AccountOperationCall<T>) {
        let (store, account) = (self.mailstore(), self.id(user).await);
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let written = store.write_account(&mut sequence, account, call).await;
        written.unwrap().unwrap();
    }

    /// Gives `A` rights to [`SHARED`].
    async fn share(&self, letters: &str) {
        let share = account_operation::set_acl(
            MailboxRef::Name(name("Archive")),
            AclGrantee::Account(self.id(A).await),
            RightsUpdate::Replace,
            Rights::parse(letters).unwrap(),
        );
        self.write(B, share).await;
    }
}

#[tokio::test]
async fn fileinto_queues_a_copy_for_a_shared_mailbox() {
    for (edit, tags) in [
        ("", ""),
        ("", ":create"),
        ("", r#":create :specialuse "\\Flagged""#),
        (r#"addheader "X-Tag" "yes";"#, ""),
    ] {
        let rig = Rig::new().await;
        rig.share("lrsi").await;
        let script = format!(
            r#"{edit} if mailboxexists "{SHARED}" {{
                fileinto {tags} :flags "\\Seen \\Flagged work" "{SHARED}"; }}"#
        );
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        let (envelope, to) = rig.queued_for(B).await.remove(0);
        let target = LocalTarget {
            account: rig.id(B).await,
            filing: Some(DirectFiling {
                mailbox: Some(name("Archive")),
                flags: Flags::system(SystemFlags::SEEN),
            }),
        };
        assert_eq!(to.target, Some(target), "{script}");
        let owner = envelope.custody.forwarded_by.unwrap();
        assert_eq!((owner.account, owner.has_copy), (rig.id(A).await, false));
        assert!(envelope.prefix.is_empty(), "delivery adds Return-Path");
        assert_eq!(rig.count(A, "INBOX").await + rig.count(A, SHARED).await, 0);
    }
}

#[tokio::test]
async fn unreachable_shared_mailbox_keeps_the_message_and_is_not_shadowed() {
    for (letters, level, mailbox, why) in [
        (
            "lrs",
            Feature::Custody.level(),
            SHARED,
            "is not shared with you",
        ),
        (
            "lri",
            Feature::Custody.level(),
            "Other Users",
            "is not shared with you",
        ),
        (
            "lri",
            Feature::Custody.level() - 1,
            SHARED,
            "is out of reach",
        ),
    ] {
        let rig = Rig::new().await;
        rig.cluster.set_level(level);
        rig.share(letters).await;
        let script = format!(
            r#"if mailboxexists "{mailbox}" {{ discard; stop; }} fileinto :create "{mailbox}";"#
        );
        rig.script(A, &script).await;
        rig.deliver(&rig.node(), &mail(1)).await;
        let inbox = rig.inbox().await;
        assert_eq!(inbox.len(), 2, "kept, with a notice");
        // Long lines of the notice are encoded with soft line breaks.
        assert!(inbox[1].replace("=\r\n", "").contains(why), "{}", inbox[1]);
        assert_eq!(rig.count(A, mailbox).await, 0);
        assert_eq!(rig.queued().await.len(), 0);
    }
}

#[tokio::test]
async fn existing_personal_mailbox_takes_precedence_over_a_shared_one() {
    let rig = Rig::new().await;
    rig.share("lri").await;
    let personal = NewMailbox {
        name: name(SHARED),
        special_use: None,
        subscribed: false,
    };
    rig.write(A, account_operation::create_mailbox(personal))
        .await;
    rig.script(A, &format!(r#"fileinto "{SHARED}";"#)).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    assert_eq!(rig.count(A, SHARED).await, 1);
    assert_eq!(rig.queued().await.len(), 0);
}

#[tokio::test]
async fn scripts_use_configured_namespaces_and_internal_names() {
    let rig = Rig::new().await;
    let layout = NamespacePolicy::Layout(NamespaceLayout {
        separator: '.',
        personal: "INBOX.".to_owned(),
        other_users: "Shared.".to_owned(),
        short_owners: true,
        explicit_inbox: false,
        public: None,
    });
    let key = PolicyKey::of(
        PolicyKind::NAMESPACES,
        PolicySubject::Account(rig.id(A).await),
    );
    let changed = policies::change(&rig.cluster, vec![policies::put(key, &layout)]);
    changed.await.unwrap().unwrap();
    rig.share("lp").await;
    let literal = account_operation::create_mailbox(NewMailbox {
        name: name("Shared.notes"),
        special_use: None,
        subscribed: false,
    });
    rig.write(A, literal).await;
    let script = r#"if mailboxexists ["INBOX.Sent", "Shared.b.Archive"] {
        fileinto :create "INBOX.Lists.rust"; fileinto :create "Shared.b.Archive";
        fileinto "Trash"; fileinto "Shared.notes"; }"#;
    rig.script(A, script).await;
    rig.deliver(&rig.node(), &mail(1)).await;
    for mailbox in ["Lists/rust", "Trash", "Shared.notes"] {
        assert_eq!(rig.count(A, mailbox).await, 1, "{mailbox}");
    }
    assert_eq!(rig.count(A, "INBOX").await, 0);
    assert_eq!(rig.queued_for(B).await.len(), 1);
}
