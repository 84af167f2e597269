//! Commands that store and remove site-wide and per-domain Sieve scripts.

use mailrook_kv::KvError;
use mailrook_types::Domain;

use super::{CommandHandler, HandlerResult, limit};
use crate::{
    MetaReply, SETTING_SHARED_SCRIPTS_VERSION, SHARED_SCRIPT_BYTES_MAX, SHARED_SCRIPTS_BYTES_MAX,
    SHARED_SCRIPTS_MAX, SharedScript, key,
    tables::{delete, put},
};

impl CommandHandler<'_, '_> {
    pub(super) fn put_shared_script(
        &mut self,
        domain: Option<&Domain>,
        name: String,
        text: Option<Vec<u8>>,
    ) -> HandlerResult {
        if let Some(domain) = domain {
            self.require_primary_domain(domain)?;
        }
        let key = key::shared_script(domain, &name);
        match text {
            Some(text) => {
                let script = SharedScript { name, text };
                let mut others = self.tables().shared_scripts(domain)?;
                others.retain(|other| other.name != script.name);
                let size = |script: &SharedScript| script.name.len() + script.text.len();
                if script.text.len() > SHARED_SCRIPT_BYTES_MAX
                    || others.len() >= SHARED_SCRIPTS_MAX
                    || others.iter().chain([&script]).map(size).sum::<usize>()
                        > SHARED_SCRIPTS_BYTES_MAX
                {
                    return Err(limit(format!(
                        "the site or a domain has at most {SHARED_SCRIPTS_MAX} scripts of \
                         {SHARED_SCRIPT_BYTES_MAX} bytes, and {SHARED_SCRIPTS_BYTES_MAX} bytes in total"
                    )));
                }
                put(self.view, key, &script);
            }
            None => delete(self.view, key),
        }
        self.renew_shared_scripts_version()?;
        Ok(MetaReply::Done)
    }

    /// Deletes the scripts of a domain that is being removed.
    pub(super) fn remove_shared_scripts(&mut self, domain: &Domain) -> Result<(), KvError> {
        for script in self.tables().shared_scripts(Some(domain))? {
            delete(self.view, key::shared_script(Some(domain), &script.name));
            self.renew_shared_scripts_version()?;
        }
        Ok(())
    }

    /// Derives the version from the directory's revision, which does not repeat after a recovery.
    fn renew_shared_scripts_version(&mut self) -> Result<(), KvError> {
        let version = self.tables().counter(key::REVISION)? + 1;
        let value = version.to_be_bytes().to_vec();
        put(self.view, key::setting(SETTING_SHARED_SCRIPTS_VERSION), &value);
        Ok(())
    }
}
