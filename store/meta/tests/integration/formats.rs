//! Data written by earlier releases can be read, and is written with the same bytes: variants and fields are only ever
//! appended.

#![allow(clippy::unwrap_used, reason = "tests may")]

use mailrook_meta::{
    Credential, CredentialScope, DomainAliasRefusal, DomainRecord, DomainRenameStep,
    ForeignPassword, IdempotentMetaCommand, MetaAnswer, MetaCommand, MetaQuery, MetaRefusal,
    MetaReply, NewAccount, PolicyChange, PolicyKey, PolicyKind, PolicyRecord, PolicySelection,
    PolicySubject,
};
use mailrook_types::{
    AccountId, Address, Domain, NodeId, OperationId, ShardId, StoreClientId, Timestamp,
};

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn new_account() -> NewAccount {
    NewAccount {
        address: address("u@a.test"),
        credential: Some(Credential {
            name: "main".to_owned(),
            scopes: vec![CredentialScope::Pop3],
            verifier: vec![1, 2],
            version: 3,
            created: Timestamp(5),
        }),
        quota_storage_bytes: Some(300),
        quota_messages: None,
    }
}

#[test]
fn commands_of_the_first_release() {
    let domain = Domain::parse("a.test").unwrap();
    for (command, golden) in [
        (MetaCommand::GrantClient { nonce: [7; 16] }, "000007070707070707070707070707070707"),
        (MetaCommand::SetShards(vec![ShardId(1), ShardId(300)]), "00010201ac02"),
        (MetaCommand::AddDomain(domain), "000206612e74657374"),
        (
            MetaCommand::AddAccount(new_account()),
            "0005087540612e7465737401046d61696e0101020102030a01ac0200",
        ),
        (MetaCommand::EndRemoval(AccountId(9)), "000f09"),
    ] {
        assert_eq!(hex(&command.encode()), golden, "{command:?}");
        assert_eq!(MetaCommand::decode(&bytes(golden)), Ok(command));
    }
}

#[test]
fn an_operation_of_the_first_release() {
    let op = OperationId { client: StoreClientId(1), sequence: 2, number: 3, lowest_unanswered: 3 };
    let command = MetaCommand::EndRemoval(AccountId(9));
    assert_eq!(hex(&IdempotentMetaCommand { op, command }.encode()), "01010203030f09");
}

#[test]
fn replies_of_the_first_release() {
    for (reply, golden) in [
        (MetaReply::Done, "0000"),
        (MetaReply::Client(StoreClientId(5)), "000105"),
        (MetaReply::Refused(MetaRefusal::NoShards), "000408"),
        (MetaReply::Refused(MetaRefusal::StaleOperation), "00040a"),
    ] {
        assert_eq!(hex(&reply.encode()), golden, "{reply:?}");
        assert_eq!(MetaReply::decode(&bytes(golden)), Ok(reply));
    }
}

#[test]
fn queries_and_answers_of_the_first_release() {
    for (query, golden) in [
        (MetaQuery::Shards, "0007"),
        (MetaQuery::Setting("x".to_owned()), "00080178"),
        (MetaQuery::Removals { after: None, limit: 10 }, "0009000a"),
    ] {
        assert_eq!(hex(&query.encode()), golden, "{query:?}");
        assert_eq!(MetaQuery::decode(&bytes(golden)), Ok(query));
    }
    for (answer, golden) in [
        (MetaAnswer::Shards(vec![(ShardId(1), 2)]), "0006010102"),
        (MetaAnswer::Removals(Vec::new()), "000800"),
    ] {
        assert_eq!(hex(&answer.encode()), golden, "{answer:?}");
        assert_eq!(MetaAnswer::decode(&bytes(golden)), Ok(answer));
    }
}

/// The variants of the first release come first and keep their numbers.
#[test]
fn new_variants_come_behind_the_old_ones() {
    let command = MetaCommand::SetCopies(3).encode();
    assert!(command[1] > MetaCommand::EndRemoval(AccountId(9)).encode()[1]);
    let reply = MetaReply::Epoch(1).encode();
    assert!(reply[1] > MetaReply::Refused(MetaRefusal::NoShards).encode()[1]);
    let refusal = MetaReply::Refused(MetaRefusal::NoSuchJoinToken).encode();
    assert!(refusal[2] > MetaReply::Refused(MetaRefusal::StaleOperation).encode()[2]);
    let forget = MetaCommand::ForgetSlotMove { id: 1 }.encode();
    assert!(forget[1] > MetaCommand::SkipIds { by: 1 }.encode()[1]);
    assert!(MetaQuery::SlotMove.encode()[1] > MetaQuery::ClusterTrust.encode()[1]);
    assert!(MetaAnswer::SlotMove(None).encode()[1] > MetaAnswer::ClusterTrust(None).encode()[1]);
    assert!(
        MetaAnswer::IsJoinTokenValid(true).encode()[1] > MetaAnswer::SlotMove(None).encode()[1]
    );
    let lets_in = MetaQuery::IsJoinTokenValid { secret_hash: [0; 32], node: NodeId(1) };
    assert!(lets_in.encode()[1] > MetaQuery::SlotMove.encode()[1]);
    let code = MetaCommand::UseRecoveryCode { account: AccountId(1), code_hash: [0; 32] };
    assert_eq!(code.encode()[1], 44);
    assert_eq!(MetaQuery::SecondFactor(AccountId(1)).encode()[1], 23);
    assert_eq!(MetaAnswer::SecondFactor(None).encode()[1], 21);
    assert_eq!(MetaCommand::RevokeSessions(AccountId(1)).encode()[1], 45);
    assert_eq!(MetaCommand::RecheckSessions(AccountId(1)).encode()[1], 46);
    assert_eq!(MetaQuery::Revocations { after: None }.encode()[1], 24);
    assert!(MetaQuery::SlotMap.encode()[1] > 9, "the first release had ten queries");
    assert!(MetaAnswer::SlotMap(None).encode()[1] > 8, "and nine answers");
}

#[test]
fn shared_scripts_keep_their_format() {
    let (name, text) = ("a".to_owned(), b"k".to_vec());
    let script = mailrook_meta::SharedScript { name: name.clone(), text: text.clone() };
    assert_eq!(hex(&mailrook_kv::encode(&script)), "0161016b");
    let put = MetaCommand::PutSharedScript {
        domain: Some(Domain::parse("a.test").unwrap()),
        name,
        text: Some(text),
    };
    assert_eq!(hex(&put.encode()[1..]), "300106612e74657374016101016b");
    assert_eq!(MetaQuery::SharedScripts(None).encode()[1], 25);
    assert_eq!(MetaAnswer::SharedScripts(Vec::new()).encode()[1], 23);
}

fn policy_key() -> PolicyKey {
    PolicyKey {
        kind: PolicyKind::SEND_AS,
        owner: PolicySubject::Account(AccountId(7)),
        target: Some(PolicySubject::Alias(address("v@a.test"))),
        name: "n".to_owned(),
    }
}

#[test]
fn policy_records_keep_their_format() {
    let key = "0402070103087640612e74657374016e";
    let record = PolicyRecord {
        key: policy_key(),
        value: b"{}".to_vec(),
        version: 3,
        modified: Timestamp(5),
    };
    let answer = MetaAnswer::Policies(vec![record]);
    assert_eq!(hex(&answer.encode()), format!("001c01{key}027b7d030a"));
    let command = MetaCommand::ChangePolicies(vec![PolicyChange {
        key: policy_key(),
        version_before: Some(3),
        value: Some(b"{}".to_vec()),
    }]);
    assert_eq!(hex(&command.encode()), format!("003701{key}010301027b7d"));
    let reply = MetaReply::PoliciesChanged(vec![true, false]);
    assert_eq!(hex(&reply.encode()), "000b020100");
    let (kind, site) = (PolicyKind::RULE, PolicySubject::Site);
    let domain = PolicySubject::Domain(Domain::parse("a.test").unwrap());
    for (selection, golden) in [
        (PolicySelection::Key(policy_key()), &*format!("00{key}")),
        (PolicySelection::Kind(kind), "0101"),
        (PolicySelection::Owned(kind, site.clone()), "020100"),
        (PolicySelection::Referring(domain), "030106612e74657374"),
        (PolicySelection::GrantedTo(kind, site), "040100"),
    ] {
        let after = None;
        let query = MetaQuery::Policies { selection, after };
        assert_eq!(hex(&query.encode()), format!("001d{golden}00"));
    }
}

#[test]
fn policy_kinds_keep_their_numbers() {
    let kinds = [
        PolicyKind::RULE,
        PolicyKind::ALIAS_SENDERS,
        PolicyKind::SENDER_RELAY,
        PolicyKind::SEND_AS,
        PolicyKind::ACCOUNT_SHARE,
        PolicyKind::DEFAULT_QUOTA,
        PolicyKind::AUTOEXPUNGE,
        PolicyKind::SENDING_LIMITS,
        PolicyKind::SENDING_HOLD,
        PolicyKind::JOURNAL,
        PolicyKind::DKIM_ROTATION,
        PolicyKind::REPORT_MAILBOX,
        PolicyKind::TRACE_SETTINGS,
    ];
    assert_eq!(kinds.to_vec(), Vec::from_iter((1..=13).map(PolicyKind)));
}

#[test]
fn alias_domains_and_renames_keep_their_format() {
    let [a, b] = ["a.test", "b.test"].map(|name| move || Domain::parse(name).unwrap());
    for (command, golden) in [
        (
            MetaCommand::AddDomainAlias { alias: a(), primary: b() },
            "003806612e7465737406622e74657374",
        ),
        (MetaCommand::RenameDomain { from: a(), to: b() }, "003906612e7465737406622e74657374"),
        (
            MetaCommand::RenameAccountWithAlias {
                from: address("u@a.test"),
                to: address("v@a.test"),
                keep_old_address: true,
            },
            "003a087540612e74657374087640612e7465737401",
        ),
    ] {
        assert_eq!(hex(&command.encode()), golden, "{command:?}");
        assert_eq!(MetaCommand::decode(&bytes(golden)), Ok(command));
    }
    let record = DomainRecord {
        domain: a(),
        catch_all: Some(address("u@a.test")),
        created: Timestamp(5),
        backend: None,
        alias_of: None,
        alias_domains: vec![b(), a()],
        renaming_from: Some(b()),
    };
    let golden = "06612e746573740301087540612e746573740000\
                  0206622e7465737406612e746573740106622e746573740a";
    assert_eq!(hex(&mailrook_kv::encode(&record)), golden);
    assert_eq!(mailrook_kv::decode(&bytes(golden)), Ok(record));
    let step = DomainRenameStep {
        accounts: 2,
        aliases: 3,
        targets: 4,
        scripts: 5,
        policies: 6,
        is_complete: true,
    };
    let reply = MetaReply::DomainRenamed(step);
    assert_eq!(hex(&reply.encode()), "000c020304050601");
    let refusal = MetaRefusal::DomainAlias(DomainAliasRefusal::HasPolicies(a()));
    let reply = MetaReply::Refused(refusal);
    assert_eq!(hex(&reply.encode()), "0004230606612e74657374");
    let passed = MetaQuery::TraversedAliases(address("u@a.test"));
    assert_eq!(passed.encode()[1], 32);
    assert_eq!(MetaAnswer::Addresses(Vec::new()).encode()[1], 30);
}

#[test]
fn conditional_settings_keep_their_format() {
    let command = MetaCommand::CompareAndPutSetting {
        name: "a".to_owned(),
        expected: None,
        value: Some(vec![7]),
    };
    assert_eq!(hex(&command.encode()), "003c016100010107");
    assert_eq!(hex(&MetaReply::SettingConflict(None).encode()), "000e00");
}

#[test]
fn credential_renewal_keeps_its_format() {
    let command = MetaCommand::RenewCredential {
        account: AccountId(5),
        name: "m".to_owned(),
        version_before: 3,
        verifier: vec![4],
    };
    assert_eq!(hex(&command.encode()), "003d05016d030104");
}

#[test]
fn transactions_keep_their_format() {
    use mailrook_meta::{AccountHome, AliasTarget, DirectoryEdit as Edit, Transaction};
    let (account, a) = (AccountId(7), || address("u@a.test"));
    let targets = vec![AliasTarget::Account(account), AliasTarget::Address(a())];
    let command = MetaCommand::Transact {
        epoch_before: 2,
        transactions: vec![Transaction(vec![Edit::AddAlias { address: a(), targets }])],
    };
    let golden = "003b02010109087540612e7465737402000701087540612e74657374";
    assert_eq!(hex(&command.encode()), golden);
    assert_eq!(MetaCommand::decode(&bytes(golden)), Ok(command));
    let remote = mailrook_kv::encode(&AliasTarget::Remote(a()));
    assert_eq!(hex(&remote), "02087540612e74657374");
    let reply = MetaReply::Transacted(vec![Ok(Default::default()), Err(MetaRefusal::NoShards)]);
    assert_eq!(hex(&reply.encode()), "000d020000000108");

    let key = || PolicyKey::of(PolicyKind::LDAP_LINK, PolicySubject::Site);
    let edits = [
        Edit::ExpectAccount { account, credentials_version: 1 },
        Edit::ExpectPolicy { key: key(), value: None },
        Edit::ChangePolicy(PolicyChange { key: key(), version_before: None, value: None }),
        Edit::AddAccount {
            account: new_account(),
            home: AccountHome::Here,
            enabled: true,
            policies: Vec::new(),
        },
        Edit::RenameAccount { account, to: a() },
        Edit::SetEnabled { account, enabled: true },
        Edit::SetStorageQuota { account, bytes: None },
        Edit::PutCredential { account, credential: Credential::ldap("1") },
        Edit::RemoveCredential { account, name: String::new() },
        Edit::AddAlias { address: a(), targets: Vec::new() },
        Edit::SetTargets { address: a(), targets: Vec::new() },
        Edit::RenameAlias { from: a(), to: a() },
        Edit::RemoveAlias { address: a(), successor: None },
    ];
    let tags = edits.map(|edit| mailrook_kv::encode(&edit)[0]);
    assert_eq!(tags.to_vec(), Vec::from_iter(0..13));
}

#[test]
fn ldap_credential() {
    let credential = Credential::ldap("0a-1b");
    let golden = "046d61696e0007362030612d31620000";
    assert_eq!(hex(&mailrook_kv::encode(&credential)), golden);
    assert_eq!(credential.ldap_id(), Some("0a-1b"));
    assert!(credential.foreign() == Some(ForeignPassword::Ldap("0a-1b".to_owned())));
    assert!(!credential.is_inherited());
}

#[test]
fn quota_change_keeps_its_format() {
    let address = Address::parse("a@b.test").unwrap();
    let command =
        MetaCommand::ChangeQuota { address, storage_bytes: None, messages: Some(Some(5)) };
    assert_eq!(hex(&command.encode()), "003f086140622e7465737400010105");
}

#[test]
fn account_replacement_keeps_its_format() {
    let [address, target] = ["a@b.test", "c@b.test"].map(|text| Address::parse(text).unwrap());
    let targets = vec![target];
    let command = MetaCommand::ReplaceAccount { address, targets };
    assert_eq!(hex(&command.encode()), "003e086140622e7465737401086340622e74657374");
}
