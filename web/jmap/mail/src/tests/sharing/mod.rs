//! Shared mailboxes. Alice owns `a1`; Bob (`a2`) is in her domain, and Carol (`a3`) is not.

mod accounts;
mod deleted;
mod guests;
mod hidden;
mod keywords;
mod share_with;

use std::sync::Arc;

use mailrook_jmap_principals::account_principal_id;
use mailrook_shared_state::policies;
use mailrook_sharing::{
    ShareAudience, SharingOwners,
    delegation::{Share, grant_key},
};
use mailrook_store_api::{
    meta::{MetaCommand, PolicyKind, PolicySubject},
    shard::{AccountOperation, AclGrantee, MailboxRef, NewMailbox, account_operation},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_jmap::{JmapRig, address};
use mailrook_types::{
    AccountId, Domain, MailboxId, MailboxName, Rights, RightsUpdate, SystemFlags,
};
use serde_json::{Value, json};

use super::rig::{Rig, strings};
use crate::{MAIL_CAPABILITY, MAIL_SHARE_CAPABILITY, SharedMailAccounts};

const ALICE: AccountId = AccountId(1);
const BOB: AccountId = AccountId(2);
const CAROL: AccountId = AccountId(3);
const ADDRESSES: [&str; 3] = ["alice@a.test", "bob@a.test", "carol@c.test"];

fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

fn principal(account: AccountId) -> String {
    account_principal_id(account, &address(ADDRESSES[account.0 as usize - 1])).into()
}

/// Names of the rights that are true, in alphabetical order.
fn granted(rights: &Value) -> String {
    let rights = rights.as_object().unwrap().iter();
    let mut names: Vec<&str> =
        rights.filter(|(_, value)| **value == true).map(|(name, _)| &name["may".len()..]).collect();
    names.sort_unstable();
    names.join(" ")
}

impl Rig {
    /// Store whose accounts are also in the directory.
    async fn with_users() -> Rig {
        let rig = Rig::over(MemoryCluster::new());
        rig.add_domain("a.test").await;
        rig.add_domain("c.test").await;
        for (id, address) in [ALICE, BOB, CAROL].into_iter().zip(ADDRESSES) {
            assert_eq!(rig.add_account(address, None).await, id);
        }
        rig
    }

    fn shared_accounts(&self) -> SharedMailAccounts {
        SharedMailAccounts(Arc::clone(&self.methods))
    }

    /// Calls a method as a user, by default on Alice's account. An error is returned as it is.
    async fn ask(&self, user: AccountId, method: &str, arguments: Value) -> Value {
        let mut guest = JmapRig::clone(self);
        guest.account = user;
        guest.secondary_accounts.clear();
        guest.using = &[MAIL_CAPABILITY, MAIL_SHARE_CAPABILITY];
        guest.send(json!([self.invocation(method, arguments)])).await.remove(0).1
    }

    /// Applies a patch as a user; returns the type of the error, or "ok".
    async fn patch(&self, user: AccountId, method: &str, id: &str, patch: Value) -> String {
        let response = self.ask(user, method, json!({"update": {id: patch}})).await;
        match response["updated"].get(id) {
            Some(_) => "ok".to_owned(),
            None => (response["notUpdated"][id]["type"].as_str())
                .unwrap_or_else(|| panic!("{response}"))
                .to_owned(),
        }
    }

    /// One of Alice's mailboxes as a user sees it.
    async fn seen_by(&self, user: AccountId, mailbox: &str) -> Value {
        let mut response = self.ask(user, "Mailbox/get", json!({"ids": [mailbox]})).await;
        response["list"][0].take()
    }

    /// Creates one of Alice's mailboxes unless it exists.
    async fn folder(&self, path: &str) -> MailboxId {
        if self.status(path).await.is_none() {
            let new = NewMailbox { name: name(path), special_use: None, subscribed: false };
            self.operate(account_operation::create_mailbox(new).request).await;
        }
        self.status(path).await.unwrap().id
    }

    /// Sets rights to one of Alice's mailboxes as IMAP does; returns the mailbox's id.
    async fn grant(&self, path: &str, grantee: AclGrantee, letters: &str) -> String {
        let audience = match grantee {
            AclGrantee::Account(user) => ShareAudience::Account(user),
            _ => ShareAudience::Domain(Domain::parse("a.test").unwrap()),
        };
        let recorded = SharingOwners::record_owner(&self.cluster, &audience, ALICE);
        assert!(recorded.await.unwrap());
        let mailbox = self.folder(path).await;
        self.operate(AccountOperation::SetAcl {
            mailbox: MailboxRef::Id(mailbox),
            grantee,
            update: RightsUpdate::Replace,
            rights: Rights::parse(letters).unwrap(),
        })
        .await;
        mailbox.to_string()
    }

    async fn grant_bob(&self, path: &str, letters: &str) -> String {
        self.grant(path, AclGrantee::Account(BOB), letters).await
    }

    /// Sets Bob's rights to all of Alice's mailboxes.
    async fn delegate_to_bob(&self, letters: &str) {
        let [owner, grantee] = [ALICE, BOB].map(PolicySubject::Account);
        let key = grant_key(PolicyKind::ACCOUNT_SHARE, &owner, &grantee);
        let change = match letters {
            "" => policies::delete(key),
            _ => policies::put(key, &Share::Account(Rights::parse(letters).unwrap())),
        };
        assert_eq!(self.change_policies(vec![change]).await, [true]);
    }

    /// Adds an unread message to one of Alice's mailboxes.
    async fn add(&self, path: &str, subject: &str) {
        let raw = format!("Subject: {subject}\r\n\r\ntext\r\n");
        self.append(path, &raw, 1, SystemFlags::NONE).await;
    }
}
