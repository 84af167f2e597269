//! Files as Dovecot, PostfixAdmin and spreadsheets write them.

use clap::FromArgMatches;
use mailrook_admin_api::ImportedSecret;
use mailrook_types::Domain;

use super::*;

const HASH: &str = "$1$saltsalt$15VxDvBX85yzTFrHby9gS/";

fn plaintext() -> Defaults {
    Defaults { scheme: Some("PLAIN".to_owned()), ..Defaults::default() }
}

/// One line for each row: its number, its name, and what it says or why it is not imported.
fn lines(text: &str, defaults: &Defaults) -> Vec<String> {
    let line = |row: &Row| {
        let details = match &row.outcome {
            Some(outcome) => format!("{:?}: {}", outcome.result, outcome.notes.join("; ")),
            None => report::describe(&row.entry).join("; "),
        };
        let name = row.entry.name().unwrap_or_else(|| "-".to_owned());
        format!("{} {name} {details}", row.line)
    };
    let file = parse(text.as_bytes(), defaults).unwrap();
    file.rows.iter().map(line).collect()
}

#[test]
fn a_passwd_file_gives_hashes_quotas_and_states() {
    let text = format!(
        "# users\n\
         a@a.test:{HASH}:5000:5000::/srv/a::userdb_quota_rule=*:storage=2GB:messages=9 nologin allow_nets=::1\n\n\
         b@a.test:{{PLAIN}}secret::::::userdb_quota_rule=*:storage=1000 userdb_quota_rule2=Trash:storage=+1G\n\
         c@a.test:!{HASH}\n\
         d@a.test:hunter2\n\
         e@a.test\n\
         e@a.test\n\
         E@a.test:{HASH}\n\
         f@a.test,hunter2\n"
    );
    let expected = [
        "2 a@a.test password MD5-CRYPT; quota 2.1 GB; 9 messages; disabled",
        "4 b@a.test password PLAIN; quota 1.0 MB",
        "5 c@a.test password MD5-CRYPT; disabled",
        "6 d@a.test Failed: the password has no {SCHEME} prefix and is not a crypt(3) hash; specify \
         the password scheme, such as --scheme PLAIN for plaintext",
        "7 e@a.test no password",
        "8 e@a.test Skipped: repeats line 7",
        "9 E@a.test Failed: line 7 has the same address with different values",
        "10 - Failed: the address is not valid",
    ];
    assert_eq!(lines(&text, &Defaults::default()), expected);
    let ignored = parse(text.as_bytes(), &Defaults::default()).unwrap().ignored;
    assert_eq!(Vec::from_iter(ignored), ["userdb_quota_rule2"]);
}

#[test]
fn shadow_leaves_out_system_accounts_and_keeps_locks() {
    let text = format!(
        "root:{HASH}:19000:0:99999:7:::\nmail:*:19000:0:99999:7:::\nsshd:!:19000::::::\n\
         ann:X5Na1386BDVAo:19000:0:99999:7:::\nbob:!{HASH}:19000:0:99999:7:::\n\
         eve:{HASH}:19000:0:99999:7::19001:\n"
    );
    let defaults = Defaults {
        domain: Some(Domain::parse("a.test").unwrap()),
        backend: Some("old".to_owned()),
        ..Defaults::default()
    };
    let found = lines(&text, &defaults);
    assert!(found[..3].iter().all(|line| line.contains("Skipped: a system account")));
    let expected = [
        "4 ann@a.test password DES-CRYPT; back end old; login ann",
        "5 bob@a.test password MD5-CRYPT; disabled; back end old; login bob",
        "6 eve@a.test password MD5-CRYPT; disabled; back end old; login eve",
    ];
    assert_eq!(found[3..], expected);
    assert!(lines(&text, &Defaults::default())[3].ends_with("specify one with --domain"));
}

#[test]
fn postfixadmin_exports_give_accounts_and_aliases() {
    let mailbox = format!(
        "username\tpassword\tname\tmaildir\tquota\tlocal_part\tdomain\tactive\temail_other\n\
         a@a.test\t{HASH}\tAnn\ta.test/a/\t1024000000\ta\ta.test\t1\tann@b.test\n\
         b@a.test\t{{MD5-CRYPT}}{HASH}\tNULL\ta.test/b/\t0\tb\ta.test\t0\tNULL\n"
    );
    let expected = [
        "2 a@a.test name Ann; password MD5-CRYPT; quota 1.0 GB",
        "3 b@a.test password MD5-CRYPT; disabled",
    ];
    assert_eq!(lines(&mailbox, &Defaults::default()), expected);
    let alias = "address,goto,domain,active\n\
                 all@a.test,\"a@a.test,x@b.test\",a.test,t\n\
                 @a.test,a@a.test,a.test,t\n\
                 old@a.test,a@a.test,a.test,f\n\
                 a@a.test,\"a@a.test,a#a.test@autoreply.a.test\",a.test,t\n";
    let expected = [
        "2 all@a.test to a@a.test, x@b.test",
        "3 @a.test to a@a.test",
        "4 old@a.test Skipped: not active",
        "5 a@a.test Skipped: has a vacation reply; import the table vacation too",
        "5 a@a.test to a@a.test",
    ];
    assert_eq!(lines(alias, &Defaults::default()), expected);
}

#[test]
fn a_spreadsheet_reads_the_same_however_it_is_saved() {
    let sheet = "Mail;;;;\r\n;;;;\r\nE-Mail;Passwort;Quota (GB);Aktiv;Aliases\r\n\r\n\
                 a@a.test ;\"grün;1\";1,5;WAHR;\"info,\nsales@b.test\"\r\n;;;;\r\n";
    let utf16 = sheet.encode_utf16().flat_map(u16::to_le_bytes);
    for bytes in [
        sheet.as_bytes().to_vec(),
        format!("\u{feff}{sheet}").into_bytes(),
        sheet.replace("\r\n", "\r").into_bytes(),
        [0xff, 0xfe].into_iter().chain(utf16).collect(),
    ] {
        let rows = parse(&bytes, &plaintext()).unwrap().rows;
        let names: Vec<_> = rows.iter().filter_map(|row| row.entry.name()).collect();
        assert_eq!(names, ["a@a.test", "info@a.test", "sales@b.test"]);
        let Entry::Account(account) = &rows[0].entry else {
            panic!("{rows:?}");
        };
        assert_eq!((rows[0].line, account.quota_bytes), (5, Some(1_500_000_000)));
        let password = account.password.as_ref();
        assert!(
            matches!(password, Some(ImportedSecret::Plaintext(text)) if text.reveal() == "grün;1")
        );
    }
}

#[test]
fn separator_case_title_and_empty_rows_change_nothing() {
    for separator in [",", ";", "\t", "|"] {
        for head in ["", "sep=,\n", "Mail\n\n", "Staff,,\n,,\n"] {
            let text = format!("{head}EMAIL,name,Quota\n\na@a.test,\"Ann\",1GB\n,,\n");
            let found = lines(&text.replace(',', separator), &plaintext());
            let line = head.lines().count() + 3;
            assert_eq!(found, [format!("{line} a@a.test name Ann; no password; quota 1.0 GB")]);
        }
    }
}

#[test]
fn a_damaged_row_fails_alone_and_shows_no_password() {
    let text = "address,password,quota\n\
                a@a.test,hunter,2,1GB\n\
                hunter2,b@a.test,1GB\n\
                c@a.test,hunter2 ,1GB\n\
                d@a.test,hunter2,500\n\
                e@a.test,hunter2,1GB\n\
                f@a.test,\"hunter2,1GB\n\
                g@a.test,hunter2,1GB\n";
    let found = lines(text, &plaintext());
    let expected = [
        "2 - Failed: the row has more cells than the header",
        "3 - Failed: the user name has no domain",
        "4 c@a.test Failed: the password begins or ends with a space",
        "5 d@a.test Failed: the quota has no unit",
        "6 e@a.test password PLAIN; quota 1.0 GB",
        "7 - Failed: a double quote is not closed",
        "8 g@a.test password PLAIN",
    ];
    assert_eq!(found.len(), expected.len());
    for (line, start) in found.iter().zip(expected) {
        assert!(line.starts_with(start) && !line.contains("hunter"), "{line}");
    }
}

#[test]
fn files_that_cannot_be_understood_are_refused() {
    for (bytes, reason) in [
        (&b"a@a.test,secret\nb@a.test,secret\n"[..], "header row"),
        (b"PK\x03\x04", "save the sheet as CSV"),
        (b"address,password\n", "no accounts"),
        (b"", "no accounts"),
    ] {
        let error = parse(bytes, &plaintext()).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn rows_of_one_address_are_merged() {
    let table = "source,destination\na@a.test,a@a.test\n@a.test,a\nA@a.test,x@b.test\n@a.test,b\n";
    let lines = lines(table, &Defaults::default());
    let expected = [
        "2 a@a.test to a@a.test, x@b.test",
        "3 @a.test to a@a.test",
        "4 A@a.test Skipped: merged into line 2",
    ];
    assert_eq!(lines[..3], expected);
    assert!(lines[3].contains("Failed: a catch-all can have only one target"));
}

#[test]
fn iredmail_tables_give_mebibytes_and_aliases() {
    let mailbox = "username,storagenode,maildir,quota\na@a.test,vmail1,a/,2048\n";
    assert_eq!(lines(mailbox, &plaintext()), ["2 a@a.test no password; quota 2.1 GB"]);
    let forwardings = "address,forwarding,domain,dest_domain\nb@a.test,a@a.test,a.test,a.test\na.test,a@a.test,a.test,a.test\n";
    assert_eq!(
        lines(forwardings, &plaintext()),
        ["2 b@a.test to a@a.test", "3 @a.test to a@a.test"]
    );
    let accounts = "email,forwarding\na@a.test,x@b.test\n";
    assert_eq!(lines(accounts, &plaintext()), ["2 a@a.test no password"]);
    let accounts = "email,password,forwarding\na@a.test,secret,x@b.test\n";
    assert_eq!(lines(accounts, &plaintext()), ["2 a@a.test password PLAIN"]);
}

#[test]
fn a_mask_is_not_a_password() {
    let table = "Email Address [Required],Password [Required]\na@a.test,****\n";
    assert_eq!(lines(table, &plaintext()), ["2 a@a.test no password"]);
}

#[test]
fn names_come_from_one_column_from_two_or_from_gecos() {
    for (text, name) in [
        ("Email,Name\na@a.test,\"Berg, Ann\"\n", "Berg, Ann"),
        ("First Name,Last Name,Email\nAnn,Berg,a@a.test\n", "Ann Berg"),
        ("Vorname;Name;E-Mail\nAnn;Berg;a@a.test\n", "Ann Berg"),
        ("First name,Name,Email\nAnn,Ann Berg,a@a.test\n", "Ann Berg"),
        ("Account,Name\na@a.test,'=1+1\n", "=1+1"),
        ("Email,Name\na@a.test,'-Ann\n", "'-Ann"),
        ("email,name,display_name\na@a.test,ann,Dr. Berg\n", "Dr. Berg"),
        ("a@a.test::5000:5000:Ann Berg,Room 4,,:/srv/a::\n", "Ann Berg"),
    ] {
        let expected = format!("a@a.test name {name}; no password");
        assert_eq!(lines(text, &plaintext())[0][2..], expected, "{text}");
    }
    let aliases = b"address,goto,name\nall@a.test,a@a.test,Everybody\n";
    let ignored = parse(aliases, &plaintext()).unwrap().ignored;
    assert_eq!(Vec::from_iter(ignored), ["name"]);
}

#[test]
fn every_line_with_data_is_in_the_report() {
    let defaults = Defaults { domain: Domain::parse("a.test").ok(), ..plaintext() };
    let rows = ["#N/A;ben;pw", "#Sales;eve;pw", "x;ann;\"open", "x;bob", "\"x\";joe;\"pw\""];
    for number in 0..125 {
        let body = [1, 5, 25].map(|unit| rows[number / unit % 5]).join("\n");
        let text = format!("department;user;password\n{body}");
        let rows = parse(text.as_bytes(), &defaults).unwrap().rows;
        let numbers = Vec::from_iter(rows.iter().map(|row| row.line));
        assert_eq!(numbers, [2, 3, 4], "{text}");
    }
    let text = "team;user;password\n#N/A;ben;pw\n#Sales;eve;pw\nx;joe;#N/A\nx;ann;\"a\nx;bob;b\"\n";
    let expected = [
        "2 ben@a.test password PLAIN",
        "3 - Failed: the row begins with #, and may be commented out; specify --commented-rows skip \
         or --commented-rows read",
        "4 - Failed: the address or password is a spreadsheet's error value",
        "5 - Failed: a double quote is not closed, and hides the rows up to line 6; if they are one \
         cell, specify --dialect csv",
    ];
    assert_eq!(lines(text, &defaults), expected);
}

#[test]
fn line_inside_a_cell_never_becomes_an_account() {
    for notes in [" \"x\nb@a.test,pw,y\"", "\"x\nb@a.test,pw,y\" ", "\"a 5\" x\nb@a.test,pw,y\nz\""]
    {
        let text = format!("email,password,notes\na@a.test,pw,{notes}\nc@a.test,pw,\n");
        let found = lines(&text, &plaintext());
        assert!(!found.concat().contains("b@a.test"), "{found:?}");
        assert!(found.last().unwrap().ends_with("c@a.test password PLAIN"), "{found:?}");
    }
}

#[test]
fn only_quotes_around_a_whole_password_are_removed() {
    for (text, expected) in [
        ("email\tpw\na@a.test\tun\"quoted\"\n", "un\"quoted\""),
        ("email, pw\na@a.test, \"Secret\"\n", "Secret"),
        ("email,pw\na@a.test, \"Se,cret\"\n", "Se,cret"),
        ("email,pw\na@a.test,\"Se,\"\"cret\"\n", "Se,\"cret"),
    ] {
        let rows = parse(text.as_bytes(), &plaintext()).unwrap().rows;
        let Entry::Account(ImportedAccount {
            password: Some(ImportedSecret::Plaintext(password)),
            ..
        }) = &rows[0].entry
        else {
            panic!("{rows:?}");
        };
        assert_eq!(password.reveal(), expected);
    }
}

#[test]
fn joined_files_may_each_have_a_byte_order_mark() {
    for header in ["\u{feff}name,user\r\n", "\u{feff}\"name\",\"user\"\r\n"] {
        let text = format!("\u{feff}{header}A,a\r\n{header}B,b\r\n");
        let expected = [
            "2 a@a.test name A; no password",
            "3 - Skipped: repeats the header row",
            "4 b@a.test name B; no password",
        ];
        for words in ["", "--header-line 1"] {
            assert_eq!(lines(&text, &with_options(words)), expected);
        }
    }
}

#[test]
fn locked_hash_does_not_become_a_plaintext_password() {
    let found = lines(&format!("a@a.test:!{HASH}:1:1\n"), &plaintext());
    assert_eq!(found, ["1 a@a.test password MD5-CRYPT; disabled"]);
    let hash = "{SSHA}MTIzNDU2Nzg5MDEyMzQ1Njc4OTBzYWx0";
    let locked = ["!", "!!", "*", "*LK*"].map(|lock| format!("{lock}{hash}"));
    for password in locked.iter().map(String::as_str).chain(["!", "!!", "!*", "*LK*"]) {
        let found = lines(&format!("email,pw\na@a.test,{password}\n"), &plaintext());
        assert!(found[0].contains("Failed: the password seems to be a hash"), "{found:?}");
        let found = lines(&format!("a@a.test:{password}:1:1\n"), &plaintext());
        assert!(found[0].ends_with("disabled") && !found[0].contains("PLAIN"), "{found:?}");
    }
}

#[test]
fn password_in_the_wrong_column_is_not_quoted() {
    for title in ["quota", "quota_messages", "active", "disabled"] {
        for password in ["hunter77", "77.777x", "77e+x"] {
            let found = lines(&format!("email,pw,{title}\na@a.test,,{password}\n"), &plaintext());
            assert!(found[0].contains("Failed") && !found[0].contains("77"), "{found:?}");
        }
    }
}

#[test]
fn the_passwd_field_fail_disables_the_account() {
    let found = lines("a@a.test:pw::::::fail\n", &plaintext());
    assert_eq!(found, ["1 a@a.test password PLAIN; disabled"]);
}

#[test]
fn microsoft_exports_give_blocked_users_and_proxy_addresses() {
    let text = "Block credential,Proxy addresses,User principal name\n\
                True,SMTP:a@a.test+X500:/o=Org/cn=A B+smtp:x+y@a.test+SIP:s@a.test,a@a.test\n\
                False,smtp:b@t.onmicrosoft.com;SMTP:bo@a.test,b@a.test\n";
    let expected = [
        "2 a@a.test no password; disabled",
        "2 x+y@a.test to a@a.test",
        "3 b@a.test no password",
        "3 b@t.onmicrosoft.com Skipped: the domain belongs to Microsoft",
        "3 bo@a.test to b@a.test",
    ];
    assert_eq!(lines(text, &plaintext()), expected);
}

#[test]
fn aliases_keep_their_valid_targets_and_name_the_others() {
    let text = "address,goto\nall@a.test,one gone\none@a.test,two\ntwo@a.test,one ann\n";
    let mut rows = parse(text.as_bytes(), &plaintext()).unwrap().rows;
    let ann = Address::parse("ann@a.test").unwrap();
    let mut directory = directory::Directory::default();
    directory.domains.entry(ann.domain.clone()).or_default();
    directory.accounts.insert(ann);
    let mut notes = Vec::new();
    while let Some(&at) = order::next_batch(&rows, &directory).first() {
        let decision = directory.decide(&rows[at].entry);
        assert!(decision.change.is_some(), "{:?}", decision.outcome);
        notes.extend(decision.outcome.notes.clone());
        rows[at].outcome = Some(decision.outcome);
    }
    let expected = [
        "left out one@a.test: no such account or alias",
        "left out gone@a.test: no such account or alias",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn subaddress_target_waits_for_the_row_that_adds_its_user() {
    let text = "address,goto\nt@a.test,ann-eu-x\nann-eu@a.test,ann\n";
    let rows = parse(text.as_bytes(), &plaintext()).unwrap().rows;
    let ann = Address::parse("ann@a.test").unwrap();
    let delimiters = mailrook_types::RecipientDelimiters::parse("-").unwrap();
    let mut directory = directory::Directory { delimiters, ..Default::default() };
    directory.domains.entry(ann.domain.clone()).or_default();
    directory.accounts.insert(ann);
    assert_eq!(order::next_batch(&rows, &directory), [1]);
}

/// Parses the options of a command line.
fn with_options(words: &str) -> Defaults {
    let command = ImportArguments::augment_args(clap::Command::new("import"));
    let line = format!("import - --scheme PLAIN --domain a.test {words}");
    let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
    ImportArguments::from_arg_matches(&matches).unwrap().defaults
}

fn first_password(text: &str, defaults: &Defaults) -> String {
    let rows = parse(text.as_bytes(), defaults).unwrap().rows;
    match &rows[0].entry {
        Entry::Account(ImportedAccount {
            password: Some(ImportedSecret::Plaintext(password)),
            ..
        }) => password.reveal().to_owned(),
        _ => panic!("{rows:?}"),
    }
}

#[test]
fn password_in_the_first_column_may_begin_with_a_hash_sign() {
    for cell in ["#pw", "\"#pw\""] {
        let text = format!("password,email\n# first wave\n{cell},a@a.test\n");
        assert_eq!(first_password(&text, &plaintext()), "#pw");
    }
}

#[test]
fn each_ambiguity_names_its_line_and_the_option_that_settles_it() {
    let cases: [(&[u8], usize, &str); 22] = [
        (b"email\tpw\na@a.test\t\"Quoted\"-123\n", 2, "--dialect sql"),
        (b"email,password_hash\na@a.test,5f4dcc3b5aa765d61d8327deb882cf99\n", 2, "--dialect csv"),
        (b"email,pw\na@a.test,!$1$saltsalt$15VxDvBX85yzTFrHby9gS/\n", 2, "--dialect csv"),
        (b"email,name\na@a.test,H\xe9l\xe8ne\n", 2, "--encoding windows-1252"),
        (b"m\0a\0i\0l\0\n\0a\0", 1, "--encoding utf-16le"),
        (b"email,pw\na@a.test,1.23457E+11\n", 2, "--dialect csv"),
        (b"email,pw\na@a.test,ko\xe8ka\n", 2, "--encoding windows-1250"),
        (b"email,pw\n#a@a.test,p\n", 2, "--commented-rows skip"),
        (b"name,email\n#1 Fan,a@a.test\n", 2, "--commented-rows read"),
        (b"email,pw\na@a.test,NULL\n", 2, "--dialect csv"),
        (b"email,surname\na@a.test,NULL\n", 2, "--dialect sql"),
        (b"email\tpw\na@a.test\tp\\\\w\n", 2, "--dialect sql"),
        (b"email,name,pw\na@a.test,p\n", 2, "--dialect csv"),
        (b"user,name,pw\na,\"A,p\nb,B\",q\n", 2, "--dialect csv"),
        (b"user,size\na,1\nTotal,1\n", 3, "--dialect csv"),
        (b"user,email\na@a.test,b@a.test\n", 2, "--column address=user"),
        (b"user,pw,pw\na,p,q\n", 2, "--column pw=3"),
        (b"user,pw,target\na,p,b\n", 1, "--column goto="),
        (b"Konto,Raum\na,1\n", 1, "--column address=konto"),
        (b"user,x\na,A\nmail,Name\nb,B\n", 1, "--header-line 1"),
        (b"email,name\na@a.test,A\nname,email\n", 3, "--header-line 1"),
        (b"email\nj\xf8rg@a.test\n", 2, "--encoding windows-1250"),
    ];
    for (bytes, line, option) in cases {
        let failure = |words: &str| match parse(bytes, &with_options(words)) {
            Ok(file) => file.rows.iter().find_map(|row| {
                let outcome =
                    row.outcome.as_ref().filter(|of| of.result == ImportResult::Failed)?;
                Some(format!("line {}: {}", row.line, outcome.notes[0]))
            }),
            Err(error) => Some(error),
        };
        let text = String::from_utf8_lossy(bytes);
        let (error, name) = (failure("").expect(&text), option.split(' ').next().unwrap());
        assert!(
            error.starts_with(&format!("line {line}")) && error.contains(name),
            "{text}{error}"
        );
        assert_eq!(failure(option), None, "{text}");
    }
}

#[test]
fn dialect_decides_what_quotes_and_backslashes_mean() {
    let text = "email\tpw\na@a.test\t\"p\\\\n\"\n";
    assert_eq!(first_password(text, &with_options("--dialect sql")), "\"p\\n\"");
    assert_eq!(first_password(text, &with_options("--dialect csv")), "p\\\\n");
}

#[test]
fn parts_of_a_value_do_not_become_records() {
    for text in ["address,goto\nall@a.test,Ann Berg <x@b.test>\n", "a@a.test:pass:word\n"] {
        let found = lines(text, &plaintext());
        assert!(found.len() == 1 && found[0].contains("Failed"), "{found:?}");
    }
    let found = lines("email,aliases\na@a.test,Ann Berg <x@a.test>\n", &plaintext());
    assert!(found.concat().contains("plain addresses"), "{found:?}");
    let found = lines("email,Alias 1,Alias 2\na@a.test,-,b\n", &plaintext());
    assert_eq!(found[1..], ["2 b@a.test to a@a.test"]);
    let ldif = b"dn: uid=a,dc=test\ncn:: SsO2cmc=\n";
    assert!(parse(ldif, &with_options("")).unwrap_err().contains("LDIF"));
}

#[test]
fn colon_in_a_password_is_noticed_by_the_shifted_ids() {
    for (rest, fails) in [
        ("pa:ss:5000:5000", true),
        ("pa:12:5000:8::/srv/a", true),
        ("p:a:ss:vmail:vmail", true),
        ("pass:vmail:5000", false),
        ("pass:5000:5000:4711", false),
        ("pass:1001:100:4711:/home/a:/bin/sh", false),
    ] {
        let text = format!("a@a.test:{{PLAIN}}{rest}\n");
        let has_failed = |option: &str| lines(&text, &with_options(option))[0].contains("Failed");
        assert_eq!(has_failed(""), fails, "{rest}");
        assert!(!has_failed("--dialect csv"), "{rest}");
    }
}

#[test]
fn aliases_of_a_failed_account_fail_too() {
    let text = b"email,name,aliases\na@a.test,Ann,ann\na@a.test,Al,al\n";
    let mut rows = parse(text, &plaintext()).unwrap().rows;
    fail_orphaned_aliases(&mut rows);
    let have_failed = Vec::from_iter(rows.iter().map(|row| row.outcome.is_some()));
    assert_eq!(have_failed, [false, false, true, true]);
}

#[test]
fn allow_nets_disables_the_account_unless_it_is_waived() {
    for text in [
        "a:p::::::allow_nets=::1,192.0.2.0/24\nb:p\n",
        "username,allow_nets\na,192.0.2.1\nb,NULL\n",
    ] {
        for (words, expected) in [("", [true, false]), ("--ignore-allow-nets", [false; 2])] {
            let found = lines(text, &with_options(words));
            let disabled = Vec::from_iter(found.iter().map(|line| line.ends_with("disabled")));
            assert_eq!(disabled, expected, "{found:?}");
        }
    }
}

#[test]
fn postfixadmin_tables_give_alias_domains_and_vacation_replies() {
    let domains = "alias_domain\ttarget_domain\tcreated\tactive\n\
                   b.test\ta.test\t2020-01-01 00:00:00\t1\n\
                   c.test\ta.test\t2020-01-01 00:00:00\t0\n";
    let rows = parse(domains.as_bytes(), &Defaults::default()).unwrap().rows;
    let (domain, alias_of) = (Domain::parse("b.test").unwrap(), Domain::parse("a.test").ok());
    assert_eq!(rows[0].entry, Entry::Domain { domain, alias_of });
    assert_eq!(report::result(&rows[1]), ImportResult::Skipped);

    let vacations = "email,subject,body,activefrom,activeuntil,active\n\
                     a@a.test,Away,Back soon,2020-01-01 00:00:00,2099-01-01 12:00:00+02,t\n\
                     b@a.test,Away,Back soon,2020-01-01 00:00:00,2020-01-02 00:00:00,t\n\
                     c@a.test,Away,Back soon,2020-01-01 00:00:00,2099-01-01 00:00:00,f\n";
    let expected = [
        "2 a@a.test vacation reply",
        "3 b@a.test Skipped: not active",
        "4 c@a.test Skipped: not active",
    ];
    assert_eq!(lines(vacations, &Defaults::default()), expected);
    let rows = parse(vacations.as_bytes(), &Defaults::default()).unwrap().rows;
    let Entry::Vacation { vacation, .. } = &rows[0].entry else { panic!("{rows:?}") };
    assert_eq!(vacation.until.as_deref(), Some("2099-01-01T10:00:00Z"));
    assert_eq!(vacation.text.as_deref(), Some("Back soon"));
}

#[test]
fn account_outside_the_role_fails_alone() {
    let accounts = ["a@own.test", "b@other.test", "c@own.test"]
        .map(|address| ImportedAccount::new(Address::parse(address).unwrap()));
    let refusal = || CliError::Refused("not covered".to_owned());
    let outcomes = import_batch(&accounts, |part| {
        match part.iter().all(|account| account.address.domain.as_str() == "own.test") {
            true => Ok(part.iter().map(|_| ImportOutcome::new(ImportResult::Added)).collect()),
            false => Err(refusal()),
        }
    });
    let results = Vec::from_iter(outcomes.unwrap().iter().map(|outcome| outcome.result));
    assert_eq!(results, [ImportResult::Added, ImportResult::Failed, ImportResult::Added]);
    assert!(import_batch(&accounts, |_| Err(refusal())).is_err());
}
