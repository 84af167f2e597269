//! Names that clients and other servers give to special-use mailboxes.

use crate::SpecialUse;

impl SpecialUse {
    /// Usual names of folders with a special use, in lower case, the most common first.
    pub const USUAL_NAMES: [(SpecialUse, &'static [&'static str]); 5] = [
        (SpecialUse::Archive, &["archive", "archives", "archiv", "archivo", "archivio", "archief"]),
        (
            SpecialUse::Drafts,
            &[
                "drafts",
                "draft",
                "entwürfe",
                "brouillons",
                "borradores",
                "bozze",
                "concepten",
                "rascunhos",
            ],
        ),
        (
            SpecialUse::Junk,
            &[
                "junk",
                "spam",
                "junk e-mail",
                "junk email",
                "junk-e-mail",
                "courrier indésirable",
                "correo no deseado",
                "posta indesiderata",
                "junk mail",
                "bulk mail",
                "spamverdacht",
                "indésirables",
                "pourriel",
                "ongewenste e-mail",
                "lixo eletrônico",
                "skräppost",
                "спам",
                "迷惑メール",
                "垃圾邮件",
            ],
        ),
        (
            SpecialUse::Sent,
            &[
                "sent",
                "sent items",
                "sent messages",
                "sent mail",
                "sent-mail",
                "gesendet",
                "gesendete elemente",
                "gesendete objekte",
                "envoyés",
                "éléments envoyés",
                "enviados",
                "elementos enviados",
                "posta inviata",
                "verzonden items",
            ],
        ),
        (
            SpecialUse::Trash,
            &[
                "trash",
                "deleted items",
                "deleted messages",
                "papierkorb",
                "gelöschte elemente",
                "corbeille",
                "éléments supprimés",
                "papelera",
                "cestino",
                "prullenbak",
                "lixeira",
                "gelöschte objekte",
                "elementos eliminados",
                "posta eliminata",
                "verwijderde items",
                "itens excluídos",
                "papperskorgen",
                "kosz",
                "корзина",
                "ゴミ箱",
                "已删除邮件",
            ],
        ),
    ];
}

impl crate::MailboxName {
    /// Returns the special use of the default mailbox that has this name, in any letter case.
    pub fn default_use(&self) -> Option<SpecialUse> {
        SpecialUse::parse(&format!("\\{self}"))
    }

    /// True for a name that clients give their own trash, at the top level or below INBOX.
    ///
    /// Replicas must agree on this, so the usual names of the trash never change.
    pub fn is_usual_trash(&self) -> bool {
        let name = self.as_str();
        let name = name.strip_prefix("INBOX/").unwrap_or(name).to_lowercase();
        let mut lists = SpecialUse::USUAL_NAMES.iter();
        lists.any(|(of, names)| *of == SpecialUse::Trash && names.contains(&name.as_str()))
    }

    /// True for the mailbox `trash`, for a client's own trash, and for their descendants.
    pub fn is_in_trash(&self, trash: Option<&Self>) -> bool {
        let levels = if self.as_str().starts_with("INBOX/") { 2 } else { 1 };
        let top = Vec::from_iter(self.as_str().split(Self::SEPARATOR).take(levels)).join("/");
        trash.is_some_and(|trash| self == trash || self.is_below(trash))
            || Self::parse(&top).is_ok_and(|top| top.is_usual_trash())
    }
}
