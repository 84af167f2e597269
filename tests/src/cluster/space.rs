//! A network and a mount namespace without a name, kept alive by a process of the test.
//!
//! This process is a `cat` that waits for the end of its input. However the test ends, the pipe
//! closes, `cat` ends, and with the last process in it the namespace vanishes with its interfaces,
//! rules and mounts. Nothing has a name, so nothing can be left behind.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use rustix::process::geteuid;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::client::set_server;

/// A network and a mount namespace.
pub struct Space {
    holder: Child,
    network: File,
    server: Ipv4Addr,
}

impl Space {
    /// Makes both namespaces. The error names the missing permission.
    pub fn new() -> io::Result<Self> {
        if !geteuid().is_root() {
            return Err(refused("[skip: needs root]"));
        }
        let mut holder = Command::new("unshare")
            .args(["--net", "--mount", "--propagation", "private", "--"])
            .args(["sh", "-c", "ip link set lo up && echo ready && exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|e| refused(&format!("unshare: {e}")))?;
        let mut line = String::new();
        if let Some(stdout) = holder.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        if line.trim() != "ready" {
            let said = holder.wait_with_output()?.stderr;
            return Err(refused(String::from_utf8_lossy(&said).trim()));
        }
        let network = File::open(format!("/proc/{}/ns/net", holder.id()))?;
        Ok(Self { holder, network, server: Ipv4Addr::LOCALHOST })
    }

    /// Sets the server of the clients that enter it, in place of the one at its loopback address.
    pub fn set_server(&mut self, server: Ipv4Addr) {
        self.server = server;
    }

    /// Process ID for `nsenter` and `ip link set … netns`.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Command that runs in both namespaces. It replaces itself with the program, which so has its
    /// process ID.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--target={}", self.pid()))
            .args(["--net", "--mount", "--"])
            .arg(program);
        command
    }

    /// Runs a command to its end; the error of a failed one quotes its output.
    pub fn run(&self, words: &[&str]) -> io::Result<String> {
        let (program, arguments) =
            words.split_first().ok_or_else(|| io::Error::other("no command"))?;
        let output = self.command(program).args(arguments).stdin(Stdio::null()).output()?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("`{}`: {}", words.join(" "), said.trim())))
    }

    /// Path of a file inside, as seen from other namespaces.
    pub fn path(&self, inside: &Path) -> PathBuf {
        let inside = inside.strip_prefix("/").unwrap_or(inside);
        PathBuf::from(format!("/proc/{}/root", self.pid())).join(inside)
    }

    /// Moves the calling thread into the network: the `127.0.0.1` of its new sockets is the node's,
    /// and its clients use the network's server. For threads that are started for this; the only
    /// way out is into another namespace.
    pub fn enter(&self) -> io::Result<()> {
        let network = Some(LinkNameSpaceType::Network);
        move_into_link_name_space(self.network.as_fd(), network)?;
        set_server(self.server);
        Ok(())
    }

    /// Runs a function in a thread whose sockets belong to this network.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let entered = || self.enter().map(|()| work());
        thread::scope(|scope| match scope.spawn(entered).join() {
            Ok(done) => done,
            Err(panic) => std::panic::resume_unwind(panic),
        })
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

fn refused(why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::PermissionDenied,
        format!(
            "the fault tests need network namespaces, and this machine gives none ({why}): run them as root, in a container with \
             CAP_SYS_ADMIN and CAP_NET_ADMIN (--privileged), with iproute2 and util-linux installed"
        ),
    )
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    #[ignore = "needs --system"]
    fn each_network_namespace_has_its_own_loopback() {
        let (one, two) = (Space::new().unwrap(), Space::new().unwrap());
        let listen = || TcpListener::bind("127.0.0.1:143").unwrap();
        let (first, _second) = (one.within(listen).unwrap(), two.within(listen).unwrap());
        let connect = || TcpStream::connect("127.0.0.1:143").map(drop);
        one.within(connect).unwrap().unwrap();
        drop(first);
        assert!(one.within(connect).unwrap().is_err());
        two.within(connect).unwrap().unwrap();
    }

    #[test]
    #[ignore = "needs --system"]
    fn mount_is_invisible_outside_its_mount_namespace() {
        let (space, folder) = (Space::new().unwrap(), tempfile::tempdir().unwrap());
        let at = folder.path().to_str().unwrap();
        space.run(&["mount", "-t", "tmpfs", "none", at]).unwrap();
        space.run(&["touch", &format!("{at}/inside")]).unwrap();
        assert!(!folder.path().join("inside").exists());
        assert!(space.path(&folder.path().join("inside")).exists());
    }
}
