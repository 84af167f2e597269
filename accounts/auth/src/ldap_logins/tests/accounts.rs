//! Login names, master logins, back ends and the other credentials of synced accounts.

use mailrook_ldap::{EntryId, User};
use mailrook_oauth::TokenVerifier;
use mailrook_store_api::meta::{
    AccountHome, Backend, BackendEndpoint, BackendTls, ExternalHome, MetaReply,
};
use mailrook_test_issuer::{TestIssuer, TestSigningKey};
use mailrook_types::Domain;

use super::*;
use crate::{
    AccountChangeError, BrowserLogin, BrowserLoginFailure, BrowserLogins, PasswordProof,
    browser_tests::main_password, store_ldap_login_names, totp,
};

/// Stores the login names of Ann, of Bob and of an entry without an account.
async fn store_names(site: &Site, names: [&[&str]; 3]) -> usize {
    let entries = [("id-ann", ANN), ("id-bob", BOB), ("id-eve", "eve@b.test")];
    let user = |((id, address), names): ((&str, &str), &[&str])| User {
        logins: names.iter().map(|name| (*name).to_owned()).collect(),
        ..mailrook_test_ldap::user(id, address)
    };
    let users: Vec<User> = entries.into_iter().zip(names).map(user).collect();
    let (ann, bob) = (site.record(ANN).await.id, site.record(BOB).await.id);
    let account_of = |id: &EntryId| match id.0.as_str() {
        "id-ann" => Some(ann),
        "id-bob" => Some(bob),
        _ => None,
    };
    let stored = store_ldap_login_names(&site.cluster, &users, account_of);
    stored.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn login_names_open_their_account_unless_ambiguous() {
    let site = Site::new().await;
    let names: [&[&str]; 3] =
        [&["asmith", "asmith@corp.test", "twin", "gone", ANN, BOB], &["twin"], &["gone", "eve"]];
    assert_eq!(store_names(&site, names).await, 3);
    assert_eq!(store_names(&site, names).await, 0);
    for default_domain in [None, Domain::parse("a.test").ok()] {
        let mut node = site.node();
        Arc::make_mut(&mut node.services.config).default_domain = default_domain;
        Arc::make_mut(&mut node.services.config).masters = vec![address("u@a.test")];
        for name in ["ASmith ", "asmith@CORP.test", "CORP\\asmith"] {
            assert_eq!(node.open(name, "first").await.as_deref(), Ok(ANN), "{name}");
        }
        for name in ["twin", "gone", "eve", "asmith@b.test"] {
            assert_eq!(node.open(name, "first").await, Err(Credentials), "{name}");
        }
        assert_eq!(node.open(BOB, "first").await.as_deref(), Ok(BOB));
        let by_master = node.open("asmith*u@a.test", "secret").await;
        assert_eq!(by_master.as_deref(), Ok(ANN));
    }
}

#[tokio::test(start_paused = true)]
async fn listed_login_name_is_a_master_while_its_entry_has_it() {
    let site = Site::new().await;
    store_names(&site, [&["asmith@corp.test"], &[], &[]]).await;
    let mut node = site.node();
    Arc::make_mut(&mut node.services.config).masters = vec![address("asmith@corp.test")];
    let by_name = format!("{BOB}*asmith@corp.test");
    assert_eq!(node.open(&by_name, "first").await.as_deref(), Ok(BOB));
    // The node still has the name in its cache.
    store_names(&site, [&[], &[], &[]]).await;
    assert_eq!(node.open(&by_name, "first").await, Err(Credentials));
}

#[tokio::test(start_paused = true)]
async fn listed_address_makes_no_master_as_an_alias() {
    let site = Site::new().await;
    let mut users = [mailrook_test_ldap::user("id-ann", ANN)];
    users[0].aliases = vec![address("boss@a.test")];
    let ann = site.record(ANN).await.id;
    let stored = store_ldap_login_names(&site.cluster, &users, |_| Some(ann));
    stored.await.unwrap();
    let mut node = site.node();
    Arc::make_mut(&mut node.services.config).masters = vec![address("boss@a.test")];
    assert_eq!(node.open("boss@a.test", "first").await.as_deref(), Ok(ANN));
    let as_master = format!("{BOB}*boss@a.test");
    assert_eq!(node.open(&as_master, "first").await, Err(Credentials));
}

#[tokio::test(start_paused = true)]
async fn entry_logs_in_with_each_of_its_addresses() {
    let site = Site::new().await;
    // Ann's main address is not local, and is also her principal name.
    let ann = User {
        logins: vec!["ann@corp.test".to_owned(), "smith".to_owned()],
        aliases: [ANN, "maiden@a.test", "both@a.test"].map(address).to_vec(),
        ..mailrook_test_ldap::user("id-ann", "ann@corp.test")
    };
    let bob = User {
        aliases: ["both@a.test", "smith@a.test", "ann@corp.test"].map(address).to_vec(),
        ..mailrook_test_ldap::user("id-bob", BOB)
    };
    let ids = [site.record(ANN).await.id, site.record(BOB).await.id];
    let account_of = |id: &EntryId| Some(ids[usize::from(id.0 == "id-bob")]);
    let users = [ann, bob];
    let stored = store_ldap_login_names(&site.cluster, &users, account_of);
    stored.await.unwrap();
    let mut node = site.node();
    Arc::make_mut(&mut node.services.config).default_domain = Domain::parse("a.test").ok();
    // Bob's aliases take no login attribute from Ann.
    for name in ["Maiden@a.test", "maiden", "ann@corp.test", "smith"] {
        assert_eq!(node.open(name, "first").await.as_deref(), Ok(ANN), "{name}");
    }
    assert_eq!(node.open("both@a.test", "first").await, Err(Credentials));
    let by_alias = site.node().open("smith@a.test", "first").await;
    assert_eq!(by_alias.as_deref(), Ok(BOB));
}

#[tokio::test(start_paused = true)]
async fn outdated_name_opens_no_other_account() {
    let site = Site::new().await;
    let node = site.node();
    site.source.set_password("id-bob", "of bob");
    store_names(&site, [&["smith", "old"], &[], &[]]).await;
    assert_eq!(node.open("smith", "first").await.as_deref(), Ok(ANN));
    assert_eq!(store_names(&site, [&[], &["smith"], &[]]).await, 2);
    assert_eq!(node.open("smith", "of bob").await, Err(Credentials));
    assert_eq!(node.open("old", "first").await, Err(Credentials));
    sleep(MINUTE).await;
    assert_eq!(node.open("smith", "of bob").await.as_deref(), Ok(BOB));

    let relink = MetaCommand::PutCredential {
        address: address(BOB),
        credential: Credential::ldap("id-ann"),
    };
    change(&site.cluster, relink).await;
    assert_eq!(node.open("smith", "first").await, Err(Credentials));
}

#[tokio::test(start_paused = true)]
async fn name_of_a_disabled_account_passes_on_at_once() {
    let site = Site::new().await;
    let node = site.node();
    store_names(&site, [&["smith"], &[], &[]]).await;
    assert_eq!(node.open("smith", "first").await.as_deref(), Ok(ANN));
    let disable = MetaCommand::SetEnabled { address: address(ANN), enabled: false };
    change(&site.cluster, disable).await;
    store_names(&site, [&[], &["smith"], &[]]).await;
    assert_eq!(node.open("smith", "first").await.as_deref(), Ok(BOB));
}

#[tokio::test(start_paused = true)]
async fn webmail_confirms_the_password_but_does_not_change_it() {
    let site = Site::new().await;
    let node = site.node();
    let store = Arc::new(node.cluster.clone());
    let web = BrowserLogins::new(node.services.clone(), store.clone(), store, Arc::default());
    let form =
        BrowserLogin { username: ANN, password: "first", code: None, device: "", address: None };
    let cookie = web.log_in(form).await.unwrap();
    let user = web.user_of_cookie(&cookie).await.unwrap();
    let changed = web.change_password(&user, "first", "long enough", "", None, None);
    assert!(matches!(
        changed.await,
        Err(AccountChangeError::Credential(crate::CredentialRefusal::ManagedByLdap))
    ));

    let proof = |password| PasswordProof { password: Some(password), address: None };
    let add = |password| web.add_app_password(&user, "phone", &[], proof(password));
    assert!(add("wrong").await.is_err());
    let app_password = add("first").await.unwrap();
    let offered = web.new_totp_key(&user).unwrap();
    let code = totp::present_code(&totp::parse_key(&offered.text).unwrap(), Timestamp::now());
    let recovery = web.turn_on_second_factor(&user, &offered.text, &code, proof("first"));
    let recovery = recovery.await.unwrap();
    assert_eq!(node.log_in("first").await, Err(LoginFailure::AppPasswordNeeded));
    assert_eq!(web.log_in(form).await, Err(BrowserLoginFailure::CodeRequired));
    let code = Some(recovery[0].as_str());
    assert!(web.log_in(BrowserLogin { code, ..form }).await.is_ok());
    assert_eq!(node.log_in(&app_password).await, Ok(()));
    assert_eq!(site.source.requests(), 2);
}

#[tokio::test(start_paused = true)]
async fn no_password_replaces_the_link() {
    let site = Site::new().await;
    let (ann, credential) = (site.record(ANN).await, main_password("local"));
    let replace = MetaCommand::ReplaceVerifier {
        account: ann.id,
        name: "main".to_owned(),
        before: ann.credentials[0].verifier.clone(),
        verifier: credential.verifier.clone(),
    };
    let put = |credential| MetaCommand::PutCredential { address: address(ANN), credential };
    for command in [replace, put(credential.clone())] {
        let reply = site.cluster.command(command).await.unwrap();
        assert!(matches!(reply, MetaReply::Refused(why) if why.to_string().contains("LDAP")));
    }
    assert_eq!(site.record(ANN).await, ann);

    // A further, local password is never sent to LDAP.
    let name = "second".to_owned();
    change(&site.cluster, put(Credential { name, ..credential })).await;
    let node = site.node();
    assert_eq!(node.log_in("local").await, Ok(()));
    assert_eq!(site.source.requests(), 0);
    assert_eq!(node.log_in("first").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn back_end_gets_only_a_password_that_ldap_accepts() {
    let site = Site::new().await;
    let (mut node, ann) = (site.node(), site.record(ANN).await);
    Arc::make_mut(&mut node.services.config).masters = vec![address(BOB)];
    let mut backend = Box::new(Backend::new("old"));
    backend.imap =
        Some(BackendEndpoint { host: "old.test".to_owned(), port: 993, tls: BackendTls::Implicit });
    let add = MetaCommand::PutBackend { backend, epoch_before: 0 };
    change(&site.cluster, add).await;
    let assign = MetaCommand::SetHome {
        account: ann.id,
        epoch_before: ann.home_epoch,
        home: AccountHome::Backend(ExternalHome { backend: "old".to_owned(), login: None }),
    };
    change(&site.cluster, assign).await;
    assert_eq!(site.record(ANN).await.ldap_id().as_deref(), Some("id-ann"));
    assert_eq!(node.log_in("wrong").await, Err(Credentials));
    let by_master = format!("{ANN}*{BOB}");
    for (user, is_passed_on) in [(ANN, true), (ANN, true), (by_master.as_str(), false)] {
        let LoginStep::Forward(login) = node.step(Imap, HOME, user, "first").await else {
            panic!("the login should go to the back end");
        };
        let sent = login.password.as_ref().map(|password| password.as_sent());
        assert_eq!(sent, is_passed_on.then_some(b"first".as_slice()));
    }
    let submission = node.step(CredentialScope::Smtp, HOME, ANN, "first").await;
    assert_eq!(opened(submission).as_deref(), Ok(ANN));
}

#[tokio::test]
async fn token_logs_in_under_each_login_name_of_its_account() {
    let site = Site::new().await;
    store_names(&site, [&["asmith", "asmith@corp.test"], &["bjones"], &[]]).await;
    let key = TestSigningKey::es256("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let mut node = site.node();
    node.services.tokens = Some(Arc::new(TokenVerifier::new(issuer.settings()).unwrap()));
    let token = key.sign(&issuer.claims(ANN));
    let own = [ANN, "asmith", "asmith@corp.test"];
    for name in own.into_iter().chain([BOB, "bjones", "nobody"]) {
        let context = LoginContext {
            logins: &node.services,
            directory: &node.cluster,
            scope: Imap,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        let message = format!("user={name}\x01auth=Bearer {token}\x01\x01");
        let (_, step) = LoginDriver::start("XOAUTH2", Some(message.as_bytes()), context).await;
        match own.contains(&name) {
            true => assert_eq!(opened(step).as_deref(), Ok(ANN), "{name}"),
            false => assert!(matches!(step, LoginStep::Challenge(_)), "{name}"),
        }
    }
}
