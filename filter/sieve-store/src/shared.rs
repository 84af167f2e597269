//! Scripts of the site and of domains. Those named [`BEFORE`] and [`AFTER`] run before and after
//! every user's script; the site's other scripts are for `include :global` (RFC 6609).

use mailrook_shared_state::DecodeError;
use mailrook_store_api::{
    DirectoryCalls, StoreError,
    meta::{
        PolicySubject, SETTING_SHARED_SCRIPTS_VERSION, SHARED_SCRIPT_BYTES_MAX, meta_command,
        meta_query,
    },
};
use mailrook_types::Domain;

use crate::{Diagnostic, SharedScript, SieveError, SieveStore, check_script_name};

/// Name of the site's or a domain's script that runs before the user's.
pub const BEFORE: &str = "before";

/// Name of the site's or a domain's script that runs after the user's.
pub const AFTER: &str = "after";

impl SieveStore {
    /// Returns a number that changes with every change of a site or domain script; zero if there
    /// has never been one. This is a local read under the node's directory lease. Scripts read
    /// afterwards are at least as new, and may be cached with this number as the key.
    pub async fn shared_version(&self) -> Result<u64, StoreError> {
        let value = self.directory.setting(SETTING_SHARED_SCRIPTS_VERSION);
        let Some(value) = value.await? else {
            return Ok(0);
        };
        let bytes = value
            .try_into()
            .map_err(|_| DecodeError::Invalid("version of the shared Sieve scripts"))?;
        Ok(u64::from_be_bytes(bytes))
    }

    /// Reads all scripts of a domain, or of the site, ascending by name. This queries the
    /// directory's leader.
    pub async fn shared_scripts(
        &self,
        domain: Option<&Domain>,
    ) -> Result<Vec<SharedScript>, StoreError> {
        self.directory.read(meta_query::shared_scripts(domain.cloned())).await
    }

    /// Checks and stores a script of a domain, or of the site, and returns its warnings.
    pub async fn put_shared(
        &self,
        domain: Option<&Domain>,
        name: &str,
        text: &[u8],
    ) -> Result<Vec<Diagnostic>, SieveError> {
        check_script_name(name)?;
        if domain.is_some() && name != BEFORE && name != AFTER {
            let problem = "a domain's script must be named \"before\" or \"after\"";
            return Err(SieveError::InvalidName(problem));
        }
        let is_miscased = |special: &str| name != special && name.eq_ignore_ascii_case(special);
        if is_miscased(BEFORE) || is_miscased(AFTER) {
            let problem =
                "write \"before\" and \"after\" in lower case, or the script will not run";
            return Err(SieveError::InvalidName(problem));
        }
        if text.len() > SHARED_SCRIPT_BYTES_MAX {
            return Err(SieveError::TooLarge(SHARED_SCRIPT_BYTES_MAX as u64));
        }
        let script = self.compile_unrestricted(text).await?;
        let mut warnings = self.check_includes(None, &script).await?;
        warnings.extend_from_slice(script.warnings());
        let owner = domain.cloned().map_or(PolicySubject::Site, PolicySubject::Domain);
        let save = Box::pin(self.write_shared(domain, name, Some(text.to_vec())));
        warnings.extend(self.save_with_names(owner, text, save).await?.1);
        Ok(warnings)
    }

    /// Deletes a script of a domain, or of the site.
    pub async fn delete_shared(
        &self,
        domain: Option<&Domain>,
        name: &str,
    ) -> Result<(), SieveError> {
        let scripts = self.shared_scripts(domain).await?;
        if !scripts.iter().any(|script| script.name == name) {
            return Err(SieveError::NoSuchScript);
        }
        self.write_shared(domain, name, None).await
    }

    async fn write_shared(
        &self,
        domain: Option<&Domain>,
        name: &str,
        text: Option<Vec<u8>>,
    ) -> Result<(), SieveError> {
        let put = meta_command::put_shared_script(domain.cloned(), name.to_owned(), text);
        let outcome = self.directory.write(put).await?;
        outcome.map_err(|refusal| SieveError::Refused(refusal.to_string()))
    }
}
