//! SORT and UID SORT.

use super::rig::{Rig, play};

/// Five messages that are ordered differently by each criterion.
async fn rig() -> Rig {
    let rig = Rig::new().await;
    let message = |subject: &str, from: &str, to: &str, date: &str, body: usize| {
        let date = match date {
            "" => String::new(),
            date => format!("Date: {date} 12:00:00 +0000\n"),
        };
        let body = "x".repeat(body);
        format!("Subject: {subject}\nFrom: {from}\nTo: {to}\n{date}\n{body}\n")
    };
    let messages = [
        message("Re: Zoe", "Zoe <a@x.test>", "z@x.test", "3 Jan 2024", 5),
        message("anna", "b@x.test", "y@x.test", "1 Jan 2024", 3000),
        message("[list] Re: Bert", "Adam <c@x.test>", "x@x.test", "", 200),
        message(
            "=?utf-8?q?=C3=84rger?=",
            "=?utf-8?q?=C3=96zil?= <d@x.test>",
            "\"Y. Z.\" <q@x.test>",
            "4 Jan 2024",
            100,
        ),
        message("Fwd: ANNA (fwd)", "B@y.test", "w@x.test", "2 Jan 2024", 10),
    ];
    let messages: Vec<&str> = messages.iter().map(String::as_str).collect();
    rig.add_mail(&messages).await;
    rig
}

#[tokio::test]
async fn by_each_criterion() {
    let rig = rig().await;
    let mut client = rig.selected().await;
    for (sort, order) in [
        ("SORT (SUBJECT) UTF-8 ALL", " 2 5 4 3 1"),
        ("SORT (REVERSE SUBJECT) UTF-8 ALL", " 1 3 4 2 5"),
        ("SORT (SUBJECT REVERSE DATE) US-ASCII ALL", " 5 2 4 3 1"),
        // A message without a date is sorted by its arrival, which was in 2001.
        ("SORT (DATE) UTF-8 ALL", " 3 2 5 1 4"),
        ("SORT (REVERSE DATE) UTF-8 ALL", " 4 1 5 2 3"),
        ("SORT (ARRIVAL) UTF-8 ALL", " 1 2 3 4 5"),
        ("SORT (REVERSE ARRIVAL) UTF-8 ALL", " 1 2 3 4 5"),
        ("SORT (SIZE) UTF-8 ALL", " 1 5 4 3 2"),
        ("SORT (FROM) UTF-8 ALL", " 1 2 5 3 4"),
        ("SORT (FROM SIZE) UTF-8 ALL", " 1 5 2 3 4"),
        ("SORT (DISPLAYFROM) UTF-8 ALL", " 3 2 5 4 1"),
        ("SORT (TO) UTF-8 ALL", " 4 5 3 2 1"),
        ("SORT (DISPLAYTO) UTF-8 ALL", " 5 3 4 2 1"),
        ("SORT (CC) UTF-8 ALL", " 1 2 3 4 5"),
        ("UID SORT (SUBJECT) UTF-8 2:4 NOT SUBJECT bert", " 2 4"),
        ("SORT (SUBJECT) UTF-8 SUBJECT nobody", ""),
        ("SORT (SUBJECT) UTF-8 SUBJECT zoe", " 1"),
    ] {
        client.play(&format!("C: s {sort}\nS: * SORT{order}\nS: s OK ...")).await;
    }
}

#[tokio::test]
async fn an_empty_mailbox_is_sorted() {
    let rig = Rig::new().await;
    let mut client = rig.selected().await;
    client
        .play(
            "C: a1 UID SORT (REVERSE DATE) UTF-8 ALL
             S: * SORT
             S: a1 OK ...
             C: a2 SORT RETURN () (SUBJECT) UTF-8 1:*
             S: * ESEARCH (TAG \"a2\")
             S: a2 OK ...
             C: a3 SORT RETURN (COUNT MIN) (SUBJECT) UTF-8 ALL
             S: * ESEARCH (TAG \"a3\") COUNT 0
             S: a3 OK ...
             C: a4 UNSELECT
             S: a4 OK ...
             C: a5 SORT (SUBJECT) UTF-8 ALL
             S: a5 BAD ...",
        )
        .await;
}

#[tokio::test]
async fn results_of_choice() {
    let rig = rig().await;
    let mut client = rig.selected().await;
    client
        .play(
            "C: a1 UID SORT RETURN () (ARRIVAL) UTF-8 ALL
             S: * ESEARCH (TAG \"a1\") UID ALL 1:5
             S: a1 OK ...
             C: a2 SORT RETURN (MIN MAX COUNT ALL) (REVERSE SUBJECT) UTF-8 ALL
             S: * ESEARCH (TAG \"a2\") MIN 1 MAX 5 COUNT 5 ALL 1,3:4,2,5
             S: a2 OK ...
             C: a3 SORT RETURN (COUNT) (SUBJECT) UTF-8 NOT 1
             S: * ESEARCH (TAG \"a3\") COUNT 4
             S: a3 OK ...
             C: a4 SORT RETURN (SAVE MAX) (SUBJECT) UTF-8 NOT 1
             S: * ESEARCH (TAG \"a4\") MAX 3
             S: a4 OK ...
             C: a5 SEARCH $
             S: * SEARCH 3
             S: a5 OK ...
             C: a6 SORT RETURN (SAVE) (SUBJECT) UTF-8 1:3
             S: a6 OK ...
             C: a7 SORT (SUBJECT) UTF-8 $
             S: * SORT 2 3 1
             S: a7 OK ...
             C: b0 SORT RETURN (PARTIAL 2:3 SAVE) (SUBJECT) UTF-8 ALL
             S: * ESEARCH (TAG \"b0\") PARTIAL (2:3 5,4)
             S: b0 OK ...
             C: b1 SORT RETURN (PARTIAL -1:-2 COUNT) (SUBJECT) UTF-8 $
             S: * ESEARCH (TAG \"b1\") COUNT 2 PARTIAL (-1:-2 5,4)
             S: b1 OK ...
             C: a8 STORE 2 +FLAGS.SILENT (\\Seen)
             S~ a8 OK ...
             C: a9 SORT (SUBJECT) UTF-8 MODSEQ 1
             S* * SORT 2 5 4 3 1 (MODSEQ ...)
             S: a9 OK ...",
        )
        .await;
    let mut mod_seq = async |tag: &str, returns: &str| -> u64 {
        let sort = format!("{tag} SORT RETURN ({returns}) (SUBJECT) UTF-8 MODSEQ 1\r\n");
        client.send(sort.as_bytes()).await;
        let lines = client.lines_until(tag).await;
        let (_, mod_seq) = lines[0].split_once("MODSEQ ").unwrap();
        mod_seq.split(' ').next().unwrap().parse().unwrap()
    };
    // The second message changed last, and is the first one by subject.
    let (min, max) = (mod_seq("b1", "MIN").await, mod_seq("b2", "MAX").await);
    assert!(max < min);
    assert_eq!(mod_seq("b3", "MAX ALL").await, min);
    rig.twin.set_reachable(false);
    client.play("C: c1 SORT RETURN (SAVE ALL) (CC) UTF-8 ALL\nS: c1 NO [UNAVAILABLE] ...").await;
    rig.twin.set_reachable(true);
    client.play("C: c2 SEARCH $\nS: * SEARCH\nS: c2 OK ...").await;
}

#[tokio::test]
async fn what_others_expunge_is_left_out() {
    let rig = rig().await;
    let (mut one, mut two) = (rig.selected().await, rig.selected().await);
    play(
        &mut [&mut one, &mut two],
        "C1: a1 STORE 2:3 +FLAGS.SILENT (\\Deleted)
         S1~ a1 OK ...
         C1: a2 EXPUNGE
         S1~ a2 OK ...
         C2: b1 SORT (SUBJECT) UTF-8 ALL
         S2: * SORT 5 4 1
         S2: b1 OK ...
         C2: b2 SORT (SUBJECT SIZE) UTF-8 ALL
         S2: * SORT 5 4 1
         S2: b2 OK ...
         C2: b3 UID SORT (REVERSE ARRIVAL) UTF-8 ALL
         S2~ b3 OK ...
         C2: b4 SORT (SUBJECT) UTF-8 ALL
         S2: * SORT 3 2 1
         S2: b4 OK ...",
    )
    .await;
}
