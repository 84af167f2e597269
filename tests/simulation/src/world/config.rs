//! Configuration files of the nodes.

use std::{fmt::Write, fs};

use super::{INTERNET, ROOT, site::Node};
use crate::plan::SitePlan;

/// File with the secret key of the backup.
pub const BACKUP_KEY: &str = "/proc/self/cwd/backup.key";

/// Certificate of all nodes, which the clients trust.
pub const CERTIFICATE: &str = "/proc/self/cwd/server.pem";

/// Directory that stands for the object storage.
pub const BUCKET: &str = "/proc/self/cwd/bucket";

/// Writes a node's file. `creates` allows a standalone server to start without data.
pub fn write(plan: &SitePlan, node: &Node, creates: bool) {
    let (name, address, disk) = (node.name(), node.address(), node.root());
    let SitePlan { shards, has_word_index, .. } = plan;
    let mut text = format!(
        r#"
hostname = "{name}.example.org"
data_dir = "{disk}/data"
tls.certificate = [{{ chain = "{CERTIFICATE}", key = "{ROOT}/server.key" }}]
dns = {{ servers = ["{INTERNET}"], dnssec = "off" }}
local.spool = "{disk}/spool"
login.trusted = ["{INTERNET}/32"]
memory.budget = "1GiB"
outgoing.ipv6 = false
search = {{ index = {has_word_index}, attachments = false }}
store.create = {creates}
store.shards = {shards}

listen.smtp = ["0.0.0.0:25"]
listen.submissions = ["0.0.0.0:465"]
listen.imaps = ["0.0.0.0:993"]
listen.pop3s = ["0.0.0.0:995"]
listen.https = ["0.0.0.0:443"]
"#
    );
    for unused in ["submission", "imap", "pop3", "managesieve", "http"] {
        let _ = writeln!(text, "listen.{unused} = []");
    }
    if plan.has_small_buffers {
        text += "store.log_max = \"64MiB\"\nstore.log_cache = \"1MiB\"\nstore.write_buffer = \"16MiB\"\n";
    }
    if plan.nodes > 1 {
        let _ = writeln!(
            text,
            r#"cluster = {{ name = "{name}", listen = ["0.0.0.0:7424"], advertise = "{address}:7424" }}"#
        );
    }
    if plan.has_backup {
        let key = fs::read_to_string(BACKUP_KEY).expect("the key has been generated");
        let public = key.split_whitespace().find(|word| word.starts_with("age1"));
        let public = public.expect("the file names its public key");
        let _ =
            writeln!(text, r#"backup = {{ to = "{BUCKET}/backup", recipients = ["{public}"] }}"#);
    }
    if plan.has_cold_tier {
        let _ = writeln!(
            text,
            r#"cold = {{ to = "{BUCKET}/cold", after = "1m", delete_after = "1m" }}"#
        );
    }
    fs::write(node.config_path(), text).expect("the working directory is writable");
}
