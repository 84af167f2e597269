//! Checks that the spam filter can judge mail that passes authentication, as most spam does.
//!
//! Every new site starts without training and without DNS lists, so both findings are only advice.

use mailrook_admin_api::{Finding, Severity};
use mailrook_config::{Config, HookProtocolConfig, SpamFilterConfig};
use mailrook_types::{Domain, NodeRole};

use super::findings_builder::FindingsBuilder;

/// Training state of the site-wide Bayesian model.
#[derive(Clone, Copy, Debug)]
pub struct BayesTraining {
    /// Number of spam messages.
    pub spam: u32,
    /// Number of ham messages.
    pub ham: u32,
    /// Number of each from which the model is used.
    pub required: u32,
    /// True if the model classifies mail.
    pub is_active: bool,
}

/// Returns the settings of the built-in filter, if this node runs it.
pub(super) fn in_use(config: &Config) -> Option<SpamFilterConfig> {
    (config.filter.enabled && config.has_role(NodeRole::Front)).then(|| config.filter.clone())
}

/// `training` is `None` if the model could not be read.
pub(super) fn judge(
    hostname: &Domain,
    filter: Option<&SpamFilterConfig>,
    training: Option<BayesTraining>,
) -> Vec<Finding> {
    let Some(filter) = filter else {
        return Vec::new();
    };
    let mut notes = FindingsBuilder::new("filter", hostname);
    if let Some(training) = training {
        judge_training(&mut notes, training);
    }
    // An allowlist has only negative scores.
    let has_blocklist = filter.list.iter().any(|list| {
        let mut scores = list.points.iter().chain(list.codes.values());
        list.refuse || scores.any(|score| score.0 > 0)
    });
    match has_blocklist {
        true => notes.good("The spam filter queries a DNS blocklist."),
        false => notes.add(
            Severity::Advice,
            "The spam filter queries no DNS blocklist, so it does not recognise known sources of \
             spam.",
            "Check the terms of use of a list, and use a resolver of your own, such as unbound. \
             Then run `mailrook setup --blocklist spamhaus`, or set `filter.list`: see \
             docs/guides/inbound/spam.md.",
        ),
    }
    notes.into_findings()
}

/// Finds the rspamd hooks that users' reports do not reach.
pub(super) fn judge_hooks(config: &Config) -> Vec<Finding> {
    let mut notes = FindingsBuilder::new("filter", &config.hostname);
    for hook in &config.hook {
        if hook.kind == HookProtocolConfig::Rspamd && hook.controller.is_none() {
            notes.add(
                Severity::Advice,
                format!("The rspamd filter {} does not learn from users' reports.", hook.name),
                "Add the address of rspamd's controller to its `[[hook]]`, for \
                 example `controller = \"127.0.0.1:11334\"`, and restart the nodes.",
            );
        }
    }
    notes.into_findings()
}

fn judge_training(notes: &mut FindingsBuilder, training: BayesTraining) {
    let (spam, ham, required) = (training.spam, training.ham, training.required);
    let counts = format!("{spam} spam and {ham} ham messages");
    let lacking = [(spam, "--spam ADDRESS/Junk"), (ham, "--ham ADDRESS/Archive")];
    let commands: Vec<String> = lacking
        .iter()
        .filter(|(count, _)| *count < required)
        .map(|(_, arguments)| format!("`mailrook bayes train {arguments}`"))
        .collect();
    if commands.is_empty() && !training.is_active {
        return notes.add(
            Severity::Advice,
            format!(
                "The site-wide Bayesian filter is not in use: its {counts} come mostly from one \
                 user, or from Mailrook 0.3.0 or earlier. Personal models still apply."
            ),
            "Wait for other users' reports, or run `mailrook bayes train --spam ADDRESS/Junk` and \
             `mailrook bayes train --ham ADDRESS/Archive`.",
        );
    }
    if commands.is_empty() {
        return notes.good(format!("The Bayesian filter is trained on {counts}."));
    }
    notes.add(
        Severity::Advice,
        format!(
            "The site-wide Bayesian filter is not in use: it is trained on {counts}, and needs \
             {required} of each. Until then, most spam that passes SPF and DKIM reaches INBOX."
        ),
        format!("Train it on mailboxes, mbox files or Maildirs: {}.", commands.join(" and ")),
    );
}

#[cfg(test)]
mod tests {
    use mailrook_config::{DnsListConfig, DnsListSubjectConfig, SpamScoreConfig};
    use mailrook_dns::DnsName;

    use super::*;

    /// Returns the advice for a filter with one list that scores `points`. Only a balanced model
    /// is active.
    fn advice(spam: u32, ham: u32, points: Option<i32>) -> String {
        let list = points.map(|points| DnsListConfig {
            zone: DnsName::parse("list.example.test").unwrap(),
            of: DnsListSubjectConfig::Address,
            points: Some(SpamScoreConfig(points)),
            codes: Default::default(),
            refuse: false,
        });
        let filter = SpamFilterConfig { list: Vec::from_iter(list), ..SpamFilterConfig::default() };
        let training = BayesTraining { spam, ham, required: 200, is_active: spam == ham };
        let hostname = Domain::parse("mail.example.test").unwrap();
        assert!(judge(&hostname, None, Some(training)).is_empty());
        let mut findings = judge(&hostname, Some(&filter), Some(training));
        assert!(!findings.iter().any(|found| found.severity.is_trouble()));
        findings.retain(|found| found.severity == Severity::Advice);
        format!("{findings:?}")
    }

    #[test]
    fn untrained_filter_gets_the_commands_that_it_lacks() {
        let new = advice(0, 0, Some(30));
        assert!(new.contains("train --spam") && new.contains("train --ham"));
        let only_spam = advice(900, 199, Some(30));
        assert!(!only_spam.contains("train --spam") && only_spam.contains("train --ham"));
        assert_eq!(advice(200, 200, Some(30)), "[]");
        assert!(advice(300, 200, Some(30)).contains("mostly from one user"));
    }

    #[test]
    fn filter_without_a_blocklist_gets_an_example() {
        for points in [None, Some(-20)] {
            assert!(advice(200, 200, points).contains("`filter.list`"));
        }
    }
}
