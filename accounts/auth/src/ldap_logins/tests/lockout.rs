//! Protection of accounts from LDAP's lockout.

use super::*;

#[tokio::test(start_paused = true)]
async fn old_phones_at_all_nodes_cause_few_binds_and_block_no_new_password() {
    let site = Site::new().await;
    let nodes = [site.node(), site.node(), site.node()];
    assert_eq!(nodes[0].log_in("first").await, Ok(()));
    site.source.set_password("id-ann", "second");
    sleep(5 * MINUTE).await;
    for _ in 0..12 {
        let results = join_all(nodes.iter().map(|node| node.log_in("first"))).await;
        assert_eq!(results, [Err(Credentials); 3]);
        sleep(2 * MINUTE).await;
    }
    assert_eq!(site.source.failed_binds(), 3);
    let step = nodes[1].step(Imap, [203, 0, 113, 9], ANN, "second").await;
    assert!(opened(step).is_ok());
    assert_eq!(site.source.failed_binds(), 3);
    // The success has reset LDAP's count, and the change has outdated the remembered refusals.
    for node in &nodes {
        assert_eq!(node.log_in("first").await, Err(Credentials));
    }
    assert_eq!(site.source.failed_binds(), 4);
}

#[tokio::test(start_paused = true)]
async fn refused_password_that_becomes_right_works_after_a_minute() {
    let site = Site::new().await;
    let node = site.node();
    assert_eq!(node.log_in("second").await, Err(Credentials));
    site.source.set_password("id-ann", "second");
    assert_eq!(node.log_in("second").await, Err(Credentials));
    sleep(MINUTE).await;
    assert_eq!(node.log_in("second").await, Ok(()));

    // The wait does not grow while the user is refused, whatever the password.
    sleep(5 * MINUTE).await;
    site.source.set_refusal("id-ann", Some("locked"));
    for _ in 0..5 {
        assert_eq!(node.log_in("second").await, Err(Credentials));
        sleep(MINUTE).await;
    }
    site.source.set_refusal("id-ann", None);
    assert_eq!(node.log_in("second").await, Ok(()));
}

/// Tries six passwords at once from a foreign network. Those beyond the limit fail like the others.
async fn spray(nodes: &[Node], round: u32) {
    let guesses = nodes.iter().cycle().zip(0..6).map(|(node, n)| async move {
        let guess = format!("guess {round} {n}");
        opened(node.step(Imap, [203, 0, 113, 9], ANN, &guess).await)
    });
    assert!(join_all(guesses).await.iter().all(|one| *one == Err(Credentials)));
}

#[tokio::test(start_paused = true)]
async fn spraying_is_bounded_and_keeps_no_user_out() {
    let site = Site::new().await;
    let nodes = [site.node(), site.node()];
    assert_eq!(nodes[0].log_in("first").await, Ok(()));
    spray(&nodes, 0).await;
    sleep(5 * MINUTE).await;
    spray(&nodes, 1).await;
    assert_eq!(site.source.failed_binds(), 3);
    // The last good password is sent, and its success resets the count.
    assert_eq!(nodes[1].log_in("first").await, Ok(()));
    spray(&nodes, 2).await;
    assert_eq!(site.source.failed_binds(), 6);

    site.source.set_password("id-ann", "second");
    sleep(5 * MINUTE).await;
    assert_eq!(nodes[0].log_in("first").await, Err(Credentials));
    assert_eq!(nodes[0].log_in("second").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn limit_ends_after_a_window_without_failed_binds() {
    let site = Site::new().await;
    let nodes = [site.node()];
    spray(&nodes, 0).await;
    sleep(site.settings.failed_binds_window - MINUTE).await;
    assert_eq!(nodes[0].log_in("first").await, Err(Credentials));
    assert_eq!(nodes[0].logins("limited"), 4);
    sleep(MINUTE).await;
    assert_eq!(nodes[0].log_in("first").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn without_a_limit_guesses_do_not_delay_the_first_login() {
    let mut site = Site::new().await;
    site.settings.failed_binds_max = 0;
    let nodes = [site.node()];
    spray(&nodes, 0).await;
    assert_eq!(site.source.failed_binds(), 6);
    assert_eq!(nodes[0].log_in("first").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn untried_password_is_deferred_on_the_users_own_network() {
    let site = Site::new().await;
    let nodes = [site.node()];
    assert_eq!(nodes[0].log_in("first").await, Ok(()));
    spray(&nodes, 0).await;
    assert_eq!(nodes[0].log_in("typo").await, Err(Credentials));
    assert_eq!(nodes[0].log_in("second").await, Err(Unavailable));
    assert_eq!(site.source.failed_binds(), 4);
}

#[tokio::test(start_paused = true)]
async fn guesses_in_an_outage_do_not_use_up_the_limit() {
    let site = Site::new().await;
    let node = site.node();
    site.source.set_outage(true);
    for guess in ["a", "b", "c", "d", "first"] {
        assert_eq!(node.log_in(guess).await, Err(Unavailable));
    }
    site.source.set_outage(false);
    assert_eq!(node.log_in("first").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn bind_of_a_client_that_disconnects_is_recorded() {
    let site = Site::new().await;
    site.source.set_delay(Duration::from_secs(2));
    let (one, two) = (site.node(), site.node());
    let login = tokio::time::timeout(Duration::from_secs(1), one.log_in("wrong"));
    assert!(login.await.is_err());
    assert_eq!(two.log_in("wrong").await, Err(Credentials));
    assert_eq!((site.source.requests(), two.logins("remembered")), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn trial_login_states_the_wait_after_a_refusal() {
    let site = Site::new().await;
    let node = site.node();
    site.source.set_refusal("id-ann", Some("locked"));
    assert_eq!(node.log_in("first").await, Err(Credentials));
    site.source.set_refusal("id-ann", None);
    let trial = crate::TrialLogin { logins: &node.services, directory: &node.cluster, name: ANN };
    let cause = trial.run("first").await.result.unwrap_err();
    assert!(cause.ends_with("try again in a minute"), "{cause}");
    sleep(MINUTE).await;
    assert!(trial.run("first").await.result.is_ok());
}

#[tokio::test(start_paused = true)]
async fn slow_server_delays_unknown_users_too() {
    let site = Site::new().await;
    let node = site.node();
    site.source.set_delay(Duration::from_millis(2500));
    for user in [ANN, "nobody@a.test"] {
        let started = Instant::now();
        assert_eq!(node.open(user, "wrong").await, Err(Credentials));
        assert!(started.elapsed() >= Duration::from_secs(3), "{user}");
    }
    sleep(MINUTE).await;
    let started = Instant::now();
    assert_eq!(node.open("other@a.test", "wrong").await, Err(Credentials));
    assert!(started.elapsed() < Duration::from_secs(3));
}
