//! Searches in texts and messages. Each also runs against a dictionary of the terms.

use mailrook_mime::{find_part, parse_structure};
use proptest::prelude::*;

use crate::{
    Field, Fields, Keyword, KeywordMatcher, Passage, SearchedText, TermPattern, binary_parts,
};

fn body(text: &str) -> SearchedText {
    SearchedText {
        passages: vec![Passage { field: Field::Body, part: None, text: text.to_owned() }],
    }
}

fn message(raw: &str) -> SearchedText {
    SearchedText::from_message(raw.as_bytes(), &parse_structure(raw.as_bytes()).1)
}

/// Decides a keyword as an index does; `None` if the text has to be read.
fn look_up(matcher: &KeywordMatcher, text: &SearchedText) -> Option<bool> {
    let has_term = |pattern: &TermPattern| {
        let (prefixes, mut found) = (pattern.prefixes(), false);
        text.for_each_term(|term| {
            found |= prefixes.iter().any(|prefix| term.starts_with(prefix)) && pattern.matches(term)
        });
        found
    };
    let has_all = |patterns: &[TermPattern]| !patterns.is_empty() && patterns.iter().all(has_term);
    let is_certain = has_all(matcher.sufficient());
    (is_certain || !has_all(matcher.necessary())).then_some(is_certain)
}

fn finds(search: &str, fields: Fields, text: &SearchedText) -> bool {
    Keyword::parse_all(search, fields).iter().all(|keyword| {
        let matcher = KeywordMatcher::new(keyword);
        let is_match = matcher.matches(text);
        assert_ne!(look_up(&matcher, text), Some(!is_match), "{search} in {text:?}");
        is_match
    })
}

/// Checks cases of the form `search = text` (found) and `search ! text`, separated by `|`.
fn check(cases: &str) {
    let is_wrong = |case: &&str| {
        let (search, text) = case.split_once(['=', '!']).unwrap();
        finds(search, Fields::ALL, &body(text)) != case.contains('=')
    };
    let wrong: Vec<&str> = cases.split('|').filter(is_wrong).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn case_accents_and_optional_marks_are_ignored() {
    check(
        "reunion = Reunión | garcia = GARCI\u{301}A | muller = Müller | lodz = Łódź | Málaga = Malaga | soren = Søren
        | strasse = STRAẞE | isik = Işık | istanbul = İSTANBUL | dang = Đặng | οδος = ΟΔΌΣ | елка = Ёлка | abc1 = ＡＢＣ１
        | שלום = שָׁלוֹם | محمد = مُحَمَّـد | احمد = أحمد | 25 = ٢٥ | ガス = ｶﾞｽ | office = of\u{ad}ﬁce | acme = Acme™
        | काम = काम | कम ! काम | かき ! かぎ | ป่า ! ป้า | 하 ! 한",
    );
}

#[test]
fn typographic_punctuation_is_ignored() {
    check(
        "O'Brien = O’Brien | obrien = OʼBrien | brien = O'Brien | 2025-2026 = 2025–2026 | 2025–2026 = 2025 - 2026
        | 2025-2026 ! 2026 and 2025 | email = e‑mail | e-mail = emails | follow-up = follow up | well ! we’ll
        | a - b = b a | ??? ! a | 🎉 = yes🎉 | c++ = C++ | c++ ! plan C",
    );
}

#[test]
fn a_word_finds_its_forms() {
    check(
        "invoices = invoice | invoice = invoicing | policies = policy | policy = policies | plan = planned | tries = try
        | meeting = meet | rechnung = Rechnungen | verträge = Vertrag | häuser = das Haus | haus = Häuser | factura = facturas
        | reuniones = reunión | pagar = ya está pagado | envoyer = elle est envoyée | travaux = travail | fattura = fatture
        | factuur = facturen | договор = договоров | новый = новая | كتاب = الكتاب | الكتاب = كتاب | פגישה = הפגישה
        | λογαριασμός = λογαριασμοί | fatura = faturaları | invo* = invoice | garcia = García's",
    );
}

#[test]
fn greek_words_that_are_all_suffix_after_a_prefix_are_found() {
    check("αντιθετε = αντιθετε | ανευρετε = θα ανευρετε | αντιθετε ! ανευρετε");
}

/// Checks pairs of the form `one/other`, each word being the whole text in turn.
fn check_pairs(pairs: &str, relation: char) {
    let pairs = pairs.split_whitespace().map(|pair| pair.split_once('/').unwrap());
    let cases: Vec<String> =
        pairs.map(|(a, b)| format!("{a}{relation}{b}|{b}{relation}{a}")).collect();
    check(&cases.join("|"));
}

#[test]
fn forms_are_found_in_a_text_of_one_word() {
    check_pairs("run/running policy/policies pay/paid pay/payments child/children add/added PDF/PDFs API/APIs tax/taxes
        use/using status/statuses cancel/cancelled ship/shipped deliver/delivered approve/approval agree/agreed
        Rechnung/Rechnungen Kunde/Kunden Frage/Fragen Konto/Konten Ergebnis/Ergebnisse bezahlen/bezahlt Kind/Kinder
        Buch/Bücher Termin/Termine Regel/Regeln boek/boeken afspraak/afspraken faktura/fakturor möte/möten
        facture/factures journal/journaux bureau/bureaux envoyer/envoyée réunion/réunions reunión/reuniones
        país/países vez/veces pagar/pagado pedido/pedidos libro/libri cliente/clienti ordine/ordini riunione/riunioni
        reunião/reuniões viagem/viagens factură/facturi umowa/umowy spotkanie/spotkania faktura/faktury
        lasku/laskut kokous/kokoukset számla/számlák fatura/faturalar toplantı/toplantılar
        счёт/счета счёт/счетов отчёт/отчёты визит/визиты журнал/журналы встреча/встречи письмо/письма заявка/заявок
        рахунок/рахунки τιμολόγιο/τιμολόγια חשבונית/חשבוניות מסמך/מסמכים اجتماع/اجتماعات किताब/किताबें", '=');
    check_pairs("list/listen plan/planes plan/plant plan/planet car/card car/cares bill/billion cat/category art/party
        mark/market custom/customer policy/police general/generate local/locale Maria/Mario Paul/Paula
        not/note win/wine run/rune miss/mission pass/passion sign/signal person/personal intern/internal intern/internet
        depart/department apart/apartment state/statement account/accountant employer/employee стол/столица", '!');
}

#[test]
fn similar_words_are_not_forms() {
    check(
        "car ! care | plan ! plane | quote ! quota | policies ! police | new ! news | corn ! corner | organ ! organization
        | university ! universe | import ! important | vat ! der Vater | invo ! invoice | ann ! anna | its ! it",
    );
}

#[test]
fn quotation_marks_ask_for_exact_words() {
    check(
        "\"vat\" = VAT. | \"vat\" ! vats | \"invoice\" ! invoices | \"garcia\" = García | \"rechnung\" ! Stromrechnung
        | “annual report” = annual\n> report | „annual report“ ! report annual | « annual report » ! annual reports
        | 'don't go' = Don’t go | \"a a b\" = a a a b | \"a \\\"b\\\" c\" ! c a b | \"open end = end open",
    );
}

#[test]
fn only_long_compounds_match_by_their_parts() {
    check(
        "rechnung = Stromrechnung | rechnungen = Gasrechnung | rechnung = Rechnungsnummer | haus = Krankenhaus
        | versicherung = Krankenversicherungsbeitrag | schiff = Donaudampfschifffahrt | verzekering = zorgverzekering
        | portal = im Kundenportal | reise = das Reisedokument | vertrag = Mietverträge | steuer = Steuererklärung
        | ending ! recommends | operation ! developers | stand ! understand
        | vat ! private reservation | table ! printable comfortable | format ! information | part ! department
        | port ! opportunities transportation | sign ! assignment | rate ! concentrating | ship ! membership",
    );
}

#[test]
fn scripts_without_spaces_match_anywhere() {
    check(
        "会议 = 明天的会议在三点 | 点 = 在三点 | 請求書 = ご請求\n書を | 東京都 ! 東京と京都 | 会议 ! 开会。议程 | 회의 = 회의를
        | ประชุม = การประชุมพรุ่งนี้ | zoom = 用Zoom开会 | 2025年 = 在2025年初 | 「北京大学」 ! 北京大雨，南京大学",
    );
}

#[test]
fn numbers_match_whole() {
    check(
        "4711 = INV-4711 | 4711 = INV4711 | 471 ! 4711 | 1234 = 1,234 | 15 ! 1.5 | 12.50 = €12,50 | 12.50 ! 12:50
        | 0123456789abcdef0123456789 = 0123456789ABCDEF0123456789 | 0123456789abcdef0123456789 ! 0123456789abcdef0123456780",
    );
}

#[test]
fn numbers_are_found_without_their_spaces() {
    check(
        "88321 = Nr. 88 321 | 1234567 = 1\u{202f}234\u{a0}567 € | 1500 = 1 500,00
        | 88321 ! 88:321 | 88321 ! 188 321 | 88321 ! 88 3210 | 88321 ! 321 or 88",
    );
}

#[test]
fn numbers_are_found_without_padding_prefix_or_cents() {
    check(
        "789 = INV-000789 | 789 = INV000789 | 789 ! 100789 | 1.2.3 = v1.2.3 | 1.2.3 ! v11.2.3
        | 1234 = $1,234.50 | 1234 = 1.234,50 | 1234 ! 1,234,567.50 | 1.100 = v1.100",
    );
}

#[test]
fn a_hyphenated_name_may_be_incomplete() {
    let text = message("From: anne-marie@example.com\r\n\r\nhello\r\n");
    assert!(finds("anne-mar", Field::From.into(), &text));
    assert!(!finds("\"anne-mar\"", Field::From.into(), &text));
    assert!(!finds("example.co", Field::From.into(), &text));
}

#[test]
fn control_characters_do_not_hide_the_words_of_a_file() {
    for line in ["fig\0,walnut", "\x1b[1;32mwalnut\x1b[0m"] {
        let text = message(&format!(
            "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nhello\r\n\
            --b\r\nContent-Type: application/octet-stream; name=a.csv\r\n\r\n\
            first ingredient,second ingredient\r\n{line}\r\n--b--\r\n"
        ));
        assert!(finds("walnut", Field::Attachment.into(), &text), "{line:?}");
    }
}

#[test]
fn a_complete_address_matches_only_itself() {
    check(
        "ann@client.example = <Ann@Client.example>. | ann@client.example = 请联系ann@client.example谢谢
        | ann@client.example ! joann@client.example jo.ann@client.example ann@client.example.org ann+x@client.example
        | @client.example = ann@client.example | client.example = ann@mx.client.example | ann@ = ann@client.example
        | ann@bücher.example = ann@xn--bcher-kva.example",
    );
}

#[test]
fn a_word_needs_only_the_dictionary() {
    for word in ["invoices", "\"vat\"", "O'Brien", "INV-2025-17", "ann@client.example", "北京大学"]
    {
        let matcher = KeywordMatcher::new(&Keyword::parse_all(word, Fields::ALL)[0]);
        assert_eq!(look_up(&matcher, &body(word)), Some(true), "{word}");
    }
}

#[test]
fn hidden_fields_and_markup_are_not_searched() {
    let text = message(
        "DKIM-Signature: d=google.com\r\nFrom: =?utf-8?q?Garc=C3=ADa?= <g@x.test>\r\nTo: root\r\nSubject: Lunch\r\n\
         Content-Type: text/html\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n\
         <title>heading</title><style>p { font: Calibri }</style><div style=3D'DISPLAY: none'><div>a</div>teaser</div>\
         <blockquote class=3D'a hidden b'>s<b>ou</b>p</blockquote><i hidden>secret</i><table><td>caf&eacute;<p hidden><p>tea",
    );
    for word in "quote signature google calibri table heading teaser secret missing".split(' ') {
        assert!(!finds(word, Fields::ALL, &text), "{word}");
    }
    assert!(finds("garcia g@x.test root lunch soup cafe tea", Fields::ALL, &text));
    assert!(finds("garc", Field::From.into(), &text));
    assert!(!finds("lunch", Fields::BODY, &text));
}

#[test]
fn attached_texts_and_messages_are_searched() {
    let raw = "Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nhello\r\n\
        --b\r\nContent-Type: application/vnd.ms-excel; name*=utf-8''Pl%C3%A4ne_pdf.csv\r\n\r\n17,walnut\r\n\
        --b\r\nContent-Type: application/vnd.ms-excel\r\n\r\n\0\0binary\r\n\
        --b\r\nContent-Type: application/octet-stream; name=a.txt\r\nContent-Transfer-Encoding: base64\r\n\r\n//5mAGkAZwA=\r\n\
        --b\r\nContent-Type: message/rfc822\r\n\r\nSubject: inner\r\nX-Mailer: mutt\r\nContent-Type: image/png\r\n\r\nx\r\n\
        --b\r\nContent-Type: application/octet-stream; name=a.eml\r\n\r\nX-Mailer: mutt\r\n\r\nforwarded\r\n\
        --b\r\nContent-Type: text/calendar\r\n\r\nBEGIN:VEVENT\r\nSUMMARY:pic\r\n nic\r\n--b--\r\n";
    let text = message(raw);
    assert!(finds("walnut fig inner forwarded picnic", Field::Attachment.into(), &text));
    for word in ["hello", "binary", "mutt", "begin"] {
        assert!(!finds(word, Field::Attachment.into(), &text), "{word}");
    }
    assert!(finds("plane .csv", Field::FileName.into(), &text));
    assert!(!finds(".pdf", Field::FileName.into(), &text));
    let (_, structure) = parse_structure(raw.as_bytes());
    let parts = binary_parts(&structure);
    assert_eq!(parts[3].0, [5, 1]);
    for (section, part) in parts {
        assert_eq!(find_part(&structure, &section).unwrap().part, part);
    }
}

proptest! {
    #[test]
    fn the_dictionary_agrees_with_the_scan(
        text in "(invoice|s|ing|strom|rechnung|en|der |ال|كتاب|[a1é東京かก่\u{3099}ий½㈱ .,'@*\"-]|\\PC){1,16}",
        start in 0..30_usize,
        len in 1..30_usize,
    ) {
        let search: String = text.chars().skip(start).take(len).collect();
        let searched = body(&text);
        finds(&search, Fields::ALL, &searched);
        finds(&format!("\"{search}\""), Fields::ALL, &searched);
        for keyword in Keyword::parse_all(&search, Fields::ALL) {
            for range in KeywordMatcher::new(&keyword).find(&searched.passages[0], 9) {
                prop_assert!(text.get(range).is_some());
            }
        }
    }
}

#[test]
fn phrase_may_end_in_a_long_prefix_of_a_hashed_word() {
    check(
        "id-a1b2c3d4e5f6* = id a1b2c3d4e5f6a7b8c9d0e1f2a3b4
        | id-a1b2c3d4e5f7* ! id a1b2c3d4e5f6a7b8c9d0e1f2a3b4",
    );
}
