//! Runs a case in Mailrook.

use std::sync::Arc;

use mailrook_sieve::{
    Action, ActionKind, ChainEntry, CompileOptions, Envelope, Facts, Input, Message, Need, Outcome,
    Question, Run, Script, compile, run,
};
use mailrook_sieve_mail::{
    GeneratedMail, SenderTrust, Trigger, check_vacation, notification, vacation_period,
    vacation_reply,
};
use mailrook_types::{Address, Domain, ReversePath, Timestamp};

use super::{
    COMPILE_ERROR, Observation, RUNTIME_ERROR,
    case::{Case, Mode, OWNER},
    flag_set, header_summary, listed, reply_subject, words,
};

pub fn observe(case: &Case) -> Observation {
    let Ok(script) = compile(case.script().as_bytes(), &CompileOptions::default()) else {
        return [COMPILE_ERROR.to_owned()].into();
    };
    if case.mode == Mode::Syntax {
        return ["accepted".to_owned()].into();
    }
    let raw = case.message();
    let message = Message::parse(raw.as_bytes());
    let outcome = evaluate(case, &script, &message);
    if outcome.error.is_some() {
        return [RUNTIME_ERROR.to_owned()].into();
    }
    let actions = outcome.actions.iter();
    match case.mode {
        Mode::Messages => actions.flat_map(|action| messages(case, &raw, action)).collect(),
        _ => actions.filter_map(|action| describe(&action.kind)).collect(),
    }
}

fn evaluate(case: &Case, script: &Script, message: &Message<'_>) -> Outcome {
    let envelope = Envelope { from: &case.from, to: &case.to, other_to: &[], auth: None };
    let mut input = Input::new(message, envelope, Timestamp::now().as_secs());
    let mut fields = mailrook_mime::parse_header_fields(message.header());
    let score = fields.find(|field| field.has_name("X-Score"));
    input.environment.spam_percent =
        score.and_then(|field| mailrook_mime::decode_header(field.value).parse().ok());
    let mut facts = Facts::default();
    loop {
        let needs = match run(&[ChainEntry::new("main", script)], &input, &mut facts) {
            Run::Done(outcome) => return outcome,
            Run::Needs(needs) => needs,
        };
        for need in needs {
            match need {
                Need::Answer(question) => {
                    let exists = matches!(&question, Question::MailboxExists(name)
                        if name.eq_ignore_ascii_case("INBOX"));
                    facts.set_answer(question, exists);
                }
                Need::Script(reference) => {
                    let compiled = (reference.name == "lib").then(|| {
                        compile(case.library().as_bytes(), &CompileOptions::default()).map(Arc::new)
                    });
                    facts.set_script(reference, compiled);
                }
            }
        }
    }
}

fn describe(kind: &ActionKind) -> Option<String> {
    Some(match kind {
        ActionKind::Store(store) => format!(
            "store {:?} flags=({}) create={} use={}",
            listed(&store.mailbox),
            flag_set(store.flags.iter().map(String::as_str)),
            store.create,
            store.special_use.as_deref().unwrap_or_default(),
        ),
        ActionKind::Redirect { address } => format!("redirect {}", address.to_lowercase()),
        ActionKind::Reject { reason, .. } => format!("reject {}", listed(reason)),
        ActionKind::Vacation(vacation) => format!(
            "vacation seconds={} subject={} from={} text={}",
            vacation_period(vacation).as_secs(),
            words(vacation.subject.as_deref().unwrap_or_default()),
            vacation.from.as_deref().unwrap_or_default(),
            words(&vacation.reason),
        ),
        ActionKind::Notify(notify) => {
            let mut fields = notify.headers.iter();
            let in_uri = fields.find(|(name, _)| name.eq_ignore_ascii_case("subject"));
            let subject = notify.message.as_ref().or(in_uri.map(|(_, value)| value));
            format!(
                "notify importance={} subject={} to={} cc={} body={}",
                notify.importance,
                words(subject.map_or("", String::as_str)),
                notify.to.join(","),
                notify.cc.join(","),
                words(notify.body.as_deref().unwrap_or_default()),
            )
        }
        ActionKind::Discard => return None,
    })
}

fn messages(case: &Case, raw: &str, action: &Action) -> Vec<String> {
    let address = |text: &str| Address::parse(text).expect("a valid address");
    let trigger = Trigger {
        message: raw.as_bytes(),
        sender: &ReversePath::Address(address(case.from.as_str())),
        sender_trust: SenderTrust::Verified,
        is_spam: false,
        owner: &address(OWNER),
        aliases: &[address(case.to.as_str())],
        hostname: &Domain::parse("mx.example.org").expect("a valid name"),
        id: b"1",
        now: Timestamp::now(),
    };
    let header = header_summary(action.header.as_deref().unwrap_or(raw.as_bytes()));
    let sent = |mail: GeneratedMail| {
        let subject = reply_subject(&mail.content);
        let line = |to: &Address| format!("sent {} {subject}", to.to_lowercase());
        mail.recipients.iter().map(line).collect()
    };
    match &action.kind {
        ActionKind::Store(store) => vec![format!("stored {} {header}", store.mailbox)],
        ActionKind::Redirect { address } => {
            vec![format!("redirected {} {header}", address.to_lowercase())]
        }
        ActionKind::Vacation(vacation) => check_vacation(vacation, &trigger)
            .map(|to| sent(vacation_reply(vacation, &trigger, to, &[])))
            .unwrap_or_default(),
        ActionKind::Notify(notify) => notification(notify, &trigger).map(sent).unwrap_or_default(),
        ActionKind::Reject { .. } | ActionKind::Discard => Vec::new(),
    }
}
