"""The site of the SOGo guide: slapd, three nodes behind a virtual IP address, and SOGo."""

import json
import subprocess
from pathlib import Path

import internet
import machine
import manual
from machine import MAILROOK, PROVIDER, run, start_daemon, wait_for, write
from server import LOOPBACK_CLIENT
from sogo_client import CLIENT_ADDRESS, HOST

PAGE = "accounts/sogo.md"
SOGO, LDAP = "192.0.2.80", "192.0.2.89"
NODES = ["192.0.2.11", "192.0.2.12", "192.0.2.13"]
PEOPLE = ["alice", "bob", "dave", "erin"]
PASSWORD = "correct horse battery"
CREATE_CERTIFICATES = f"""
mkdir -p /etc/ssl/sogo /etc/mailrook
cd /etc/ssl/sogo
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes'
$new -subj /CN=ca -keyout ca.key -out ca.pem
$new -subj /CN=site -keyout key.pem -out chain.pem -CA ca.pem -CAkey ca.key \
    -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=DNS:mail.example.org,DNS:ldap1.example.org,DNS:{HOST}
cp ca.pem /etc/mailrook/ldap-ca.pem
cat ca.pem >>/etc/ssl/certs/ca-certificates.crt
"""
SLAPD_CONFIG = """
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile /etc/ssl/sogo/chain.pem
TLSCertificateKeyFile /etc/ssl/sogo/key.pem
database mdb
suffix dc=example,dc=org
directory /run/slapd
access to attrs=userPassword by self write by anonymous auth by * none
access to * by * read
"""
PORTS = {"smtp": 25, "submission": 587, "imaps": 993, "managesieve": 4190, "http": 8025}


def start_network() -> None:
    for address in (SOGO, LDAP, CLIENT_ADDRESS, *NODES):
        run("ip", "address", "add", address, "dev", "lo")
    # Connections to the virtual IP address come from SOGo's, unless a client chooses another.
    route = f"local {MAILROOK} dev lo table local src {SOGO}"
    run("sh", "-ec", f"ip route del local {MAILROOK} table local; ip route add {route}")
    hosts = f"{MAILROOK} mail.example.org\n{LDAP} ldap1.example.org\n{SOGO} {HOST}\n"
    write("/etc/hosts", f"127.0.0.1 localhost\n{hosts}")
    internet.start()
    internet.publish(f"ldap1.example.org. A {LDAP}")
    run("sh", "-ec", CREATE_CERTIFICATES)


def start_slapd() -> None:
    def entry(name: str, kind: str, *lines: str) -> str:
        return "\n".join([f"dn: {name},dc=example,dc=org", f"objectClass: {kind}", *lines, "\n"])

    ldif = "dn: dc=example,dc=org\nobjectClass: domain\n\n"
    for name in ("mailrook", "sogo"):
        ldif += entry(f"cn={name}", "person", f"sn: {name}", f"userPassword: {PASSWORD}")
    for name in PEOPLE:
        lines = [f"cn: {name}", f"sn: {name}", f"mail: {name}@example.org"]
        ldif += entry(f"uid={name}", "inetOrgPerson", *lines, f"userPassword: {PASSWORD}")
    lines = ["objectClass: extensibleObject", "mail: sales@example.org"]
    ldif += entry("cn=Sales", "groupOfNames", *lines, "member: uid=dave,dc=example,dc=org")
    write("/run/slapd/slapd.conf", SLAPD_CONFIG)
    run("slapadd", "-f", "/run/slapd/slapd.conf", input=ldif)
    options = ["-d", "none", "-f", "/run/slapd/slapd.conf", "-h", f"ldap://{LDAP} ldaps://{LDAP}"]
    start_daemon("slapd", *options, address=(LDAP, 636))


def configure_node(address: str) -> None:
    listeners = "\n".join(f'{name} = ["{address}:{port}"]' for name, port in PORTS.items())
    recipe = manual.code(PAGE, "front_ends")
    recipe = recipe.replace("[sieve]", "[sieve]\nremote_forwarding = false")
    config = f"""
        hostname = "mail.example.org"
        data_dir = "/run/{address}"
        user = "nobody"
        dns.dnssec = "off"
        filter.greylist = "never"
        tls.certificate = [{{ chain = "/etc/ssl/sogo/chain.pem", key = "/etc/ssl/sogo/key.pem" }}]
        store = {{ shards = 1, disk_reserve = "0B" }}
        outgoing.route = [{{ domain = "*", host = "{PROVIDER}", port = 25 }}]
        [listen]
        {listeners}
        submissions = []
        imap = []
        pop3 = []
        pop3s = []
        [cluster]
        name = "node{NODES.index(address)}"
        listen = ["{address}:7424"]
        founders = {[f"{node}:7424" for node in NODES]}
        secret_file = "/etc/mailrook/cluster-secret"
        {manual.code("accounts/ldap-servers.md", 'preset = "openldap"')}
        timeout = "1m"
        {recipe}
        {LOOPBACK_CLIENT}
    """
    write(f"/etc/mailrook/{address}.toml", config)


def start_node(address: str) -> subprocess.Popen[bytes]:
    with open(f"/var/log/{address}.log", "w") as log:
        command = ["mailrook", "--config", f"/etc/mailrook/{address}.toml", "serve"]
        return subprocess.Popen(command, stdout=log, stderr=log)


class Cluster:
    """Three nodes. Users may not forward to remote addresses."""

    def __init__(self) -> None:
        write("/etc/mailrook/ldap-password", PASSWORD)
        for address in NODES:
            configure_node(address)
        self.move_virtual_ip(NODES[0])
        run("mailrook", "cluster", "secret")
        self.nodes = {address: start_node(address) for address in NODES}
        wait_for("the cluster", lambda: self.succeeds("status", "--safe-to-stop"))
        run("mailrook", "domain", "add", "example.org")
        internet.publish(run("mailrook", "domain", "dns", "example.org"))
        run("mailrook", "account", "sync")

    def succeeds(self, *arguments: str) -> bool:
        assert all(node.poll() is None for node in self.nodes.values()), "a node has exited"
        return subprocess.run(["mailrook", *arguments], capture_output=True).returncode == 0

    def move_virtual_ip(self, address: str) -> None:
        """Sends new connections, and the command line, to a node."""
        rules = f"""
            flush ruleset
            add table ip vip
            add chain ip vip output {{ type nat hook output priority -100; }}
            add rule ip vip output ip daddr {MAILROOK} dnat to {address}
        """
        run("nft", "-f", "-", input=rules)
        run("ln", "-sf", f"{address}.toml", "/etc/mailrook/mailrook.toml")

    def leader(self) -> str:
        """Returns the address of the node that leads the only shard."""

        def find() -> str | None:
            for address in self.nodes:
                command = ["mailrook", "--config", f"/etc/mailrook/{address}.toml", "status"]
                status = json.loads(
                    subprocess.run([*command, "--json"], capture_output=True).stdout
                )
                if any(
                    of["shard"] == 1 and of["role"] == "leader" for of in status["node"]["groups"]
                ):
                    return address
            return None

        return wait_for("a leader", find)

    def kill(self, address: str) -> None:
        node = self.nodes.pop(address)
        node.kill()
        node.wait()


def start_sogo() -> None:
    def recipe(text: str) -> str:
        return manual.code(PAGE, text).replace("LDAP-PASSWORD", PASSWORD)

    for folder in ("/etc/postgresql", "/var/lib/postgresql", "/var/lib/nginx", "/etc/nginx/conf.d"):
        machine.mount_empty(folder)
    [version] = Path("/usr/lib/postgresql").iterdir()
    run("pg_createcluster", "--start", version.name, "main", "--", "--no-sync")
    run("sh", "-ec", recipe("CREATE USER"))
    start_daemon("memcached", "-u", "nobody", "-l", "127.0.0.1", address=("127.0.0.1", 11211))

    added = run("sh", "-ec", recipe("account add reminders"))
    password = added.split("Password: ")[1].split()[0]
    write("/etc/sogo/reminders.creds", f"reminders@example.org:{password}")
    write("/etc/sogo/sogo.conf", recipe("SOGoUserSources"))
    run("install", "-d", "-o", "sogo", "/run/sogo", "/var/spool/sogo")
    options = ["-WONoDetach", "YES", "-WOWorkersCount", "1", "-WOLogFile", "-"]
    options += ["-WOPidFile", "/run/sogo/sogo.pid"]
    start_daemon("sogod", *options, address=("127.0.0.1", 20000), user="sogo", group="sogo")

    write("/etc/nginx/conf.d/sogo.conf", recipe("proxy_pass"))
    run("sh", "-ec", "rm -f /etc/nginx/sites-enabled/*; mkdir /var/log/nginx")
    start_daemon("nginx", "-g", "daemon off;", address=(SOGO, 443))
