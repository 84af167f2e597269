//! Mail from a client whose own spam verdict counts, such as a gateway.

use mailrook_hooks::smtp_filter::{
    ClientFiltering, ReceivedMessage, SenderAuthentication, SpamExemption,
};
use mailrook_mailauth::{SpfOutcome, remove_fields};
use mailrook_mime::parse_header_fields;
use tokio::time::timeout;

use crate::{
    assessment::MessageAssessment,
    filter::FilterState,
    inbound::{add_authentication, is_spam_filter_field, trace_authentication},
    original_client::OriginalClient,
    rule::{
        authentication::responsible_domain,
        dmarc::{DmarcConsequence, apply_dmarc_policy},
    },
};

/// Authenticates a message without scoring it. Without a `client`, only its signatures count.
pub(crate) async fn authenticate(
    state: &FilterState,
    client: Option<&OriginalClient>,
    enforces_dmarc: bool,
    message: &ReceivedMessage<'_>,
) -> MessageAssessment {
    let (authenticator, settings) = (&state.authenticator, &state.settings);
    let (from, time_limit) = (&message.mail.reverse_path, state.dns.lookup_timeout());
    let spf = async {
        let Some(OriginalClient { address, helo }) = client else {
            return SpfOutcome::default();
        };
        let checked = timeout(time_limit, authenticator.check_spf(*address, helo, from)).await;
        checked.unwrap_or_else(|_| SpfOutcome::timed_out(*address, helo, from))
    };
    let results = authenticator.verify_within(time_limit, &message.octets, spf).await;
    trace_authentication(state, &results);
    let mut assessment = MessageAssessment::new(message);
    if enforces_dmarc && settings.enabled {
        let (forwarders, report) = (&settings.forwarders, &mut assessment.report);
        let consequence = apply_dmarc_policy(&results, settings.dmarc, forwarders, false, report);
        if matches!(consequence, DmarcConsequence::Junk | DmarcConsequence::Refuse(_)) {
            assessment.mark_as_spam();
            assessment.forbid_forwarding = responsible_domain(&results).is_none();
        }
    }
    add_authentication(state, message, results, true, &mut assessment);
    assessment
}

/// Removes the spam fields of a client whose verdict does not count. Any other client keeps them,
/// except for an `X-Spam-Flag` that is not its verdict, or that delivery adds to each copy of spam.
pub(crate) fn remove_foreign_tags(
    filtering: &ClientFiltering,
    message: &ReceivedMessage<'_>,
    assessment: &mut MessageAssessment,
) {
    let is_spam = is_tagged(filtering, &message.octets);
    let replacement = &mut assessment.instructions.replacement;
    let octets = replacement.as_ref().unwrap_or(&message.octets);
    let cleaned = remove_fields(octets, |field| match &filtering.spam_header {
        Some(name) => field.has_name("X-Spam-Flag") && (is_spam || !field.has_name(name)),
        None => is_spam_filter_field(field),
    });
    if let Some(cleaned) = cleaned {
        *replacement = Some(cleaned.into());
    }
}

/// Treats a message that the client has tagged as spam accordingly, except where an allow rule
/// applies.
pub(crate) fn apply_spam_header(
    filtering: &ClientFiltering,
    message: &ReceivedMessage<'_>,
    assessment: &mut MessageAssessment,
) {
    if !is_tagged(filtering, &message.octets) {
        return;
    }
    assessment.report.add_note("upstream", "spam");
    assessment.is_ham_by_rules = false;
    let instructions = &mut assessment.instructions;
    let exempt = match (message.exemptions, &instructions.authentication) {
        (Some(rules), SenderAuthentication::Checked(results)) => rules.exemption(results),
        _ => SpamExemption::default(),
    };
    let (junk, accounts) = (&mut instructions.junk_accounts, assessment.accounts.iter());
    junk.extend(accounts.filter(|account| exempt.accounts.binary_search(account).is_err()));
    junk.sort_unstable();
    junk.dedup();
    if !exempt.is_for_any || exempt.has_other_forwards {
        instructions.is_junk_for_all = true;
        assessment.forbid_forwarding = true;
    }
}

/// True if any field tags the message. Filters put theirs anywhere in the header, and a sender who
/// adds one can only harm its own message.
fn is_tagged(filtering: &ClientFiltering, message: &[u8]) -> bool {
    let Some(name) = &filtering.spam_header else {
        return false;
    };
    let tag = filtering.spam_value.as_bytes();
    parse_header_fields(message)
        .filter(|field| field.has_name(name))
        .filter_map(|field| field.value.trim_ascii_start().get(..tag.len()))
        .any(|start| start.eq_ignore_ascii_case(tag))
}
