//! Aliases and send-as rights.

use mailrook_types::Address;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

const VIRTUAL: &str = "myhostname = mail.a.test\nmyorigin = a.test\n\
    virtual_mailbox_domains = a.test\nvirtual_alias_maps = hash:/etc/postfix/virtual\n";

fn names(notes: &[Note]) -> Vec<&str> {
    notes.iter().map(|note| &*note.name).collect()
}

#[test]
fn local_targets_follow_the_default_aliases_file_and_get_myorigin() {
    let translation = translate_files(&[
        ("main.cf", VIRTUAL),
        (
            "virtual",
            "abuse@a.test root@localhost\ntax@a.test Anna <cole@p.test>\nmoved@a.test @p.test\n\
             all@a.test staff@localhost\nann.berg anna@a.test\n\"a b\"@a.test anna\n",
        ),
        ("../aliases", "root: anna\nstaff: :include:/etc/postfix/staff\n"),
        ("staff", "# members\nben\nv@p.test\n"),
    ]);
    let expected = [
        "\"a b\"@a.test anna@a.test",
        "abuse@a.test anna@a.test",
        "all@a.test ben@a.test v@p.test",
        "ann.berg@a.test anna@a.test",
        "ann.berg@mail.a.test anna@a.test",
        "moved@a.test moved@p.test",
        "root@mail.a.test anna@a.test",
        "staff@mail.a.test ben@a.test v@p.test",
        "tax@a.test cole@p.test",
    ];
    assert_eq!(aliases(&translation), expected);
    assert_eq!(commands(&translation), ["domain add mail.a.test", "domain add a.test"]);
    assert!(translation.site.left_out.is_empty(), "{translation:#?}");
}

#[test]
#[ignore = "needs --system"]
fn defaults_are_those_of_postconf() {
    let mut postconf = Command::new("/usr/sbin/postconf");
    postconf.args(["-d", "alias_maps", "mydestination", "myorigin"]);
    postconf.args(["virtual_alias_maps", "virtual_alias_domains"]);
    let defaults = String::from_utf8(postconf.output().unwrap().stdout).unwrap();
    assert_eq!(defaults.lines().count(), 5);
    let [implicit, explicit] = ["", defaults.as_str()].map(|defaults| {
        let own = "myhostname = mail.a.test\nvirtual_maps = hash:/etc/postfix/virtual\n";
        aliases(&translate_files(&[
            ("main.cf", &format!("{own}{defaults}")),
            ("virtual", "a.test x\nabuse@a.test noc@localhost.a.test\n"),
            ("../aliases", "noc: anna\n"),
        ]))
    });
    assert_eq!((implicit.len(), implicit), (2, explicit));
}

#[test]
fn unix_users_get_the_main_domain_and_forward_once() {
    let translation = postfix(
        "mydestination = $myhostname, example.org\nvirtual_alias_maps = hash:/etc/postfix/virtual\n",
        &[
            ("virtual", "noc@example.org noc@example.org, log@p.test\n"),
            ("../aliases", "noc: ann\nann: \\ann, ann@p.test\n"),
        ],
    );
    let expected = [
        "ann@example.org ann@example.org ann@p.test",
        "ann@mail.example.org ann@example.org",
        "noc@example.org ann@example.org log@p.test",
        "noc@mail.example.org ann@example.org",
    ];
    assert_eq!(aliases(&translation), expected);
    let address = |text: &str| Address::parse(text).unwrap();
    let recipients = ["ann@example.org", "ann@p.test", "log@p.test"].map(address);
    let resolved = translation.site.resolve(&address("NOC+x@example.org"));
    assert_eq!(Vec::from_iter(resolved), recipients);
}

#[test]
fn untranslatable_targets_are_reported_and_the_others_kept() {
    let main_cf = format!("{VIRTUAL}virtual_mailbox_maps = mysql:/etc/postfix/sql.cf\n");
    let translation = translate_files(&[
        ("main.cf", &main_cf),
        ("virtual", "abuse@a.test root@localhost\n"),
        (
            "../aliases",
            "postmaster: root\nhelp: anna, \"|/bin/ticket hunter2\"\nloop: :include:/etc/postfix/loop\n",
        ),
        ("loop", ":include:/etc/postfix/loop\n"),
    ]);
    assert_eq!(aliases(&translation), ["help@mail.a.test anna@a.test"]);
    let expected = ["abuse@a.test", "help", "loop", "virtual_mailbox_maps"];
    assert_eq!(names(&translation.site.left_out), expected);
    assert_eq!(names(&translation.site.skipped), ["postmaster"]);
    assert!(!translation.to_script().contains("hunter2"));
}

#[test]
fn sender_login_maps_count_only_where_postfix_enforces_them() {
    let maps = "smtpd_sender_login_maps=$virtual_alias_maps";
    let check = "smtpd_sender_restrictions=reject_sender_login_mismatch";
    let too_late = check.replace('=', "=permit_sasl_authenticated,");
    for (parameters, options, is_enforced) in [
        (format!("{maps}\n{check}"), String::new(), true),
        (String::new(), format!("-o {maps}\n -o {{ {check} }}"), true),
        (maps.to_owned(), String::new(), false),
        (format!("{maps}\n{too_late}"), String::new(), false),
    ] {
        let table = "a.test x\ninfo@a.test ann@a.test, x@p.test\nann@a.test ann@a.test\n\
                     @a.test ann@a.test\n";
        let Translation { site, .. } = translate_files(&[
            ("main.cf", &format!("{VIRTUAL}{parameters}")),
            ("master.cf", &format!("587 inet n - y - - smtpd {options}")),
            ("virtual", table),
        ]);
        let grant = is_enforced.then(|| SendAs {
            address: Address::parse("info@a.test").unwrap(),
            grantee: Address::parse("ann@a.test").unwrap(),
        });
        assert_eq!(site.restricts_senders, is_enforced);
        assert_eq!(Vec::from_iter(site.send_as), grant.as_slice());
        assert_eq!(names(&site.left_out), is_enforced.then_some("@a.test").as_slice());
    }
}

#[test]
fn relayed_subdomains_get_a_note() {
    let relay = "relay_domains = branch.test\n";
    assert_eq!(noted(&postfix(relay, &[])), ["relay_domains"]);
    let exact = format!("{relay}parent_domain_matches_subdomains =\n");
    assert!(noted(&postfix(&exact, &[])).is_empty());
}

#[test]
fn table_is_suspect_if_it_is_empty_or_newer_than_its_database() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::write(path("main.cf"), format!("{VIRTUAL}alias_maps =\n")).unwrap();
    for (text, is_stale, count) in [
        ("a@a.test b\n", false, 0),
        ("a@a.test b\n", true, 1),
        ("", false, 1),
        ("# comment\ra@a.test b\r", false, 1),
    ] {
        fs::write(path("virtual"), text).unwrap();
        let built = match is_stale {
            true => std::time::UNIX_EPOCH,
            false => path("virtual").metadata().unwrap().modified().unwrap(),
        };
        let database = fs::File::create(path("virtual.db")).unwrap();
        database.set_modified(built).unwrap();
        let site = translate(Some(dir.path()), None).unwrap().site;
        let mut suspects = names(&site.suspect_tables);
        suspects.dedup();
        assert_eq!(suspects.len(), count, "{text:?}");
    }
}

#[test]
fn generated_maps_are_translated_exactly_or_name_the_line() {
    for seed in 0..100 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut pick = |items: &[&'static str]| items[random.random_range(0..items.len())];
        let (file, suffix, domain) = match seed < 50 {
            true => ("virtual", "@a.test", "a.test"),
            false => ("../aliases", ":", "mail.a.test"),
        };
        let mut text = pick(&["", "\u{feff}"]).to_owned();
        let (mut expected, mut reported) = (Vec::<String>::new(), Vec::new());
        for number in 0..6 {
            text += pick(&["", "\n", "# Büro, \"old\n", "  # later\n"]);
            let line = text.matches('\n').count() + 1;
            let user = pick(&["info", "Info", "a.b", "o'neil", "jörg", "x#1"]);
            let form = pick(&["%", "<%>", "\"Berg, A\" <%>", "% (Zoë, #2)"]);
            let first = form.replace('%', &format!("t{number}@p.test"));
            let (gap, comma) = (pick(&[" ", "\t", "\n  "]), pick(&[",", ", ", ",\n\t"]));
            text += &format!("{user}{suffix}{gap}{first}{comma}u@p.test\n");
            let key = format!("{}@{domain} ", user.to_lowercase());
            match expected.iter().any(|one| one.starts_with(&key)) {
                true => reported.push(line),
                false => expected.push(format!("{key}t{number}@p.test u@p.test")),
            }
        }
        let text = text.replace('\n', pick(&["\n", "\r\n"]));
        let translation = translate_files(&[("main.cf", VIRTUAL), ("virtual", ""), (file, &text)]);
        expected.sort();
        assert_eq!(aliases(&translation), expected, "seed {seed}:\n{text}");
        let line =
            |note: &Note| note.location.rsplit(':').next().unwrap().parse::<usize>().unwrap();
        let site = &translation.site;
        let mut lines = Vec::from_iter(site.skipped.iter().chain(&site.left_out).map(line));
        lines.sort_unstable();
        assert_eq!(lines, reported, "seed {seed}:\n{text}");
    }
}

#[test]
fn ambiguous_and_overridden_entries_are_reported() {
    let site = |setting: &str| {
        let translation = translate_files(&[
            ("main.cf", &format!("{VIRTUAL}{setting}")),
            ("virtual", "ann.berg anna\nb.test anything\nnoc@mail.a.test x@p.test\n"),
            ("../aliases", "noc: y@p.test\n"),
        ]);
        translation.site
    };
    assert_eq!(names(&site("").left_out), ["ann.berg"]);
    let settled = site("virtual_alias_domains = b.test\n");
    assert!(settled.left_out.is_empty(), "{settled:?}");
    assert_eq!(names(&settled.skipped), ["noc"]);
}
