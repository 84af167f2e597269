//! Google Takeout's `X-Gmail-Labels`: folders and flags, in the language of the account.

use mailrook_mime::{decode_header, unfold};
use mailrook_types::{SpecialUse, SystemFlags};

use crate::{Label, Message};

#[derive(Clone, Copy)]
enum Meaning {
    Inbox,
    Folder(SpecialUse),
    Unread,
    Starred,
    Important,
    /// A label that the message's other labels imply.
    Redundant,
}

/// Gmail's own labels in lower case, in English, German, French, Spanish, Italian, Portuguese and
/// Dutch. In other languages they become folders, so nothing is lost.
#[rustfmt::skip]
const SYSTEM_LABELS: [(Meaning, &[&str]); 9] = [
    (Meaning::Inbox, &["inbox", "posteingang", "boîte de réception", "recibidos", "posta in arrivo", "caixa de entrada", "postvak in"]),
    (Meaning::Folder(SpecialUse::Sent), &["sent", "gesendet", "messages envoyés", "envoyé", "enviados", "enviado", "inviati", "posta inviata", "verzonden"]),
    (Meaning::Folder(SpecialUse::Drafts), &["drafts", "draft", "entwürfe", "entwurf", "brouillons", "borradores", "bozze", "rascunhos", "concepten"]),
    (Meaning::Folder(SpecialUse::Junk), &["spam"]),
    (Meaning::Folder(SpecialUse::Trash), &["trash", "bin", "papierkorb", "corbeille", "papelera", "cestino", "lixeira", "prullenbak"]),
    (Meaning::Unread, &["unread", "ungelesen", "non lus", "non lu", "no leídos", "no leído", "da leggere", "não lidas", "não lida", "ongelezen"]),
    (Meaning::Starred, &["starred", "markiert", "favoris", "messages suivis", "destacados", "destacado", "speciali", "com estrela", "met ster"]),
    (Meaning::Important, &["important", "wichtig", "importante", "importantes", "importanti", "belangrijk"]),
    (Meaning::Redundant, &[
        "opened", "geöffnet", "ouvert", "abierto", "abiertos", "aperto", "aberto", "geopend",
        "archived", "archiviert", "messages archivés", "archivé", "archivado", "archivados", "archiviati", "arquivado", "gearchiveerd",
    ]),
];

/// The word for "category" in each language, with the names of Gmail's categories.
#[rustfmt::skip]
const CATEGORIES: [(&str, &[&str]); 7] = [
    ("category", &["personal", "social", "promotions", "updates", "forums", "purchases", "travel", "bills"]),
    ("kategorie", &["persönlich", "privat", "soziale netzwerke", "werbung", "benachrichtigungen", "neuigkeiten", "foren", "käufe", "reisen", "rechnungen"]),
    ("catégorie", &["personnel", "réseaux sociaux", "promotions", "notifications", "mises à jour", "forums", "achats", "voyages", "factures"]),
    ("categoría", &["personal", "social", "promociones", "notificaciones", "actualizaciones", "foros", "compras", "viajes", "facturas"]),
    ("categoria", &["personale", "social", "promozioni", "aggiornamenti", "forum", "acquisti", "viaggi", "fatture"]),
    ("categoria", &["pessoal", "social", "promoções", "atualizações", "fóruns", "compras", "viagens", "faturas"]),
    ("categorie", &["persoonlijk", "sociaal", "reclame", "updates", "forums", "aankopen", "reizen", "facturen"]),
];

/// Sets the folders and flags of a message from the value of its `X-Gmail-Labels`.
pub(super) fn apply_labels(value: &[u8], message: &mut Message) {
    let mut is_unread = false;
    for name in split(&decode_header(&unfold(value))) {
        let label = match meaning(&name.to_lowercase()) {
            Some(Meaning::Inbox) => Label::Inbox,
            Some(Meaning::Folder(special_use)) => Label::Special(special_use),
            Some(flag) => {
                match flag {
                    Meaning::Unread => is_unread = true,
                    Meaning::Starred => message.flags |= SystemFlags::FLAGGED,
                    // RFC 8457 §2.
                    Meaning::Important => message.keywords.push("$Important".to_owned()),
                    _ => {}
                }
                continue;
            }
            None => match name.strip_prefix("IMAP_") {
                Some(keyword) => {
                    message.keywords.push(keyword.to_owned());
                    continue;
                }
                None => Label::Named(name),
            },
        };
        if !message.labels.contains(&label) {
            message.labels.push(label);
        }
    }
    if !is_unread {
        message.flags |= SystemFlags::SEEN;
    }
    if message.labels.contains(&Label::Special(SpecialUse::Drafts)) {
        message.flags |= SystemFlags::DRAFT;
    }
    // Gmail shows spam and deleted mail under no other label.
    for only in [SpecialUse::Trash, SpecialUse::Junk].map(Label::Special) {
        if message.labels.contains(&only) {
            message.labels = vec![only];
        }
    }
    if message.labels.is_empty() {
        message.labels.push(Label::Special(SpecialUse::Archive));
    }
}

fn meaning(name: &str) -> Option<Meaning> {
    let before_colon = name.split_once(':').map(|(word, _)| word.trim_end());
    if let Some("kategorie" | "catégorie" | "categoría" | "categoria" | "categorie") = before_colon
    {
        return Some(Meaning::Redundant);
    }
    // Without the colon, only a known name tells a category from a user's label.
    if let Some((word, rest)) = name.split_once(' ') {
        let rest = rest.trim_matches(|c: char| !c.is_alphanumeric());
        if CATEGORIES.iter().any(|(known, names)| *known == word && names.contains(&rest)) {
            return Some(Meaning::Redundant);
        }
    }
    let known = SYSTEM_LABELS.iter().find(|(_, names)| names.contains(&name));
    known.map(|(meaning, _)| *meaning)
}

/// Splits at commas. A label with a comma or a quote is quoted as in CSV (RFC 4180 §2).
fn split(list: &str) -> Vec<String> {
    /// Maximum labels per message. Gmail allows 10,000 per account; a message has a handful.
    const LABELS_MAX: usize = 10_000;
    let mut is_quoted = false;
    let is_separator = |c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    };
    let unquote =
        |label: &str| match label.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            Some(inner) => inner.replace("\"\"", "\""),
            None => label.to_owned(),
        };
    let labels = list.splitn(LABELS_MAX, is_separator).map(str::trim).map(unquote);
    labels.filter(|label| !label.is_empty()).collect()
}
