//! Common mistakes whose remedy does not follow from the similarity of names.

/// Pattern that matches any operand.
const ANY_OPERAND: &str = "*";

/// Pattern that matches any address.
const ANY_ADDRESS: &str = "*@*";

const QUEUE_CHANGES: &[&str] = &["queue retry", "queue hold", "queue release", "queue delete"];

const QUEUE_DOMAIN_TIP: &str = "use '--sender DOMAIN' or '--recipient DOMAIN'";

/// Commands, the words that they do not take, and the tip. The empty command is the program.
const MISTAKES: &[(&[&str], &[&str], &str)] = &[
    (
        &[""],
        &["restart"],
        "'mailrook reload' applies the configuration; 'systemctl restart mailrook' restarts the server",
    ),
    (&[""], &["version"], "did you mean 'mailrook --version'?"),
    (
        &["account password"],
        &[ANY_ADDRESS],
        "did you mean 'mailrook account password set ADDRESS'?",
    ),
    (
        &["bayes stats", "bayes forget"],
        &["--domain", "--site"],
        "use '--account ADDRESS', or no option for the whole site",
    ),
    (QUEUE_CHANGES, &["all"], "did you mean '--all'?"),
    (QUEUE_CHANGES, &["--domain"], QUEUE_DOMAIN_TIP),
    (&["queue list"], &["--domain"], QUEUE_DOMAIN_TIP),
    (
        &["queue flush"],
        &[ANY_OPERAND, "--domain"],
        "to retry some of the mail, use 'mailrook queue retry --recipient DOMAIN' or 'mailrook queue retry ID'",
    ),
    (&["quota"], &["list", "ls"], "did you mean 'mailrook quota show'?"),
    (
        &["quota set", "share list", "bayes stats", "bayes forget", "sending limits", "sieve list"],
        &[ANY_ADDRESS],
        "use '--account ADDRESS'",
    ),
    (&["quota show"], &[ANY_OPERAND], "use '--account ADDRESS', '--domain DOMAIN' or '--site'"),
    (
        &["sieve activate", "sieve deactivate"],
        &["--domain", "--site"],
        "use '--account ADDRESS'; the scripts \"before\" and \"after\" of a domain or the site are always active",
    ),
    (
        &["trace"],
        &["--sender", "--recipient", "--account", "--domain"],
        "'mailrook trace' takes an address or a domain as an argument, without an option name",
    ),
];

/// Returns the tip for `word`, an unknown option or the first operand of the command at `path`.
pub(super) fn tip_for(path: &[&str], word: &str) -> Option<&'static str> {
    let command = path.join(" ");
    let is_match = |pattern: &&str| match *pattern {
        ANY_OPERAND => !word.starts_with('-'),
        ANY_ADDRESS => word.contains('@'),
        literal => word.eq_ignore_ascii_case(literal),
    };
    let entry = MISTAKES.iter().find(|(commands, patterns, _)| {
        commands.contains(&command.as_str()) && patterns.iter().any(is_match)
    });
    entry.map(|(_, _, tip)| *tip)
}
