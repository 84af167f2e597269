//! Atomic file writes. Existing files are renamed, never deleted.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// Returns the first unused name for keeping an old file, such as `mailrook.toml.old`.
pub fn free_name(path: &Path) -> PathBuf {
    let named = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(match number {
            1 => ".old".to_owned(),
            number => format!(".old{number}"),
        });
        PathBuf::from(name)
    };
    let mut number = 1;
    while named(number).symlink_metadata().is_ok() {
        number += 1;
    }
    named(number)
}

/// Renames an existing file to a backup name.
pub fn put_aside(path: &Path) -> io::Result<()> {
    match fs::rename(path, free_name(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes an executable file, replacing the existing one.
pub fn write_program(path: &Path, text: &str) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    // Certbot runs every executable in its hook directory whose name does not end in "~".
    let mut file = tempfile::Builder::new().suffix("~").tempfile_in(folder)?;
    file.write_all(text.as_bytes())?;
    let permissions = fs::Permissions::from_mode(0o755);
    file.as_file().set_permissions(permissions)?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_put_aside_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("server.key");
        put_aside(&path).unwrap();
        for text in ["one", "two"] {
            fs::write(&path, text).unwrap();
            put_aside(&path).unwrap();
        }
        let read = |name| fs::read_to_string(folder.path().join(name)).unwrap();
        assert_eq!([read("server.key.old"), read("server.key.old2")], ["one", "two"]);
        assert!(!path.exists());
    }
}
