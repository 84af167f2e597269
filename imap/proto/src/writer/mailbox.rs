//! LIST, STATUS, NAMESPACE, QUOTA and ACL (RFC 9051 §7.3, RFC 9208 §4, RFC 4314 §3.6 to §3.8).

use mailrook_types::{Rights, SpecialUse};

use super::{
    ImapResponseWriter,
    primitive::{push_astring, push_number, push_string, push_string8},
};
use crate::{
    response::{ListAttributes, ListResponse, QuotaResource, StatusValue},
    utf7,
};

impl ImapResponseWriter<'_> {
    /// `* LIST (…) "/" name`
    pub fn list(&mut self, entry: &ListResponse<'_>) {
        self.list_entry(b"* LIST (", entry);
    }

    /// `* XLIST (…) "/" name`, with the attributes that Gmail has for INBOX and Junk. They precede
    /// the entry's own, of which there must be one.
    pub fn xlist(&mut self, entry: &ListResponse<'_>) {
        let start: &[u8] = if entry.name == "INBOX" {
            b"* XLIST (\\Inbox "
        } else if entry.special_uses.contains(&SpecialUse::Junk) {
            b"* XLIST (\\Spam "
        } else {
            b"* XLIST ("
        };
        self.list_entry(start, entry);
    }

    /// `* LSUB (…) "/" name` (RFC 3501 §7.2.3), without extended data.
    pub fn lsub(&mut self, attributes: ListAttributes, special_uses: &[SpecialUse], name: &str) {
        let entry = ListResponse { attributes, special_uses, name, ..ListResponse::default() };
        self.list_entry(b"* LSUB (", &entry);
    }

    /// `* STATUS name (…)`
    pub fn mailbox_status(&mut self, name: &str, values: &[StatusValue]) {
        self.out.extend_from_slice(b"* STATUS ");
        self.mailbox(name);
        self.out.push(b' ');
        let mut separator = b'(';
        for value in values {
            self.out.push(separator);
            self.status_value(value);
            separator = b' ';
        }
        if values.is_empty() {
            self.out.push(b'(');
        }
        self.out.push(b')');
        self.end_line();
    }

    /// `* NAMESPACE …`: the prefixes of the user's own, other users' and shared mailboxes.
    pub fn namespace(&mut self, personal: &[&str], other_users: &[&str], shared: &[&str]) {
        self.out.extend_from_slice(b"* NAMESPACE");
        for prefixes in [personal, other_users, shared] {
            if prefixes.is_empty() {
                self.out.extend_from_slice(b" NIL");
                continue;
            }
            self.out.extend_from_slice(b" (");
            for prefix in prefixes {
                self.out.push(b'(');
                self.quoted_mailbox(prefix);
                self.hierarchy_separator();
                self.out.push(b')');
            }
            self.out.push(b')');
        }
        self.end_line();
    }

    /// `* QUOTA root (…)`
    pub fn quota(&mut self, root: &str, resources: &[QuotaResource<'_>]) {
        self.out.extend_from_slice(b"* QUOTA ");
        push_string(self.out, root.as_bytes(), self.utf8);
        self.out.extend_from_slice(b" (");
        for (index, resource) in resources.iter().enumerate() {
            if index > 0 {
                self.out.push(b' ');
            }
            self.out.extend_from_slice(resource.name.as_bytes());
            self.item(b" ", Some(resource.usage));
            self.item(b" ", Some(resource.limit));
        }
        self.out.push(b')');
        self.end_line();
    }

    /// `* QUOTAROOT name root…`
    pub fn quota_root(&mut self, mailbox: &str, roots: &[&str]) {
        self.out.extend_from_slice(b"* QUOTAROOT ");
        self.mailbox(mailbox);
        for root in roots {
            self.out.push(b' ');
            push_string(self.out, root.as_bytes(), self.utf8);
        }
        self.end_line();
    }

    /// `* ACL name identifier rights …` (RFC 4314 §3.6)
    pub fn acl<'a>(&mut self, mailbox: &str, entries: impl IntoIterator<Item = (&'a str, Rights)>) {
        self.out.extend_from_slice(b"* ACL ");
        self.mailbox(mailbox);
        for (identifier, rights) in entries {
            self.out.push(b' ');
            push_astring(self.out, identifier.as_bytes(), self.utf8);
            self.rights(rights);
        }
        self.end_line();
    }

    /// `* LISTRIGHTS name identifier required optional…` (RFC 4314 §3.7): the rights that the user
    /// always has, followed by the rights that can be granted individually.
    pub fn list_rights(
        &mut self,
        mailbox: &str,
        identifier: &str,
        required: Rights,
        optional: Rights,
    ) {
        self.out.extend_from_slice(b"* LISTRIGHTS ");
        self.mailbox(mailbox);
        self.out.push(b' ');
        push_astring(self.out, identifier.as_bytes(), self.utf8);
        self.rights(required);
        for letter in optional.to_letters_with_rfc2086().bytes() {
            self.out.extend_from_slice(&[b' ', letter]);
        }
        self.end_line();
    }

    /// `* MYRIGHTS name rights` (RFC 4314 §3.8)
    pub fn my_rights(&mut self, mailbox: &str, rights: Rights) {
        self.out.extend_from_slice(b"* MYRIGHTS ");
        self.mailbox(mailbox);
        self.rights(rights);
        self.end_line();
    }

    fn rights(&mut self, rights: Rights) {
        self.out.push(b' ');
        push_astring(self.out, rights.to_letters_with_rfc2086().as_bytes(), false);
    }

    /// `* METADATA mailbox (entry value …)` (RFC 5464 §4.4.1), with at least one annotation. The
    /// mailbox name is empty for server annotations.
    pub fn metadata<'a>(
        &mut self,
        mailbox: &str,
        values: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) {
        self.out.extend_from_slice(b"* METADATA ");
        self.mailbox(mailbox);
        let mut separator: &[u8] = b" (";
        for (entry, value) in values {
            self.out.extend_from_slice(separator);
            push_astring(self.out, entry.as_bytes(), false);
            self.out.push(b' ');
            match value {
                Some(value) => push_string8(self.out, value, self.utf8),
                None => self.out.extend_from_slice(b"NIL"),
            }
            separator = b" ";
        }
        self.out.push(b')');
        self.end_line();
    }

    /// `* METADATA mailbox entry …` (RFC 5464 §4.4.2): these annotations have changed.
    pub fn metadata_changed<'a>(
        &mut self,
        mailbox: &str,
        entries: impl IntoIterator<Item = &'a str>,
    ) {
        self.out.extend_from_slice(b"* METADATA ");
        self.mailbox(mailbox);
        for entry in entries {
            self.out.push(b' ');
            push_astring(self.out, entry.as_bytes(), false);
        }
        self.end_line();
    }

    fn list_entry(&mut self, start: &[u8], entry: &ListResponse<'_>) {
        self.out.extend_from_slice(start);
        self.list_attributes(entry.attributes, entry.special_uses);
        self.out.push(b')');
        self.hierarchy_separator();
        self.out.push(b' ');
        self.mailbox(entry.name);
        if entry.child_subscribed || entry.old_name.is_some() {
            self.out.extend_from_slice(b" (");
            if entry.child_subscribed {
                self.out.extend_from_slice(b"\"CHILDINFO\" (\"SUBSCRIBED\")");
            }
            if let Some(old_name) = entry.old_name {
                if entry.child_subscribed {
                    self.out.push(b' ');
                }
                self.out.extend_from_slice(b"\"OLDNAME\" (");
                self.mailbox(old_name);
                self.out.push(b')');
            }
            self.out.push(b')');
        }
        self.end_line();
    }

    fn list_attributes(&mut self, attributes: ListAttributes, special_uses: &[SpecialUse]) {
        let is_set = |(bit, _): &&(u16, &str)| attributes.bits() & bit != 0;
        let names = ListAttributes::NAMES.iter().filter(is_set).map(|(_, name)| *name);
        let uses = special_uses.iter().map(|special_use| special_use.attribute());
        for (index, name) in names.chain(uses).enumerate() {
            if index > 0 {
                self.out.push(b' ');
            }
            self.out.extend_from_slice(name.as_bytes());
        }
    }

    fn status_value(&mut self, value: &StatusValue) {
        let (name, number): (&[u8], u64) = match value {
            StatusValue::Messages(n) => (b"MESSAGES ", u64::from(*n)),
            StatusValue::Recent(n) => (b"RECENT ", u64::from(*n)),
            StatusValue::UidNext(n) => (b"UIDNEXT ", u64::from(*n)),
            StatusValue::UidValidity(n) => (b"UIDVALIDITY ", u64::from(*n)),
            StatusValue::Unseen(n) => (b"UNSEEN ", u64::from(*n)),
            StatusValue::Deleted(n) => (b"DELETED ", u64::from(*n)),
            StatusValue::Size(n) => (b"SIZE ", *n),
            StatusValue::HighestModSeq(mod_seq) => (b"HIGHESTMODSEQ ", mod_seq.0),
            StatusValue::AppendLimit(Some(n)) => (b"APPENDLIMIT ", *n),
            StatusValue::DeletedStorage(n) => (b"DELETED-STORAGE ", *n),
            StatusValue::AppendLimit(None) => {
                return self.out.extend_from_slice(b"APPENDLIMIT NIL");
            }
            // As in Dovecot, 32 hexadecimal digits. SOGo would keep quotes as part of the value.
            StatusValue::Guid(account, id) => {
                let item = format!("X-GUID {:016x}{:016x}", account.0, id.0);
                return self.out.extend_from_slice(item.as_bytes());
            }
            StatusValue::MailboxId(id) => {
                return self.out.extend_from_slice(format!("MAILBOXID ({id})").as_bytes());
            }
        };
        self.out.extend_from_slice(name);
        push_number(self.out, number);
    }

    fn hierarchy_separator(&mut self) {
        self.out.push(b' ');
        let mut buffer = [0; 4];
        let separator = self.separator.encode_utf8(&mut buffer);
        push_string(self.out, separator.as_bytes(), self.utf8);
    }

    /// Appends a mailbox name as an `astring`.
    fn mailbox(&mut self, name: &str) {
        // The empty name stands for the server (RFC 5464 §4.2), or for the root of the hierarchy.
        let naming = self.naming.filter(|_| !name.is_empty());
        let translated = naming.map(|naming| naming.client_name(name));
        let name = translated.as_deref().unwrap_or(name);
        // RFC 3501 §5.1.3: only these characters represent themselves.
        let is_plain = |b: u8| matches!(b, b' '..=b'~') && b != b'&';
        if self.utf8 || name.bytes().all(is_plain) {
            return push_astring(self.out, name.as_bytes(), self.utf8);
        }
        push_astring(self.out, &encoded(name), false);
    }

    /// Appends a mailbox name as a `string`, where the grammar permits no atom.
    fn quoted_mailbox(&mut self, name: &str) {
        if self.utf8 {
            return push_string(self.out, name.as_bytes(), true);
        }
        push_string(self.out, &encoded(name), false);
    }
}

fn encoded(name: &str) -> Vec<u8> {
    let mut wire = Vec::with_capacity(2 * name.len());
    utf7::encode(name, &mut wire);
    wire
}

#[cfg(test)]
mod tests {
    use mailrook_types::{MailboxId, ModSeq};

    use super::*;
    use crate::writer::tests::printed;

    #[test]
    fn lists_mailboxes() {
        let entry = |name| ListResponse { name, ..ListResponse::default() };
        let seen = printed(false, |w| {
            w.list(&entry("INBOX"));
            w.list(&entry(""));
            w.list(&entry("Tom & Jerry"));
            w.list(&ListResponse {
                attributes: ListAttributes::HAS_NO_CHILDREN | ListAttributes::SUBSCRIBED,
                special_uses: &[SpecialUse::Drafts],
                ..entry("Entwürfe")
            });
            w.list(&ListResponse {
                attributes: ListAttributes::NON_EXISTENT,
                child_subscribed: true,
                old_name: Some("a b"),
                ..entry("Foo")
            });
            w.lsub(ListAttributes::NO_SELECT, &[], "nil");
        });
        let lines = [
            "* LIST () \"/\" INBOX",
            "* LIST () \"/\" \"\"",
            "* LIST () \"/\" \"Tom &- Jerry\"",
            "* LIST (\\HasNoChildren \\Subscribed \\Drafts) \"/\" Entw&APw-rfe",
            "* LIST (\\NonExistent \\Noselect) \"/\" Foo (\"CHILDINFO\" (\"SUBSCRIBED\") \"OLDNAME\" (\"a b\"))",
            "* LSUB (\\Noselect) \"/\" \"nil\"",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
        let utf8 = printed(true, |w| w.list(&entry("Entwürfe & mehr")));
        assert_eq!(utf8, "* LIST () \"/\" \"Entwürfe & mehr\"\r\n");
    }

    #[test]
    fn tells_status() {
        let values = [
            StatusValue::Messages(231),
            StatusValue::HighestModSeq(ModSeq(7)),
            StatusValue::AppendLimit(None),
            StatusValue::AppendLimit(Some(5)),
            StatusValue::MailboxId(MailboxId(3).into()),
            StatusValue::Size(u64::MAX),
        ];
        let seen = printed(false, |w| {
            w.mailbox_status("blurdybloop", &values);
            w.mailbox_status("x", &[]);
        });
        assert_eq!(
            seen,
            "* STATUS blurdybloop (MESSAGES 231 HIGHESTMODSEQ 7 APPENDLIMIT NIL APPENDLIMIT 5 \
             MAILBOXID (m3) SIZE 18446744073709551615)\r\n* STATUS x ()\r\n"
        );
    }

    #[test]
    fn tells_rights() {
        let rights = |letters| Rights::parse(letters).unwrap();
        let seen = printed(false, |w| {
            w.acl("INBOX", []);
            let entries = [("bob@example.test", rights("lr")), ("anyone", rights("le"))];
            w.acl("Entw\u{fc}rfe", entries);
            w.my_rights("INBOX", rights(""));
            w.my_rights("INBOX", Rights::ALL);
            w.list_rights("INBOX", "bob", Rights::NONE, rights("lrk"));
            w.list_rights("a b", "alice", Rights::ALL, Rights::NONE);
        });
        let lines = [
            "* ACL INBOX",
            "* ACL Entw&APw-rfe bob@example.test lr anyone led",
            "* MYRIGHTS INBOX \"\"",
            "* MYRIGHTS INBOX lrswipkxteacd",
            "* LISTRIGHTS INBOX bob \"\" l r k c",
            "* LISTRIGHTS \"a b\" alice lrswipkxteacd",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
    }

    #[test]
    fn tells_annotations() {
        let seen = printed(false, |w| {
            w.metadata("", [("/shared/comment", Some(&b"Shared comment"[..]))]);
            let values = [
                ("/private/comment", Some(&b"a\r\nb"[..])),
                ("/private/x", None),
                ("/private/a b", Some(b"\0")),
            ];
            w.metadata("Entw\u{fc}rfe", values);
            w.metadata_changed("INBOX", ["/shared/comment", "/private/comment"]);
        });
        let lines = [
            "* METADATA \"\" (/shared/comment \"Shared comment\")",
            "* METADATA Entw&APw-rfe (/private/comment {4}",
            "a",
            "b /private/x NIL \"/private/a b\" ~{1}",
            "\0)",
            "* METADATA INBOX /shared/comment /private/comment",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
    }

    #[test]
    fn tells_quota_and_namespaces() {
        let storage = QuotaResource { name: "STORAGE", usage: 10, limit: 512 };
        let seen = printed(false, |w| {
            w.namespace(&[""], &[], &["Shared/"]);
            w.quota("", &[storage, QuotaResource { name: "MESSAGE", usage: 1, limit: 2 }]);
            w.quota_root("INBOX", &["", "other"]);
        });
        let lines = [
            "* NAMESPACE ((\"\" \"/\")) NIL ((\"Shared/\" \"/\"))",
            "* QUOTA \"\" (STORAGE 10 512 MESSAGE 1 2)",
            "* QUOTAROOT INBOX \"\" \"other\"",
            "",
        ];
        assert_eq!(seen, lines.join("\r\n"));
    }
}
