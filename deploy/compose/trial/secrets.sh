#!/bin/sh
# Generates whichever is missing of the cluster secret, the passwords and a self-signed certificate.
set -eu
umask 077
cd /etc/mailrook/secrets

mailrook cluster secret /etc/mailrook/secrets/cluster
for user in alice bob; do
    [ -s $user ] || openssl rand -hex 12 >$user
done
# Apple systems reject lifetimes over 825 days.
[ -s server.pem ] || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 820 \
    -subj /CN=localhost -addext 'subjectAltName=DNS:localhost,DNS:*.example.test,IP:127.0.0.1' \
    -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth -keyout server.key -out server.pem
