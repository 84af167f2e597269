//! SEARCH and the limits on its keys.

use mailrook_types::{Keyword, ModSeq, SystemFlags};

use super::{c, refused, search, set, text};
use crate::{
    command::{
        Date, ImapCommand, SearchCommand, SearchKey, SearchReturnOptions, SequenceSet, SortCommand,
        SortCriterion, SortField, ThreadAlgorithm,
    },
    error::ParseError,
    parse::command,
};

#[test]
fn search_keys_are_read() {
    assert_eq!(search("a1 SEARCH ALL"), SearchKey::All);
    let and = SearchKey::And(vec![
        SearchKey::Flag(SystemFlags::FLAGGED),
        SearchKey::Since(Date::new(1994, 2, 1).unwrap()),
        SearchKey::Not(Box::new(SearchKey::From(text("Smith")))),
    ]);
    assert_eq!(search("a1 SEARCH FLAGGED SINCE 1-Feb-1994 NOT FROM \"Smith\""), and);
    assert_eq!(
        search("a1 SEARCH CHARSET utf-8 (FLAGGED SINCE \"1-Feb-1994\" NOT FROM Smith)"),
        and
    );
    let or = SearchKey::Or(vec![
        SearchKey::Sequence(set(&[(1, 3), (0, 0)])),
        SearchKey::And(vec![SearchKey::Uid(set(&[(5, 0)])), SearchKey::New]),
    ]);
    assert_eq!(search("a1 UID SEARCH OR 1:3,* (UID 5:* NEW)"), or);
    assert_eq!(search("a1 SEARCH $"), SearchKey::Sequence(SequenceSet::Saved));
    assert_eq!(search("a1 SEARCH TEXT {7}\r\nGrüße"), SearchKey::Text(text("Grüße")));
    assert_eq!(search("a1 SEARCH HEADER X-A \"\""), SearchKey::Header(text("X-A"), text("")));
    assert_eq!(
        search("a1 SEARCH KEYWORD $Junk"),
        SearchKey::Keyword(Keyword::parse("$Junk").unwrap())
    );
    assert_eq!(search("a1 SEARCH UNSEEN"), SearchKey::NotFlag(SystemFlags::SEEN));
    assert_eq!(search("a1 SEARCH LARGER 9999999999"), SearchKey::Larger(9_999_999_999));
    assert_eq!(search("a1 SEARCH OLDER 60"), SearchKey::Older(60));
    assert_eq!(
        search("a1 SEARCH SAVEDON 28-Dec-2014"),
        SearchKey::SavedOn(Date::new(2014, 12, 28).unwrap())
    );
    assert_eq!(search("a1 SEARCH SAVEDATESUPPORTED"), SearchKey::All);
    assert_eq!(search("a1 SEARCH MODSEQ 620"), SearchKey::ModSeq(ModSeq(620)));
    let entry = search("a1 SEARCH MODSEQ \"/flags/\\\\draft\" all 620");
    assert!(entry.uses_mod_seq() && !SearchKey::All.uses_mod_seq());
    assert_eq!(search("a1 SEARCH EMAILID e12"), SearchKey::EmailId(text("e12")));
}

#[test]
fn charsets_are_decoded() {
    assert_eq!(refused("a1 SEARCH CHARSET KLINGON ALL"), ParseError::BadCharset);
    let latin = command(b"a1 SEARCH CHARSET ISO-8859-1 OR SUBJECT {2}\r\n\xe4\xf6 TO x\r\n", false);
    let ImapCommand::Search(latin) = latin.unwrap().command else {
        panic!("no search");
    };
    assert_eq!(
        latin.key,
        SearchKey::Or(vec![SearchKey::Subject(text("äö")), SearchKey::To(text("x"))])
    );
    assert_eq!(
        command(b"a1 SEARCH TEXT {1}\r\n\xe4\r\n", false).unwrap_err().1,
        ParseError::BadCharset
    );
}

#[test]
fn invalid_search_keys_are_refused() {
    for bad in [
        "a1 SEARCH",
        "a1 SEARCH ",
        "a1 SEARCH FOO",
        "a1 SEARCH ()",
        "a1 SEARCH (ALL",
        "a1 SEARCH ALL ALL)",
        "a1 SEARCH NOT",
        "a1 SEARCH OR ALL",
        "a1 SEARCH 0",
        "a1 SEARCH 1:",
        "a1 SEARCH 1,,2",
        "a1 SEARCH SINCE 30-Feb-1994",
        "a1 SEARCH SINCE 1-Foo-1994",
        "a1 SEARCH OLDER 0",
        "a1 SEARCH 4294967296",
        "a1 SEARCH MODSEQ \"/x\" all 1",
        "a1 SEARCH LARGER -1",
        "a1 SEARCH ALLx",
    ] {
        refused(bad);
    }
}

#[test]
fn searching_with_results_of_choice() {
    let returns = |line: &str| match c(line) {
        ImapCommand::Search(SearchCommand { returns, .. }) => returns,
        other => panic!("{other:?}"),
    };
    let none = SearchReturnOptions::default();
    assert_eq!(returns("a1 SEARCH ALL"), None);
    assert_eq!(returns("a1 SEARCH RETURN () ALL"), Some(SearchReturnOptions { all: true, ..none }));
    assert_eq!(
        returns("a1 UID SEARCH RETURN (SAVE) ALL"),
        Some(SearchReturnOptions { save: true, ..none })
    );
    let all = SearchReturnOptions {
        min: true,
        max: true,
        all: true,
        count: true,
        partial: None,
        save: true,
    };
    assert_eq!(returns("a1 SEARCH RETURN (min MAX ALL COUNT SAVE) CHARSET UTF-8 ALL"), Some(all));
    assert_eq!(refused("a1 SEARCH RETURN (FOO) ALL"), ParseError::Unknown("result option"));
    refused("a1 SEARCH RETURN (ALL)");
}

/// RFC 9394 §3.1
#[test]
fn some_of_a_result() {
    let partial = |line: &str| match c(line) {
        ImapCommand::Search(SearchCommand { returns, .. }) => {
            returns.and_then(|returns| returns.partial)
        }
        other => panic!("{other:?}"),
    };
    for (range, of_ten, of_two) in [
        ("1:3", 0..3, 0..2),
        ("3:1", 0..3, 0..2),
        ("9:20", 8..10, 2..2),
        ("-1:-3", 7..10, 0..2),
        ("-9:-20", 0..2, 0..0),
        ("-4294967295:-1", 0..10, 0..2),
    ] {
        let read = partial(&format!("a1 SEARCH RETURN (PARTIAL {range} COUNT) ALL")).unwrap();
        assert_eq!(read.to_string(), range);
        assert_eq!((read.indices(10), read.indices(2)), (of_ten, of_two), "{range}");
        assert!(read.indices(0).is_empty());
    }
    for bad in [
        "PARTIAL",
        "PARTIAL 1",
        "PARTIAL 0:1",
        "PARTIAL 1:-1",
        "PARTIAL -1:1",
        "PARTIAL 1:*",
        "PARTIAL 1:2 ALL",
        "PARTIAL 1:2 PARTIAL 3:4",
    ] {
        refused(&format!("a1 SEARCH RETURN ({bad}) ALL"));
    }
}

#[test]
fn sorting() {
    let by = |field, reverse| SortCriterion { field, reverse };
    let sort = |by_uid, returns, criteria, key| {
        let search = SearchCommand { by_uid, returns, key };
        ImapCommand::Sort(SortCommand { search, criteria })
    };
    // Examples of RFC 5256 §3 and RFC 5267 §3.3.
    assert_eq!(
        c("a1 SORT (REVERSE DATE) UTF-8 ALL"),
        sort(false, None, vec![by(SortField::Date, true)], SearchKey::All)
    );
    let all = SearchReturnOptions { all: true, ..SearchReturnOptions::default() };
    assert_eq!(
        c("a1 UID SORT RETURN () (subject reverse displayfrom REVERSE SUBJECT) US-ASCII UNDELETED"),
        sort(
            true,
            Some(all),
            vec![by(SortField::Subject, false), by(SortField::DisplayFrom, true)],
            SearchKey::NotFlag(SystemFlags::DELETED)
        )
    );
    assert_eq!(
        c("a1 SORT  ( SUBJECT )  \"UTF-8\"  TEXT  {2}\r\nä "),
        c("a1 SORT (SUBJECT) UTF-8 TEXT ä")
    );
    for bad in [
        "a1 SORT",
        "a1 SORT ALL",
        "a1 SORT () UTF-8 ALL",
        "a1 SORT (SUBJECT)",
        "a1 SORT (SUBJECT) UTF-8",
        "a1 SORT (REVERSE) UTF-8 ALL",
        "a1 SORT (REVERSE REVERSE DATE) UTF-8 ALL",
        "a1 SORT (COLOR) UTF-8 ALL",
        "a1 SORT SUBJECT UTF-8 ALL",
        "a1 SORT (SUBJECT) UTF-8 FOO",
    ] {
        refused(bad);
    }
    assert_eq!(refused("a1 SORT (SUBJECT) KLINGON ALL"), ParseError::BadCharset);
    assert_eq!(
        refused("a1 SORT RETURN (SAVE) (SUBJECT) KLINGON ALL"),
        ParseError::SearchNotSaved(Box::new(ParseError::BadCharset))
    );
}

#[test]
fn threading() {
    // RFC 5256 §3
    let ImapCommand::Thread(thread) = c("a1 THREAD ORDEREDSUBJECT UTF-8 SINCE 5-MAR-2000") else {
        panic!("no thread");
    };
    assert_eq!(thread.algorithm, ThreadAlgorithm::OrderedSubject);
    assert!(thread.search.uses_sequence_numbers());
    assert_eq!(thread.search.key, SearchKey::Since(Date::new(2000, 3, 5).unwrap()));
    let ImapCommand::Thread(thread) = c("a1 uid thread references us-ascii text gewp") else {
        panic!("no thread");
    };
    assert_eq!(thread.algorithm, ThreadAlgorithm::References);
    assert!(!thread.search.uses_sequence_numbers());
    for bad in [
        "a1 THREAD",
        "a1 THREAD REFS UTF-8 ALL",
        "a1 THREAD REFERENCES",
        "a1 THREAD REFERENCES UTF-8",
        "a1 THREAD RETURN () REFERENCES UTF-8 ALL",
    ] {
        refused(bad);
    }
}

/// Errors of searches that were to save their result (RFC 5182 §2.1).
#[test]
fn a_refused_search_says_that_it_was_to_be_saved() {
    let error = refused("a1 SEARCH RETURN (SAVE) CHARSET KLINGON ALL");
    assert_eq!(error, ParseError::SearchNotSaved(Box::new(ParseError::BadCharset)));
    assert_eq!(error.response_code(), ParseError::BadCharset.response_code());
    assert_eq!(error.response_status(), ParseError::BadCharset.response_status());
}

/// Search for a thread as Gnus sends it: nested ORs with a key for each message.
#[test]
fn long_threads_can_be_asked_for() {
    let key = |n: usize| format!("HEADER Message-Id <{n}@a.test>");
    let grown = (1..1000)
        .fold(key(0), |thread, n| format!("(OR (OR {} HEADER References <{n}>) {thread})", key(n)));
    let SearchKey::Or(keys) = search(&format!("a1 UID SEARCH {grown}")) else {
        panic!("no alternatives");
    };
    assert_eq!(keys.len(), 1999);
    let chain = format!("a1 SEARCH {}SEEN", "OR ALL ".repeat(2000));
    assert!(matches!(search(&chain), SearchKey::Or(keys) if keys.len() == 2001));
}

#[test]
fn nesting_is_bounded() {
    let nested = |depth: usize| {
        let (begin, end) = ("(SEEN ".repeat(depth), ")".repeat(depth));
        format!("a1 SEARCH {begin}ALL{end}")
    };
    assert!(matches!(search(&nested(50)), SearchKey::And(_)));
    assert_eq!(refused(&nested(51)), ParseError::TooDeep(50));
    assert_eq!(refused(&format!("a1 SEARCH {}ALL", "(".repeat(30_000))), ParseError::TooDeep(50));
    assert_eq!(
        refused(&format!("a1 SEARCH {}ALL", "NOT ".repeat(10_000))),
        ParseError::TooDeep(50)
    );
    assert!(matches!(
        refused(&format!("a1 SEARCH {}", "OR ".repeat(10_000))),
        ParseError::Expected(_)
    ));
    let wide = refused(&format!("a1 SEARCH ALL{}", " ALL".repeat(10_000)));
    assert_eq!(wide, ParseError::TooMany { what: "search keys", max: 2048 });
}

#[test]
fn spaces_too_many_do_no_harm() {
    for (line, same) in [
        ("a1 SEARCH  ALL ", "a1 SEARCH ALL"),
        ("a1 SEARCH ( FROM o )", "a1 SEARCH FROM o"),
        ("a1 SEARCH RETURN  ( MIN )  OR  SEEN  ALL", "a1 SEARCH RETURN (MIN) OR SEEN ALL"),
        ("a1 SELECT INBOX ", "a1 SELECT INBOX"),
        ("a1 SELECT  INBOX  ( QRESYNC  (1  2  3:4 ) )", "a1 SELECT INBOX (QRESYNC (1 2 3:4))"),
        ("a1 CREATE x ", "a1 CREATE x"),
        ("a1 LIST  \"\"  * ", "a1 LIST \"\" *"),
        ("a1 FETCH 1 (FLAGS UID )", "a1 FETCH 1 (FLAGS UID)"),
        ("a1 STORE 1  +FLAGS  ( \\Seen )", "a1 STORE 1 +FLAGS (\\Seen)"),
        ("a1 ENABLE QRESYNC ", "a1 ENABLE QRESYNC"),
        ("a1 AUTHENTICATE PLAIN ", "a1 AUTHENTICATE PLAIN"),
    ] {
        assert_eq!(c(line), c(same), "{line}");
    }
}
