//! `mailrook config adopt`
//!
//! The settings are stored before the file loses them, so an interrupted run can be repeated.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
};

use mailrook_admin_api::{
    AdminRequest, NodeSettingsInfo, SettingChange, SettingsOutcome, SettingsRequest,
};
use mailrook_config::{Adoption, LocalOrigin, SiteSettingChange, SiteSettings};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{
    Consent,
    change::{difference, refusal, replace, review, summary},
    values_of,
};
use crate::{CliError, Context};

pub(super) fn run(consent: &Consent, context: &Context) -> Result<(), CliError> {
    let (path, export) = (context.config_path(), context.send(SettingsRequest::export())?);
    let original = fs::read(path).unwrap_or_default();
    let (source, mut site) = (context.source_with(&export)?, values_of(&export));
    let Adoption { added, conflicts, mut kept, removed, text } =
        source.adopt(&site).map_err(CliError::Refused)?;
    if !conflicts.is_empty() {
        let line =
            |SiteSettingChange { name, old, new }| difference(&SettingChange { name, old, new });
        return Err(CliError::Refused(format!(
            "the cluster has other values, so nothing was changed. From the cluster's to the \
             file's:\n{}Remove them from the file, store them with `mailrook config set`, or list \
             them in cluster.may_differ.",
            conflicts.into_iter().map(line).collect::<String>()
        )));
    }
    for (name, origin) in source.origins() {
        let is_listed = kept.iter().any(|(listed, _)| *listed == name);
        if SiteSettings::knows(&name) && matches!(origin, LocalOrigin::Variable(_)) && !is_listed {
            kept.push((name, format!("{origin} sets it")));
        }
    }
    site.merge(added);
    let mut outcome = replace(&export, &site, true, context)?;
    outcome.warnings.extend(side_effects(&outcome));
    let (mut copy, shown) = (None, path.display());
    if !removed.is_empty() {
        let cannot_write = |error: io::Error| {
            CliError::Refused(format!(
                "cannot replace {shown}: {error}. Run this as root; if the file is mounted or \
                 generated, use `mailrook config set`, and remove the settings at its source."
            ))
        };
        let prepare = || Replacement::prepare(path, &text).map_err(cannot_write);
        // Only a trial: no file may be left behind if the question is interrupted.
        if !consent.dry_run {
            drop(prepare()?);
        }
        let question = format!("Move {} from {shown} to the cluster?", removed.join(", "));
        review(&outcome, &question, consent, context)?;
        if !consent.dry_run {
            let warnings = outcome.warnings;
            outcome = SettingsOutcome { warnings, ..replace(&export, &site, false, context)? };
            if let Some(why) = refusal(&outcome) {
                return Err(CliError::Refused(format!("{shown} is unchanged, because {why}")));
            }
            copy = Some(prepare()?.commit(&original).map_err(cannot_write)?);
        }
    }
    // Also if an earlier run was interrupted just before this step.
    let reloaded = (!consent.dry_run).then(|| context.send(AdminRequest::reload()));
    // Until now, this node overrode what it has adopted.
    if copy.is_some() && matches!(reloaded, Some(Ok(_))) {
        let export = context.send(SettingsRequest::export())?;
        outcome.nodes = replace(&export, &values_of(&export), true, context)?.nodes;
    }
    let mut value = json!(outcome);
    value["dry_run"] = json!(consent.dry_run);
    value["adopted"] = json!(removed);
    value["kept"] = kept.iter().map(|(name, why)| json!({"name": name, "reason": why})).collect();
    value["copy"] = json!(copy.as_ref().map(|copy| copy.to_string_lossy()));
    context.output.print(&value, || {
        let names = removed.join(", ");
        let mut text = match &copy {
            _ if removed.is_empty() => format!("{shown} has no site settings to adopt.\n"),
            None => format!("Would adopt {names}.\n"),
            Some(copy) => {
                format!(
                    "{}Adopted {names}. The old file is {}.\n",
                    summary(&outcome),
                    copy.display()
                )
            }
        };
        text.extend(kept.iter().map(|(name, why)| format!("{name} stays on this node: {why}.\n")));
        text
    });
    reloaded.transpose().map(drop)
}

/// Names the nodes that are not known to have their own value of an adopted setting.
fn side_effects(trial: &SettingsOutcome) -> Vec<String> {
    let of_node = |NodeSettingsInfo { node, overrides, .. }: &NodeSettingsInfo| {
        let names = trial.changes.iter().map(|change| change.name.as_str());
        let names =
            Vec::from_iter(names.filter(|name| !overrides.iter().any(|it| it.name == *name)));
        (!names.is_empty()).then(|| format!("this may change {} on {node}", names.join(", ")))
    };
    trial.nodes.iter().filter_map(of_node).collect()
}

/// New content of a file, and a link to its old content. Dropping it removes both.
struct Replacement {
    /// The file itself, if the configured path is a symbolic link.
    path: PathBuf,
    new: NamedTempFile,
    old: NamedTempFile<()>,
}

impl Replacement {
    fn prepare(path: &Path, text: &str) -> io::Result<Replacement> {
        let path = fs::canonicalize(path)?;
        let (present, folder) = (fs::metadata(&path)?, path.parent().unwrap_or(Path::new("/")));
        if present.permissions().readonly() {
            return Err(io::Error::other("the file is read-only"));
        }
        // This fails for a mount point, as the rename would.
        let old = tempfile::Builder::new().make_in(folder, |link| fs::hard_link(&path, link))?;
        let mut new = NamedTempFile::new_in(folder)?;
        new.write_all(text.as_bytes())?;
        fchown(new.as_file(), Some(present.uid()), Some(present.gid()))?;
        new.as_file().set_permissions(present.permissions())?;
        new.as_file().sync_all()?;
        Ok(Replacement { path, new, old })
    }

    /// Replaces the file, and returns the name of the old one: the first free one of `.old`,
    /// `.old2` and so on.
    fn commit(self, expected: &[u8]) -> io::Result<PathBuf> {
        if fs::read(&self.path)? != expected {
            return Err(io::Error::other("the file has changed meanwhile"));
        }
        let mut number = 1;
        let copy = loop {
            let mut name = self.path.clone().into_os_string();
            name.push(if number == 1 { ".old".to_owned() } else { format!(".old{number}") });
            match fs::hard_link(self.old.path(), &name) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
                linked => break linked.map(|()| PathBuf::from(name))?,
            }
        };
        self.new.persist(&self.path)?;
        File::open(self.path.parent().unwrap_or(Path::new("/")))?.sync_all()?;
        Ok(copy)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn replacement_keeps_the_link_the_mode_and_every_copy() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name| folder.path().join(name);
        let set_mode = |mode| fs::set_permissions(at("file"), fs::Permissions::from_mode(mode));
        let replace =
            |old: &str, new| Replacement::prepare(&at("link"), new)?.commit(old.as_bytes());
        fs::write(at("file"), "one").unwrap();
        symlink("file", at("link")).unwrap();
        set_mode(0o440).unwrap();
        assert!(replace("one", "two").unwrap_err().to_string().contains("read-only"));
        set_mode(0o640).unwrap();
        replace("one", "two").unwrap();
        assert!(replace("one", "lost").unwrap_err().to_string().contains("has changed"));
        replace("two", "three").unwrap();

        let texts =
            ["file.old", "file.old2", "file"].map(|name| fs::read_to_string(at(name)).unwrap());
        assert_eq!(texts, ["one", "two", "three"]);
        assert_eq!(fs::metadata(at("file")).unwrap().mode() & 0o777, 0o640);
        assert!(at("link").is_symlink());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 4);
    }
}
