apiVersion: v2
name: mailrook
description: A mail cluster that needs no external database
version: 0.6.0
appVersion: "0.6.0"
# The first in which the sysctl for low ports is allowed by default.
kubeVersion: ">=1.22.0-0"
