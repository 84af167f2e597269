//! Rule against advance-fee fraud, which is sent from a stolen account and collects its replies at
//! a free provider.

use mailrook_types::HeaderAddress;

use super::{
    CORROBORATION, ContentFacts, EXPLAINED, Matches, is_within, names_domain, organisation, sender,
};
use crate::SpamScore;

/// Leaves room for a web form whose mail is not authenticated.
const REPLY_TO_FREEMAIL: SpamScore = SpamScore(30);

/// Free providers with a domain in many countries.
const FREE_BRANDS: &[&str] = &["aol", "gmx", "hotmail", "live", "outlook", "yahoo", "yandex"];

/// Those of the brands that are no word or acronym, so that a country's domain is the provider's.
const COINED_BRANDS: &[&str] = &["hotmail", "yahoo", "yandex"];

/// Suffixes under which Microsoft has `live`, `outlook` or both. Others may belong to anybody.
const MICROSOFT_SUFFIXES: &str = "at be ca cl cn co.id co.il co.nz co.th co.uk co.za com com.ar \
    com.au com.br com.mx com.my com.pt com.sg com.tr com.vn cz de dk es fi fr hk hu ie in it jp kr \
    lv my nl no ph pt ru sa se sg sk";

/// Other free providers and large consumer ISPs, separated by spaces.
const FREE_DOMAINS: &str = "126.com 139.com 163.com a1.net abv.bg accountant.com aim.com alice.it \
    aliyun.com aol.co.uk aol.com aol.de aol.fr aon.at arcor.de att.net bbox.fr bellsouth.net \
    bigpond.com bk.ru bluewin.ch bol.com.br btinternet.com centrum.cz charter.net comcast.net \
    consultant.com cox.net daum.net docomo.ne.jp email.com email.cz europe.com ezweb.ne.jp \
    fastmail.com financier.com foxmail.com free.fr freemail.hu freenet.de gmail.com gmx.at gmx.ch \
    gmx.co.uk gmx.com gmx.de gmx.es gmx.eu gmx.fr gmx.li gmx.net gmx.us googlemail.com hanmail.net \
    icloud.com inbox.lv inbox.ru interia.pl kpnmail.nl laposte.net libero.it list.ru mac.com \
    mail.com mail.de mail.ru mailbox.org me.com msn.com nate.com naver.com neuf.fr o2.pl onet.pl \
    online.de op.pl optusnet.com.au orange.fr pm.me post.com posteo.de posteo.net proton.me \
    protonmail.ch protonmail.com qq.com rambler.ru rediffmail.com rocketmail.com rogers.com sapo.pt \
    sbcglobal.net seznam.cz sfr.fr shaw.ca sina.com skynet.be sohu.com t-online.de \
    telenet.be terra.com.br tim.it tiscali.it tuta.com tuta.io tutamail.com tutanota.com \
    tutanota.de ukr.net uol.com.br usa.com verizon.net virgilio.it wanadoo.fr web.de \
    wp.pl xtra.co.nz ya.ru yeah.net ymail.com ziggo.nl zoho.com zohomail.com zohomail.eu";

/// Ways to write a million or a large round number.
const LARGE_SUMS: &[&str] = &[
    "00,000",
    "00.000",
    "million",
    "millón",
    "millones",
    "milhões",
    "milion",
    "miljoen",
    "миллион",
];

/// Stock phrases of advance-fee fraud, separated by commas.
const FRAUD_PHRASES: &str = "next of kin,beneficiary,barrister,my late client,my late husband,\
    dear friend,dear beloved,dearest one,business proposal,mutual benefit,compensation fund,\
    consignment box,atm card,lottery,jackpot,donation of,geschäftsvorschlag,spende von,\
    spende in höhe,lotterie,loterie,lotería,loteria,donación de,doação de,donazione di";

/// Scores a `Reply-To` at a free provider.
pub(super) fn score(facts: &ContentFacts<'_>, matches: &mut Matches) {
    let Some(address) = free_address(facts) else {
        return;
    };
    // Lists that rewrite `From` put the author here, as do newsletter services.
    if facts.is_known_list() {
        return;
    }
    // Either names somebody in `To`, unless a member has posted by `Bcc`.
    let is_addressed = facts.content.envelope.to.iter().any(|to| to.host.is_some());
    if facts.is_bulk() && (is_addressed || facts.has_field("List-Post")) {
        return matches.add("REPLY_TO_FREEMAIL", EXPLAINED);
    }
    let is_undisclosed = has_undisclosed_recipients(facts);
    let subject = facts.subject().to_lowercase();
    let has = |part: &str| subject.contains(part) || facts.texts().any(|text| text.contains(part));
    let has_sum = LARGE_SUMS.iter().copied().any(has);
    let has_phrase = FRAUD_PHRASES.split(',').any(has);
    // A contact form is addressed to the site, and names it or quotes the visitor's address.
    let names_site = facts.recipients.iter().any(|recipient| {
        let domain = recipient.domain.as_str();
        is_within(facts.author_domain, domain) || facts.texts().any(|text| text.contains(domain))
    });
    let heading = format!("{} {subject}", sender::display_name(facts).to_lowercase());
    let has_site_heading = facts.recipients.iter().any(|recipient| {
        let mut words = heading.split_whitespace();
        words.any(|word| !word.contains('@') && names_domain(word, recipient.domain.as_str()))
    });
    let resembles_form = (has_site_heading || facts.quotes(&address)) && !(has_sum && has_phrase);
    let is_form = names_site || resembles_form || sender::is_relayed(facts);
    if is_form && !is_undisclosed {
        return matches.add("REPLY_TO_FREEMAIL", EXPLAINED);
    }
    matches.add("REPLY_TO_FREEMAIL", REPLY_TO_FREEMAIL);
    if is_undisclosed {
        matches.add("UNDISCLOSED_RECIPIENTS", CORROBORATION);
    }
    if has_phrase {
        matches.add("FRAUD_PHRASE", CORROBORATION);
    }
    if has_sum {
        matches.add("LARGE_SUM", CORROBORATION);
    }
}

/// Returns an address in `Reply-To` that is at a free provider. One with the author's local part
/// is taken for the author's own.
pub(super) fn free_address(facts: &ContentFacts<'_>) -> Option<String> {
    let envelope = &facts.content.envelope;
    let author = envelope.from.first()?;
    let text = |part: &[u8]| String::from_utf8_lossy(part).to_lowercase();
    let addresses = envelope.reply_to.iter();
    let mut others = addresses.filter(|other| !has_same_local_part(other, author));
    others.find_map(|other| {
        let (local, domain) = (other.mailbox.as_deref()?, text(other.host.as_deref()?));
        is_free_provider(&domain).then(|| format!("{}@{domain}", text(local)))
    })
}

/// True if `To` and `Cc` name nobody but the sender.
fn has_undisclosed_recipients(facts: &ContentFacts<'_>) -> bool {
    let envelope = &facts.content.envelope;
    let is_sender = |named: &HeaderAddress| {
        let mut senders = envelope.from.first().into_iter().chain(envelope.reply_to.first());
        senders.any(|sender| sender.host == named.host && has_same_local_part(sender, named))
    };
    // Forms often use the recipient's address in `From` too.
    let mut recipients = facts.recipients.iter();
    let mut named = envelope.to.iter().chain(&envelope.cc);
    !recipients.any(|recipient| recipient.domain.as_str() == facts.author_domain)
        && named.all(|named| named.host.is_none() || is_sender(named))
}

fn has_same_local_part(one: &HeaderAddress, other: &HeaderAddress) -> bool {
    let both = one.mailbox.as_deref().zip(other.mailbox.as_deref());
    both.is_some_and(|(one, other)| one.eq_ignore_ascii_case(other))
}

/// Like [`is_free_provider`], but not for a domain that merely has a provider's name. Use this
/// where a free provider's mail has an advantage.
pub(crate) fn is_known_free_provider(domain: &str) -> bool {
    let (brand, suffix) = domain.split_once('.').unwrap_or_default();
    let country = suffix.strip_prefix("co.").or(suffix.strip_prefix("com.")).unwrap_or(suffix);
    match brand {
        "live" | "outlook" => MICROSOFT_SUFFIXES.split(' ').any(|known| known == suffix),
        _ if COINED_BRANDS.contains(&brand) => suffix == "com" || country.len() == 2,
        _ => FREE_DOMAINS.contains(domain) && FREE_DOMAINS.split(' ').any(|free| free == domain),
    }
}

/// True if anybody can get an address in this lower-case domain.
pub(crate) fn is_free_provider(domain: &str) -> bool {
    let brand = domain.split('.').next().unwrap_or_default();
    (FREE_BRANDS.contains(&brand) && organisation(domain) == domain)
        || is_known_free_provider(domain)
}
