//! Generated configuration files, written to disk or printed.

use std::{fmt::Write, fs, os::unix::fs::PermissionsExt, path::Path};

use serde::Serialize;

use super::plan::AddressPlan;
use crate::{CliError, Context};

/// Marker in each generated file, which allows a later run to overwrite it.
const MARK: &str = "Written by `mailrook cluster vip config`";

/// Marker in the files that releases up to 0.5.0 generated.
const OLD_MARK: &str = "Written by `mailrook vip config`";

/// A generated file.
#[derive(Debug, Serialize)]
pub struct OutputFile {
    /// Installation path.
    pub path: &'static str,
    /// File contents.
    pub text: String,
    /// True if the file is executable.
    pub is_program: bool,
}

/// Generated files, with the commands to run once they are installed.
#[derive(Debug, Serialize)]
pub struct OutputFiles {
    /// The files.
    pub files: Vec<OutputFile>,
    /// Shell commands that start the service.
    pub start: &'static str,
}

/// Returns the header comment for the generated files, which states how they were generated, the
/// node that they are for, and the failover order of each address.
pub fn about(plan: &AddressPlan, start: &str) -> String {
    let mut text = format!(
        "# {MARK} for {own}. Each node needs its own file:\n# run the same command on the other \
         nodes.\n#\n# Each virtual IP is held by the first ready node in its list:\n",
        own = plan.own_node().in_words(),
    );
    for group in &plan.groups {
        let addresses: Vec<String> = group.addresses().map(|one| one.ip.to_string()).collect();
        let nodes = group.order.iter().map(|node| plan.nodes[*node].in_words());
        let nodes: Vec<String> = nodes.collect();
        // Writing to a string does not fail.
        let _ = writeln!(text, "#   {}: {}", addresses.join(" and "), nodes.join(", "));
    }
    let _ = writeln!(
        text,
        "#\n# Firewalls must allow IP protocol 112 between the nodes. To start the service:\n#   {start}"
    );
    text
}

/// Writes the files to a path, or prints them.
pub fn write(output: &OutputFiles, to: Option<&Path>, context: &Context) -> Result<(), CliError> {
    let Some(to) = to else {
        context.output.print(output, || printed(&output.files));
        return Ok(());
    };
    let is_folder = to.is_dir() || output.files.len() > 1;
    let mut written = Vec::new();
    for file in &output.files {
        let name = Path::new(file.path).file_name().unwrap_or_default();
        let path = if is_folder { to.join(name) } else { to.to_owned() };
        save(file, &path).map_err(CliError::Refused)?;
        written.push(path.display().to_string());
    }
    context.output.print(&serde_json::json!({ "written": written, "start": output.start }), || {
        let lines = output.files.iter().zip(&written).map(|(file, path)| {
            match Path::new(path) == Path::new(file.path) {
                true => format!("Wrote {path}\n"),
                false => format!("Wrote {path}; install it as {}\n", file.path),
            }
        });
        format!("{}To start the service: {}", lines.collect::<String>(), output.start)
    });
    Ok(())
}

fn save(file: &OutputFile, path: &Path) -> Result<(), String> {
    let failed = |error| format!("cannot write {}: {error}", path.display());
    let is_generated = |text: &str| text.contains(MARK) || text.contains(OLD_MARK);
    if fs::read(path).is_ok_and(|old| !is_generated(&String::from_utf8_lossy(&old))) {
        return Err(format!(
            "{} already exists, and was not written by this command; move it away, or print to \
             standard output and merge by hand",
            path.display()
        ));
    }
    if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        fs::create_dir_all(folder).map_err(failed)?;
    }
    fs::write(path, &file.text).map_err(failed)?;
    let mode = if file.is_program { 0o755 } else { 0o644 };
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(failed)
}

/// Returns a single file verbatim, or a shell script that writes several files.
fn printed(files: &[OutputFile]) -> String {
    if let [file] = files {
        return file.text.clone();
    }
    let write = |file: &OutputFile| {
        let OutputFile { path, text, .. } = file;
        let mode = if file.is_program { 755 } else { 644 };
        format!("cat > {path} <<'END OF FILE'\n{text}END OF FILE\nchmod {mode} {path}\n")
    };
    let all: Vec<String> = files.iter().map(write).collect();
    format!(
        "# Run this script as root to write {} files.\nset -e\n\n{}",
        files.len(),
        all.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn file(text: &str) -> OutputFile {
        OutputFile { path: "/etc/x.conf", text: format!("# {MARK}\n{text}"), is_program: true }
    }

    #[test]
    fn only_own_files_are_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/x.conf");
        save(&file("one"), &path).unwrap();
        save(&file("two"), &path).unwrap();
        assert!(fs::read_to_string(&path).unwrap().ends_with("two"));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o755);
        fs::write(&path, "# Written by `mailrook vip config` for node1.").unwrap();
        save(&file("two"), &path).unwrap();
        fs::write(&path, "of somebody else").unwrap();
        assert!(save(&file("three"), &path).unwrap_err().contains("already exists"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "of somebody else");
    }

    #[test]
    fn several_files_make_a_script() {
        let text = printed(&[file("one\n"), file("two\n")]);
        assert_eq!(text.matches("cat > /etc/x.conf <<'END OF FILE'\n").count(), 2);
        assert_eq!(printed(&[file("one\n")]), format!("# {MARK}\none\n"));
    }
}
