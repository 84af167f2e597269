"""The parts of the release workflow that need no forge."""

import tomllib

import yaml
from sandbox import DEPLOY, REPOSITORY, isolate, run, shell

isolate()
version = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]["package"]["version"]
chart = yaml.safe_load((DEPLOY / "helm/mailrook/Chart.yaml").read_text())
assert chart["version"] == chart["appVersion"] == version, f"Chart.yaml must have {version}"

shell("""
    mkdir -p package/DEBIAN local
    install -D /bin/true package/usr/bin/mailrook
    printf '%s\n' 'Package: mailrook' 'Version: 1.2.3-1' 'Architecture: arm64' \
        >package/DEBIAN/control
    dpkg-deb --build package
""")
tarball = run(DEPLOY / "tarball.sh", "package.deb").strip()
assert tarball == "./mailrook-1.2.3-linux-arm64.tar.gz", tarball
run("tar", "-xf", tarball, "-C", "local", "--strip-components=1")
run("local/bin/mailrook")
run("grep", "^ExecStart=/usr/local/bin/mailrook", "local/lib/systemd/system/mailrook.service")
