//! Visible text, terms and search strings: an index finds the same messages as a scan.

use std::collections::BTreeSet;

use mailrook_mime::parse_structure;
use mailrook_search_text::{Field, Fields, Keyword, KeywordMatcher, SearchedText, TermPattern};

use crate::{Target, choices::Choices};

/// Limit that [`SearchedText::for_each_term`] promises.
const TERM_BYTES_MAX: usize = 130;

/// Keywords that are tried per input. Each scans the whole text.
const KEYWORDS_MAX: usize = 5;

const SEEDS: [&str; 5] = [
    "\0invoices \"due today\" e-mail invo* c++\nContent-Type: text/html\r\n\r\n<style>p{}</style>\
     <p>In<b>voice</b> due&nbsp;today<div hidden><div>x</div></div> email C++ &euro;12.50",
    "\0Rechnung 東京都 €\nContent-Type: text/plain; charset=utf-8; format=flowed; delsp=yes\r\n\r\n\
     Die Strom \r\nrechnungen für das Büro 東京都庁 € الكتاب письма ภาษาไทย",
    "\0review\nContent-Type: text/calendar\r\n\r\nSUMMARY;LANGUAGE=en:Re\r\n view\\nroom\r\n",
    "\x01ann@exa @example.org ann-mar\nFrom: Ann-Marie <ann@example.org>\r\n\r\n",
    "\x02*.log 4711\nContent-Disposition: attachment; filename=INV4711.log\r\n\r\n\x1b[1mfailed",
];

pub(crate) const SEARCHED_TEXT: Target = Target {
    name: "searched_text",
    run: searched_text,
    seeds: || SEEDS.iter().map(|seed| seed.as_bytes().to_vec()).collect(),
    dictionary: &[
        b"<div style='display:none'>",
        b"</div>",
        b"<script/>",
        b"<!--",
        b"&#x200b;",
        b"mailto:",
        b"\xff\xfe",
        b"\xcc\x88",
        b"\xc4\xb0",
        b"\xef\xac\x81",
        b"\xe2\x80\x9e",
        b"\xe4\xba\xac",
    ],
    len_max: 2_000,
    rounds: 10_000,
};

/// The input is a byte that chooses the fields, a line with the search string, and a message.
fn searched_text(input: &[u8]) {
    let mut choices = Choices::new(input);
    let fields = choices.pick(&[Fields::ALL, Field::From.into(), Field::FileName.into()]);
    let mut pieces = choices.rest().splitn(2, |byte| *byte == b'\n');
    let search = String::from_utf8_lossy(pieces.next().unwrap_or_default());
    let raw = pieces.next().unwrap_or_default();
    let text = SearchedText::from_message(raw, &parse_structure(raw).1);
    let mut terms: BTreeSet<Vec<u8>> = BTreeSet::new();
    text.for_each_term(|term| {
        assert!(term.len() <= TERM_BYTES_MAX);
        terms.insert(term.to_vec());
    });
    let has_all = |patterns: &[TermPattern]| {
        !patterns.is_empty() && patterns.iter().all(|pattern| has_term(&terms, pattern))
    };
    for keyword in Keyword::parse_all(&search, fields).iter().take(KEYWORDS_MAX) {
        assert!(!keyword.text.is_empty() && search.contains(keyword.text.as_str()));
        let matcher = KeywordMatcher::new(keyword);
        let is_match = matcher.matches(&text);
        if has_all(matcher.sufficient()) {
            assert!(is_match, "only an index finds {keyword:?}");
        } else if is_match {
            assert!(has_all(matcher.necessary()), "only a scan finds {keyword:?}");
        }
        for passage in &text.passages {
            for range in matcher.find(passage, usize::MAX) {
                assert!(passage.text.get(range).is_some(), "invalid highlight");
            }
        }
    }
}

/// Looks a pattern up as an index does, only among the terms with its prefixes and infixes.
fn has_term(terms: &BTreeSet<Vec<u8>>, pattern: &TermPattern) -> bool {
    let (prefixes, infixes) = (pattern.prefixes(), pattern.infixes());
    terms.iter().any(|term| {
        prefixes.iter().any(|prefix| term.starts_with(prefix))
            && infixes.iter().any(|infix| (0..term.len()).any(|at| term[at..].starts_with(infix)))
            && pattern.matches(term)
    })
}
