//! Debian's Courier, unpacked beside the installed Dovecot. Its paths are compiled in, so it runs in
//! a mount namespace of its own, where its files overlay `/usr` and `/etc`.

use std::env::consts::ARCH;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::{OldServer, create_owned, programs};
use crate::peer::MAIL_UID;

const PACKAGES: [&str; 2] = ["courier-imap", "courier-pop"];

pub(super) fn configure(server: &OldServer) -> io::Result<()> {
    let programs = programs("courier", &PACKAGES)?;
    let mut users = String::new();
    for account in server.accounts() {
        let (home, maildir) = (server.path("mail").join(&account.user), server.maildir(account));
        create_owned(&home)?;
        for name in ["", "cur", "new", "tmp"] {
            create_owned(&maildir.join(name))?;
        }
        let mut openssl = Command::new("openssl");
        let hash = openssl.args(["passwd", "-1", &account.password]).output()?.stdout;
        let (user, home, hash) = (&account.user, home.display(), String::from_utf8_lossy(&hash));
        let hash = hash.trim();
        users += &format!("{user}\tuid={MAIL_UID}|gid={MAIL_UID}|home={home}|systempw={hash}\n");
    }
    fs::write(server.path("etc/userdb"), users)?;
    fs::set_permissions(server.path("etc/userdb"), fs::Permissions::from_mode(0o600))?;

    let (folder, programs) = (server.folder.path().display(), programs.display());
    let (ports, more) = (server.ports, &server.options.more);
    let (imap, imaps, pop3, pop3s) = (ports.imap, ports.imaps, ports.pop3, ports.pop3s);
    let script = format!(
        r#"set -e
mount -t tmpfs tmpfs /run
mkdir -p /run/courier/authdaemon /run/upper/courier /run/work
mount -t overlay -o lowerdir={programs}/usr:/usr overlay /usr
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work overlay /etc
export LD_LIBRARY_PATH=/usr/lib/courier-authlib:{programs}/lib/{ARCH}-linux-gnu
echo 'courier:x:{MAIL_UID}:{MAIL_UID}::/:/bin/false' >> /etc/passwd
echo 'courier:x:{MAIL_UID}:' >> /etc/group
cp -p {folder}/etc/userdb /etc/courier
/usr/sbin/makeuserdb
printf 'authmodulelist="authuserdb"\ndaemons=2\n' > /etc/courier/authdaemonrc
/usr/lib/courier/courier-authlib/authdaemond &
until [ -S /run/courier/authdaemon/socket ]; do kill -0 $!; sleep 0.02; done
cat {folder}/etc/cert.pem {folder}/etc/key.pem > /etc/courier/server.pem
set -a
for name in imapd-ssl imapd pop3d; do . {programs}/etc/courier/$name; done
TLS_CERTFILE=/etc/courier/server.pem TLS_CACHEFILE= TLS_DHPARAMS= TLS_TRUSTCERTS=
IMAP_STARTTLS=YES POP3_STARTTLS=YES
{more}
listen='/usr/sbin/couriertcpd -address=127.0.0.1 -maxprocs=200 -maxperip=200 -nodnslookup -noidentlookup'
tls='/usr/bin/couriertls -server -tcpd'
imap='/usr/lib/courier/courier/imaplogin /usr/bin/imapd Maildir'
pop3='/usr/lib/courier/courier/courierpop3login /usr/lib/courier/courier/courierpop3d Maildir'
$listen {imap} $imap &
$listen {pop3} $pop3 &
IMAP_STARTTLS=NO IMAP_TLS=1 $listen {imaps} $tls $imap &
POP3_STARTTLS=NO POP3_TLS=1 $listen {pop3s} $tls $pop3 &
wait
"#
    );
    fs::write(server.path("etc/run.sh"), script)
}

pub(super) fn master(server: &OldServer) -> Command {
    let mut unshare = Command::new("unshare");
    // couriertcpd leaves its process group. In a PID namespace it still ends with the shell.
    unshare.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
    unshare.args(["--mount", "--propagation", "private", "--", "sh"]);
    unshare.arg(server.path("etc/run.sh"));
    unshare
}
