#!/bin/sh -e
# Runs Knot DNS in the current directory, at the address $1, as the primary of example.org.
cat > zone <<END
@ 0 SOA ns hostmaster 1 60 60 600 0
@ 0 NS ns
ns 0 A ${1%@*}
_acme-challenge.a 0 CNAME shared
_acme-challenge.b 0 CNAME _acme-challenge.a
shared 60 TXT unrelated
END
cat > knot.conf <<END
server:
  listen: $1
  rundir: $PWD
  udp-workers: 1
  tcp-workers: 1
log:
  - target: stderr
    any: info
database:
  storage: $PWD
key:
  - id: acme.example.org
    algorithm: hmac-sha256
    secret: $2
acl:
  - id: acme
    key: acme.example.org
    action: update
zone:
  - domain: example.org
    file: $PWD/zone
    acl: acme
END
# Arguments: present or cleanup, name, data, and a type other than TXT.
cat > hook <<END
control() { knotc --blocking --socket "$PWD/knot.sock" "\$@"; }
PATH=\$PATH:/usr/sbin
control zone-begin example.org
case \$1 in
present) control -- zone-set example.org "\$2" 0 "\${4:-TXT}" "\$3" ;;
cleanup) control -- zone-unset example.org "\$2" "\${4:-TXT}" "\$3" ;;
esac
control zone-commit example.org
END
PATH=$PATH:/usr/sbin exec knotd --config knot.conf
