//! Reads scripts and messages as editors and mail clients save them, and writes the results.

use std::{
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use mailrook_sieve::{CompileErrors, CompileOptions, Script, ScriptRef, compile};
use mailrook_types::Address;

use super::report::{Effect, Problem};
use crate::message_files;

/// Keywords that appear in the names of the files written to the `--out` directory.
const FILE_KINDS: [&str; 7] =
    ["keep", "fileinto", "redirect", "reject", "ereject", "vacation", "notify"];

/// Result of compiling a script.
type Compiled = Result<Arc<Script>, CompileErrors>;

pub(super) fn load_script(path: &Path) -> Result<Compiled, Problem> {
    let source = fs::read(path).map_err(|error| Problem::in_file(path, &error))?;
    Ok(compile(&source, &CompileOptions::default()).map(Arc::new))
}

/// Lists the senders that the webmail's rules block, in a script or one that it includes.
pub(super) fn blocked_senders(path: &Path, script: &Script, directory: &Path) -> Vec<Address> {
    let personal = script.includes().iter().filter(|it| !it.global);
    let paths = personal.filter_map(|it| find_included(directory, it)).chain([path.to_owned()]);
    let texts = paths.filter_map(|path| fs::read(path).ok());
    texts.flat_map(|text| mailrook_sieve_store::blocked_senders(&text)).collect()
}

pub(super) fn load_included(
    directory: &Path,
    reference: &ScriptRef,
) -> Result<Option<Compiled>, Problem> {
    find_included(directory, reference).map(|path| load_script(&path)).transpose()
}

/// Finds an included script as `NAME.sieve` or `NAME`. For `:global`, searches the subdirectory
/// `global` first.
fn find_included(directory: &Path, reference: &ScriptRef) -> Option<PathBuf> {
    let name = &reference.name;
    // A script must not read files outside the directory.
    if name.contains('/') {
        return None;
    }
    let global = reference.global.then(|| directory.join("global"));
    let directories = global.into_iter().chain([directory.to_owned()]);
    directories
        .flat_map(|place| [place.join(format!("{name}.sieve")), place.join(name)])
        .find(|path| path.is_file())
}

/// Returns the message as SMTP would carry it: with CRLF, and without a BOM or an mbox `From` line.
pub(super) fn load_message(path: &Path, warnings: &mut Vec<Problem>) -> Result<Vec<u8>, Problem> {
    let mut file = Vec::new();
    let read = match path == Path::new("-") {
        true => io::stdin().read_to_end(&mut file),
        false => fs::File::open(path).and_then(|mut opened| opened.read_to_end(&mut file)),
    };
    read.map_err(|error| Problem::in_file(path, &error))?;
    let messages =
        message_files::messages(&file, None).map_err(|why| Problem::in_file(path, &why))?;
    let Some(first) = messages.first() else {
        return Err(Problem::in_file(path, &"the file is empty"));
    };
    if messages.len() > 1 {
        let text = format!("testing only the first of {} messages", messages.len());
        warnings.push(Problem::in_file(path, &text));
    }
    let mut message = Vec::with_capacity(first.len());
    for line in first.split_inclusive(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        message.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line));
        message.extend_from_slice(b"\r\n");
    }
    Ok(message)
}

/// Writes the resulting messages to files such as `01-fileinto.eml`. Files from an earlier run are
/// removed first, because they would be mistaken for results of this run.
pub(super) fn write_messages(directory: &Path, effects: &mut [Effect]) -> Result<(), Problem> {
    let mut write = || -> io::Result<()> {
        fs::create_dir_all(directory)?;
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(is_result_file) {
                fs::remove_file(entry.path())?;
            }
        }
        for (index, effect) in effects.iter_mut().enumerate() {
            if let Some(content) = &effect.content {
                let path = directory.join(format!("{:02}-{}.eml", index + 1, effect.action));
                fs::write(&path, content)?;
                effect.file = Some(path.display().to_string());
            }
        }
        Ok(())
    };
    write().map_err(|error| Problem::in_file(directory, &error))
}

fn is_result_file(name: &str) -> bool {
    let parts = name.strip_suffix(".eml").and_then(|stem| stem.split_once('-'));
    parts.is_some_and(|(number, kind)| {
        number.len() == 2 && number.parse::<u8>().is_ok() && FILE_KINDS.contains(&kind)
    })
}
