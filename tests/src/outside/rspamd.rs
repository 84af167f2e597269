//! Debian's rspamd with SPF, DKIM, DMARC, greylisting and Bayes alone, and its own Redis.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::sync::Arc;

use super::services::Services;
use crate::client::wire_error;
use crate::cluster::Space;
use crate::harness::ProcessTree;
use crate::peer::uid_of;

const REDIS_PORT: u16 = 6379;
const CHECK_PORT: u16 = 11333;
const LEARN_PORT: u16 = 11334;
/// Port for mail servers, which use milter.
pub const MILTER_PORT: u16 = 11332;
/// Top-level domains for rspamd: with the full list, and all languages, it takes a minute to start.
const DOMAINS: &str = "com\norg\nnet\nexample\ntest\n";
/// Timeout of an answer.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(60);

/// A running rspamd, on the loopback of its network.
pub struct Rspamd {
    services: Services,
}

/// Envelope of a message.
#[derive(Debug, Clone)]
pub struct Envelope<'a> {
    /// Address of the client.
    pub address: Ipv4Addr,
    /// Name in the client's EHLO.
    pub hello: &'a str,
    /// Sender of the message.
    pub from: &'a str,
    /// Recipient of the message.
    pub to: &'a str,
}

impl Rspamd {
    /// Starts rspamd and Redis with their data in this folder, and with this DNS server. Patterns
    /// that rspamd compiles once for a machine are cached in `compiled`.
    pub fn start(
        space: &Arc<Space>,
        folder: &Path,
        compiled: &Path,
        dns: Ipv4Addr,
    ) -> io::Result<Self> {
        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
        let data = folder.join("rspamd");
        for own in [&data, compiled] {
            fs::create_dir_all(own)?;
            chown(own, Some(uid_of("_rspamd")?), None)?;
        }
        let mut services = Services::new(space, folder)?;
        let mut redis = space.command("/usr/bin/redis-server");
        redis.args(["--bind", "127.0.0.1", "--port", &REDIS_PORT.to_string()]);
        redis.args(["--save", "", "--dir"]).arg(folder);
        services.launch(redis)?;
        services.wait_for(loopback(REDIS_PORT))?;
        fs::write(data.join("domains"), DOMAINS)?;
        let conf = folder.join("rspamd.conf");
        fs::write(&conf, configuration(&data, compiled, dns))?;
        let mut rspamd = space.command("/usr/bin/rspamd");
        rspamd.args(["-f", "-u", "_rspamd", "-g", "_rspamd", "-c"]);
        rspamd.arg(&conf);
        services.launch(rspamd)?;
        for port in [CHECK_PORT, LEARN_PORT, MILTER_PORT] {
            services.wait_for(loopback(port))?;
        }
        Ok(Self { services })
    }

    /// Processes of both.
    pub fn processes(&self) -> ProcessTree {
        self.services.processes()
    }

    /// Result for a message, in JSON. The request comes from the calling thread's network.
    pub fn check(envelope: &Envelope, message: &[u8]) -> io::Result<String> {
        let Envelope { address, hello, from, to } = envelope;
        let more = format!("IP: {address}\r\nHelo: {hello}\r\nFrom: {from}\r\nRcpt: {to}\r\n");
        post(CHECK_PORT, "/checkv2", &more, message)
    }

    /// Trains Bayes with messages, from the calling thread's network.
    pub fn learn<'a>(is_spam: bool, messages: impl Iterator<Item = &'a [u8]>) -> io::Result<()> {
        let path = if is_spam { "/learnspam" } else { "/learnham" };
        for message in messages {
            post(LEARN_PORT, path, "", message)?;
        }
        Ok(())
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Sends one HTTP request, as rspamd closes the connection after each answer.
fn post(port: u16, path: &str, more: &str, body: &[u8]) -> io::Result<String> {
    let mut stream = TcpStream::connect(loopback(port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{more}Content-Length: {length}\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat())?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    // 208: the message was learnt before.
    match answer.split(' ').nth(1) {
        Some("200" | "208") => Ok(answer),
        _ => Err(wire_error(format!("rspamd said {answer:?}"))),
    }
}

fn configuration(data: &Path, compiled: &Path, dns: Ipv4Addr) -> String {
    let (data, compiled) = (data.display(), compiled.display());
    format!(
        r#"options {{
    filters = "dkim";
    tempdir = "{data}"; cache_file = "{data}/cache"; dynamic_conf = "{data}/dynamic"; history_file = "{data}/history";
    control_socket = "{data}/control.sock mode=0600"; rrd = "{data}/rrd"; stats_file = "{data}/stats"; hs_cache_dir = "{compiled}/";
    url_tld = "{data}/domains";
    # Every client counts as foreign.
    local_addrs = ["192.0.2.255"];
    explicit_modules = ["settings"];
    dns {{ nameserver = ["{dns}:53:1"]; timeout = 1s; sockets = 16; retransmits = 5; }}
}}
logging {{ type = "file"; filename = "{data}/log"; level = "error"; }}
worker "normal" {{ bind_socket = "127.0.0.1:{CHECK_PORT}"; count = 2; }}
worker "controller" {{ bind_socket = "127.0.0.1:{LEARN_PORT}"; count = 1; secure_ip = "127.0.0.1"; }}
worker "rspamd_proxy" {{
    bind_socket = "127.0.0.1:{MILTER_PORT}"; milter = yes; timeout = 120s; count = 1;
    upstream "local" {{ default = yes; hosts = "127.0.0.1:{CHECK_PORT}"; }}
}}
.include "$CONFDIR/metrics.conf"
# All mail has to come a second time, whatever its score: the greylist is asked about each.
actions {{ reject = 1000; add_header = 900; greylist = -900; }}
.include "$CONFDIR/groups.conf"
lang_detection {{ languages = "{compiled}"; }}
redis {{ servers = "127.0.0.1:{REDIS_PORT}"; }}
spf {{ spf_cache_size = 2k; spf_cache_expire = 1d; }}
dkim {{ dkim_cache_size = 2k; dkim_cache_expire = 1d; time_jitter = 6h; }}
dmarc {{ }}
greylist {{ expire = 1d; timeout = 1s; ipv4_mask = 24; }}
classifier "bayes" {{
    tokenizer {{ name = "osb"; }}
    new_schema = true; min_tokens = 11; min_learns = 100; backend = "redis"; servers = "127.0.0.1:{REDIS_PORT}";
    statfile {{ symbol = "BAYES_HAM"; spam = false; }}
    statfile {{ symbol = "BAYES_SPAM"; spam = true; }}
}}
modules {{ path = "${{PLUGINSDIR}}/dmarc.lua"; path = "${{PLUGINSDIR}}/greylist.lua"; path = "${{PLUGINSDIR}}/spf.lua"; }}
"#
    )
}
