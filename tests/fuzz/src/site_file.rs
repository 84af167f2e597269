//! The file of `mailrook apply`: each table is declared or reported, and each problem has a line.

use mailrook_admin_cli::check_site_file;

use crate::Target;

const SITE: &str = r#"[site]
quota = "2GB"
[[domain]]
name = "example.org"
catch_all = "ann@example.org"
dkim = false
[[account]]
address = "ann@example.org"
password_file = "ann"
quota_messages = 1000
[[alias]]
address = "info@example.org"
targets = ["ann@example.org"]
[[rule]]
action = "reject"
sender = "example.net"
"#;

pub(crate) const SITE_FILE: Target = Target {
    name: "site_file",
    run: site_file,
    seeds: || vec![SITE.into(), b"account = [{ name = 'Ann' }]".to_vec()],
    dictionary: &[
        b"[[account]]\n",
        b"[alias]\n",
        b"alias_of = 'b.test'\n",
        b" = []\n",
        b"18446744073709551616",
        b".5TiB",
        b"*@",
        b"\\u0000",
        b"\xc3\x9f",
    ],
    len_max: 2_000,
    rounds: 20_000,
};

fn site_file(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (declared, problems) = check_site_file(&text);
    let lines = 1..=text.split('\n').count();
    assert!(problems.iter().all(|line| lines.contains(line)));
    if problems.is_empty()
        && let Ok(mut document) = text.parse::<toml::Table>()
    {
        document.remove("site");
        let tables = document.values().map(|value| value.as_array().map_or(1, Vec::len));
        assert_eq!(declared, tables.sum::<usize>(), "a table was left out");
    }
}
