//! The file `founding`, next to a node's credentials: the ID of the founding to which the node is
//! committed, in hexadecimal.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::Path,
};

use mailrook_cluster::replace_file;

use crate::{FormationError, decision::FoundingId};

const FILE: &str = "founding";

pub(crate) fn load(folder: &Path) -> Result<Option<FoundingId>, FormationError> {
    let path = folder.join(FILE);
    let parse = |text: String| u64::from_str_radix(text.trim(), 16).map_err(io::Error::other);
    match fs::read_to_string(&path).and_then(parse) {
        Ok(id) => Ok(Some(FoundingId(id))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            Err(FormationError::Local(format!("cannot read {}: {error}", path.display())))
        }
    }
}

/// Refuses if the coordinator may rely on this node's commitment.
pub(crate) fn check_absent(folder: &Path) -> Result<(), FormationError> {
    if load(folder)?.is_none() {
        return Ok(());
    }
    Err(FormationError::Refused(format!(
        "this node is committed to a founding, which may have succeeded: start all founders. To \
         found a separate cluster, first delete {}",
        folder.join(FILE).display()
    )))
}

/// Durably replaces the commitment, or removes an existing one.
pub(crate) fn save(folder: &Path, founding: Option<FoundingId>) -> Result<(), FormationError> {
    let path = folder.join(FILE);
    let write = || -> io::Result<()> {
        let Some(FoundingId(id)) = founding else {
            fs::remove_file(&path)?;
            return File::open(folder)?.sync_all();
        };
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        File::open(folder.join(".."))?.sync_all()?;
        replace_file(&path, format!("{id:016x}\n").as_bytes())
    };
    write()
        .map_err(|error| FormationError::Local(format!("cannot write {}: {error}", path.display())))
}
