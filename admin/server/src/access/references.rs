//! Descriptions of what refers to an account, an alias or a domain, and who may see them.

use mailrook_admin_api::DependentSettings;
use mailrook_store_api::{AccountDirectory, StoreError};

use super::DomainScope;

/// Replacement for the descriptions that a caller may not see.
const HIDDEN: &str = "other settings may be involved; a site administrator can see them";

/// Description of something that refers to an account, an alias or a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub kind: ReferenceKind,
    pub text: String,
}

/// Kind of thing that a [`Reference`] describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceKind {
    /// A setting, grant or share. The text names its owner and its target.
    Setting,
    /// A forwarding or redirect. The text names its owner and its target.
    Forwarding,
    /// Queued mail for the address or domain.
    QueuedMail,
    /// An access rule. The text does not name its owner.
    Rule,
    /// A journal, which is always the site's.
    Journal,
    /// Anything else, such as the site's configuration.
    Other,
}

impl ReferenceKind {
    pub(crate) fn with(self, text: String) -> Reference {
        Reference { kind: self, text }
    }
}

/// [`DependentSettings`] before they are narrowed to a caller's scope.
#[derive(Default)]
pub(crate) struct Dependents {
    pub attached: Vec<Reference>,
    pub mentions: Vec<Reference>,
    pub following: Vec<Reference>,
}

impl DomainScope {
    /// Returns the descriptions that the caller may see.
    pub(crate) async fn visible_dependents(
        &self,
        directory: &dyn AccountDirectory,
        found: Dependents,
    ) -> Result<DependentSettings, StoreError> {
        let attached = self.visible_references(directory, found.attached).await?;
        let mentions = self.visible_references(directory, found.mentions).await?;
        let following = found.following.into_iter().map(|reference| reference.text);
        let following = following.filter(|text| mentions.contains(text)).collect();
        Ok(DependentSettings { attached, mentions, following })
    }

    /// Returns the descriptions that the caller may see, and one line that notes any others.
    pub(crate) async fn visible_references(
        &self,
        directory: &dyn AccountDirectory,
        references: Vec<Reference>,
    ) -> Result<Vec<String>, StoreError> {
        use ReferenceKind::{Forwarding, QueuedMail, Setting};
        let (count, mut lines) = (references.len(), Vec::new());
        for Reference { kind, text } in references {
            let names_owners = matches!(kind, Setting | Forwarding | QueuedMail);
            if self.is_site() || (names_owners && !self.mentions_foreign(directory, &text).await?) {
                lines.push(text);
            }
        }
        if lines.len() < count {
            lines.push(HIDDEN.to_owned());
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;
    use serde_json::json;

    use super::{ReferenceKind::*, *};

    #[tokio::test]
    async fn kind_of_a_reference_decides_who_sees_it_whatever_its_words() {
        let directory = MemoryCluster::new();
        let grant = serde_json::from_value(json!({"role": "domain", "domains": ["own.test"]}));
        let tenant = DomainScope::read(&directory, &grant.unwrap()).await.unwrap();
        let own = "rule of thumb has the rights lr to the journal of Ann";
        let found = vec![
            Rule.with("reworded rule".to_owned()),
            Setting.with(own.to_owned()),
            Journal.with("reworded journal".to_owned()),
            Other.with("new setting".to_owned()),
        ];
        let visible = tenant.visible_references(&directory, found.clone()).await.unwrap();
        assert_eq!(visible, [own, HIDDEN]);
        let all = DomainScope::SITE.visible_references(&directory, found.clone()).await.unwrap();
        assert_eq!(all, Vec::from_iter(found.into_iter().map(|reference| reference.text)));
    }
}
