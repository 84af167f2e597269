# Serves a tree of zones with Knot DNS, at the address $1 (IP@PORT). Writes the root's key to ./anchor.
set -eu
PATH=$PATH:/usr/sbin

cat >knot.conf <<END
server:
  rundir: $PWD
  listen: $1
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: $PWD
policy:
  - id: nsec
    manual: on
  - id: nsec3
    manual: on
    nsec3: on
  - id: opt-out
    manual: on
    nsec3: on
    nsec3-opt-out: on
template:
  - id: default
    storage: $PWD
    journal-content: none
    zonefile-sync: -1
zone:
END

# zone NAME PARENT POLICY ALGORITHM: "-" as policy leaves the zone unsigned, "-" as algorithm omits key and DS.
zone() {
    file=${1}zone
    printf '  - domain: %s\n    file: %s\n' "$1" "$file" >>knot.conf
    [ "$3" = - ] || printf '    dnssec-signing: on\n    dnssec-policy: %s\n' "$3" >>knot.conf
    printf '%s\n' '$TTL 300' '@ SOA ns.invalid. admin.invalid. 1 60 60 60 60' '@ NS ns.invalid.' >"$file"
    [ "$4" = - ] || keymgr -c knot.conf "$1" generate algorithm="$4" ksk=yes zsk=yes >/dev/null
    [ "$1" != . ] || return 0
    printf '%s\n' 'mx A 192.0.2.1' 'alias CNAME mx' '*.wild A 192.0.2.2' >>"$file"
    echo "$1 NS ns.invalid." >>"${2}zone"
    [ "$4" = - ] || keymgr -c knot.conf "$1" ds >>"${2}zone"
}

zone .                       -              nsec    ecdsap256sha256
zone test.                   .              opt-out ecdsap256sha256
zone nsec.test.              test.          nsec    ed25519
zone nsec3.test.             test.          nsec3   ecdsap256sha256
zone signed.empty.nsec.test. nsec.test.     nsec    ecdsap256sha256
zone plain.test.             test.          -       -
zone plain.nsec.test.        nsec.test.     -       -
zone plain.nsec3.test.       nsec3.test.    -       -
zone plain.empty.test.       test.          -       -
zone plain.empty.nsec.test.  nsec.test.     -       -
zone plain.empty.nsec3.test. nsec3.test.    -       -
zone island.plain.test.      plain.test.    nsec    ecdsap256sha256
zone no-ds.test.             test.          nsec    ecdsap256sha256
zone ed448.test.             test.          nsec    ed448
zone child.ed448.test.       ed448.test.    nsec    ecdsap256sha256
zone stripped.test.          test.          -       ecdsap256sha256
zone plain.stripped.test.    stripped.test. -       -
zone wrong-ds.test.          test.          nsec    ecdsap256sha256
zone plain.wrong-ds.test.    wrong-ds.test. -       -
sed -i -e '/^no-ds.test. DS/d' -e '/^wrong-ds.test. DS/d' test.zone
echo "wrong-ds.test. DS 1 13 2 $(printf %064d 0)" >>test.zone

keymgr -c knot.conf . dnskey | sed 's/ DNSKEY / 300 IN DNSKEY /' >anchor
exec knotd -c knot.conf
