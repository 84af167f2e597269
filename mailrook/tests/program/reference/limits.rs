//! Tables of fixed limits. Most of the constants are private, so their values are read from the source.

use super::{assert_current, read};

const MESSAGES: &str = "\
smtp/server/src/policy/loops.rs
    HOPS_MAX hops (`Received` fields)
    OWN_HOPS_MAX hops through this host
base/mime/src/limits.rs
    PARTS_MAX MIME parts
    DEPTH_MAX MIME nesting depth
    HEADER_BYTES_TOTAL_MAX header data of all MIME parts
smtp/sendmail/src/command/mod.rs
    MESSAGE_MAX `sendmail`: bytes per message
    RECIPIENTS_MAX `sendmail`: recipients
smtp/sendmail/src/spool.rs
    MAILS_MAX `sendmail`: spooled messages per system user
    BYTES_MAX `sendmail`: spool size per system user";

const ACCOUNTS: &str = "\
store/shard/src/limits.rs
    MAILBOXES_MAX mailboxes per account
    SUBSCRIPTIONS_MAX subscriptions per account
    MESSAGES_MAX messages per mailbox
    KEYWORDS_MAX keywords in use per mailbox
    MESSAGES_PER_COMMAND_MAX messages per COPY
    ANNOTATIONS_MAX annotations per account
    ANNOTATION_LEN_MAX size of an annotation
    ANNOTATION_BYTES_MAX size of all annotations
    ACCESS_ENTRIES_MAX ACL entries per mailbox
    ACCOUNT_ACCESS_ENTRIES_MAX ACL entries per account
base/types/src/mailbox_name.rs
    DEPTH_MAX depth of the mailbox hierarchy
imap/server/src/command/append.rs
    MESSAGES_MAX messages per APPEND
store/api/src/mailstore.rs
    METADATA_LEN_MAX parsed metadata per APPEND
accounts/sharing/src/sharing_owners.rs
    SHARING_OWNERS_MAX accounts that share with one user
store/meta/src/answer.rs
    SENDERS_MAX sender addresses granted to one user
store/meta/src/tables/delegation.rs
    GROUPS_MAX groups that grant rights to one user
store/meta/src/state_machine/credentials.rs
    CREDENTIALS_MAX passwords per account
accounts/directory/src/display_name.rs
    DISPLAY_NAME_BYTES_MAX bytes per display name
store/meta/src/policy.rs
    POLICIES_MAX display names, besides those from LDAP
store/meta/src/domain_alias.rs
    DOMAIN_ALIASES_MAX alias domains per domain
store/meta/src/state_machine/aliases.rs
    ALIAS_TARGETS_MAX targets per alias
    ALIAS_DEPTH_MAX nesting depth of aliases
    ALIAS_EXPANSION_MAX addresses in a fully expanded alias
accounts/sasl/src/token.rs
    TOKEN_LEN_MAX bytes per OAuth token
accounts/oauth/src/claims.rs
    SUBJECT_BYTES_MAX bytes in a token's subject";

const CLUSTER: &str = "\
store/meta/src/state_machine/nodes.rs
    NODES_MAX nodes
base/types/src/ids.rs
    SHARDS_MAX shards per node
store/meta/src/account_move.rs
    MOVES_PER_COMMAND_MAX accounts per move command";

#[test]
fn tables_of_limits_are_current() {
    assert_current(
        "docs/reference/limits.md",
        &[
            ("constants: messages", table(MESSAGES)),
            ("constants: accounts", table(ACCOUNTS)),
            ("constants: cluster", table(CLUSTER)),
        ],
    );
}

/// Renders a list of source files, each followed by its constants with their descriptions.
fn table(list: &str) -> String {
    let mut text = "| limit | value |\n|---|---|\n".to_owned();
    let mut source = String::new();
    for line in list.lines() {
        match line.trim().split_once(' ') {
            Some((name, limit)) => {
                text += &format!("| {limit} | {} |\n", value(&source, name).expect(name))
            }
            None => source = read(line),
        }
    }
    text
}

/// Formats a constant that is a number, or a size such as `64 << 10`.
fn value(source: &str, name: &str) -> Option<String> {
    let (_, rest) = source.split_once(&format!("const {name}: "))?;
    let expression = rest.split(['=', ';']).nth(1)?.trim();
    let (number, unit) = match expression.split_once(" << ") {
        Some((number, "10")) => (number, " KiB"),
        Some((number, "20")) => (number, " MiB"),
        Some((number, "30")) => (number, " GiB"),
        _ => (expression, ""),
    };
    let mut digits = number.replace('_', "").parse::<u64>().ok()?.to_string();
    for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(at, ',');
    }
    Some(digits + unit)
}
