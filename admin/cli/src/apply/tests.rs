use std::fs;

use super::file::SiteFile;
use crate::CliError;

fn read(bytes: &[u8]) -> Result<SiteFile, CliError> {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::write(path("alice.password"), "\u{feff}# pass word \r\n").unwrap();
    fs::write(path("hash"), "{SSHA}abcdef").unwrap();
    fs::write(path("site.toml"), bytes).unwrap();
    SiteFile::read(&path("site.toml"))
}

#[test]
fn example_of_the_manual_is_read_with_a_bom_and_crlf() {
    let page = include_str!("../../../../docs/guides/accounts/apply.md");
    let example = page.split("```").find_map(|part| part.strip_prefix("toml"));
    let text = format!("\u{feff}{}", example.unwrap().replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for bytes in [text.into_bytes(), utf16] {
        let entries = read(&bytes).unwrap().entries;
        assert_eq!(entries.len(), 4);
        assert_eq!(entries[1].password.as_ref().unwrap().reveal(), "# pass word ");
    }
}

#[test]
fn problem_in_the_file_names_its_line() {
    for (rest, expected) in [
        ("quota = 5GB", "line 3: "),
        ("quota = 5", "line 3: invalid `quota`"),
        ("password = 'hunter2'", "line 3: unknown key `password`"),
        ("password_file = 'missing'", "line 3: invalid `password_file`"),
        ("password_file = 'hash'", "line 3: invalid `password_file`"),
        ("[[acount]]", "line 3: unknown key `acount`"),
        ("\n[[account]]\nname = 'B'", "line 4: `address` is missing"),
        ("[[alias]]\naddress = 'b@a.test'\ntargets = [\n'x',\n]", "line 6: invalid `targets`"),
        ("[[alias]]\naddress = '*@a.test'\ntargets = 'a@a.test'", "line 4: invalid `address`"),
        ("[[rule]]\norigin = 'ANY'\naction = 'deny'", "line 5: invalid `action`"),
    ] {
        let text = format!("[[account]]\r\naddress = 'a@a.test'\n{rest}\n");
        let error = read(text.as_bytes()).err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        assert_eq!(error.matches(", line ").count(), 1, "{error}");
    }
    let error = read(b"[[account]]\naddress = 'j\xf6rg@a.test'").err().unwrap();
    assert!(error.to_string().contains("line 2"), "{error}");
}

#[test]
fn empty_file_and_padded_password_draw_warnings() {
    let warnings = |text: &str| read(text.as_bytes()).unwrap().warnings().concat();
    let account = "[[account]]\naddress = 'a@a.test'\n";
    assert_eq!(warnings(account), "");
    assert!(warnings("# empty\n").ends_with("declares nothing"));
    let padded = warnings(&format!("{account}password_file = 'alice.password'"));
    assert!(padded.contains("line 3: the password begins"), "{padded}");
}
