//! Test suite of openspf.org for RFC 7208, from Debian's python3-spf.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::{peer, resolver};
use crate::{
    spf::{CheckHostArguments, check_host},
    timed_resolver::TimedResolver,
};

/// Zones whose MX records have invalid host names (`foo:bar`). These records are skipped, as no mail can go there.
const ODD_HOSTS: [&str; 2] = ["mx-colon-domain", "mx-colon-domain-ip4mapped"];

#[tokio::test]
#[ignore = "needs --system"]
async fn all_of_the_openspf_suite() {
    let scenarios = peer("suite", &json!(null));
    let mut failures = Vec::new();
    let mut count = 0;
    for scenario in scenarios.as_array().unwrap() {
        let resolver = resolver(&scenario["zone"]);
        for test in scenario["tests"].as_array().unwrap() {
            let deadline = Instant::now() + Duration::from_secs(60);
            let evaluated = check_host(asked(test), TimedResolver::new(&resolver, deadline)).await;
            let result = evaluated.result.name();
            let expected = test["results"].as_array().unwrap();
            let is_odd = ODD_HOSTS.iter().any(|odd| test["name"] == *odd);
            if is_odd {
                assert_eq!(result, "neutral", "not odd any more: {}", test["name"]);
            } else if !expected.iter().any(|expected| expected == result) {
                failures.push(format!(
                    "{}/{}: {result} {:?}, expected {expected:?}",
                    scenario["name"], test["name"], evaluated.problem
                ));
            }
            count += 1;
        }
    }
    assert!(count > 190, "{count}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn asked(test: &Value) -> CheckHostArguments<'_> {
    let helo = test["helo"].as_str().unwrap();
    let sender = test["sender"].as_str().unwrap();
    let (local, domain) = match sender.rsplit_once('@') {
        Some(("", domain)) => ("postmaster", domain),
        Some(both) => both,
        None => ("postmaster", helo),
    };
    CheckHostArguments {
        client: test["client"].as_str().unwrap().parse().unwrap(),
        helo,
        local_part: local,
        domain,
    }
}
