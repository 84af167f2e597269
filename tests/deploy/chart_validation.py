"""The chart against a real API server that enforces restricted pod security. No pod runs."""

import json
import os
import secrets
import ssl
import subprocess
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from chart import NAMESPACE, helm, render
from sandbox import create_certificate, isolate, shell, until

SERVER = "https://127.0.0.1:6443"
TOKEN = secrets.token_hex()
CORE = f"/api/v1/namespaces/{NAMESPACE}"
EVERY_OPTION = {
    "replicas": 5,
    "tlsSecret": "",
    "acme": {"acceptTerms": True},
    "clusterSecret": "own",
    "config": '[log]\nformat = "json"\n',
    "imagePullSecrets": [{"name": "registry"}],
    "extraEnv": [{"name": "TZ", "value": "UTC"}],
    "extraVolumes": [{"name": "ldap", "secret": {"secretName": "ldap"}}],
    "extraVolumeMounts": [{"name": "ldap", "mountPath": "/run/ldap"}],
    "service": {"type": "ClusterIP", "annotations": {"a": "1"}, "ports": {"pop3": None}},
    "persistence": {"storageClass": "local"},
    "antiAffinity": {"required": False},
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"operator": "Exists"}],
    "podAnnotations": {"a": "1"},
}


def call(path, body=None, method=None):
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(SERVER + path, data, headers, method=method)
    context = ssl.create_default_context(cafile="tls.crt")
    try:
        with urllib.request.urlopen(request, context=context, timeout=60) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        raise AssertionError(error.read().decode()) from None


def setUpModule():
    create_certificate()
    Path("tokens").write_text(f"{TOKEN},test,test,system:masters\n")
    script = """
        etcd &>etcd.log &
        kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 \
            --advertise-address=192.0.2.1 --service-cluster-ip-range=10.0.0.0/24 \
            --tls-cert-file=tls.crt --tls-private-key-file=tls.key --token-auth-file=tokens \
            --service-account-key-file=tls.crt --service-account-signing-key-file=tls.key \
            --service-account-issuer=test &>apiserver.log &
    """
    subprocess.run(["bash", "-c", script], check=True)
    try:
        until(lambda: call("/readyz"))
    except (AssertionError, OSError):
        print(shell("tail -n 30 *.log"))
        raise
    os.environ.update(HELM_KUBEAPISERVER=SERVER, HELM_KUBETOKEN=TOKEN, HELM_KUBECAFILE="tls.crt")
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    call("/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
    call(f"{CORE}/serviceaccounts", {"metadata": {"name": "default"}})


def validate(item):
    group = "api/v1" if item["apiVersion"] == "v1" else f"apis/{item['apiVersion']}"
    path = f"/{group}/namespaces/{NAMESPACE}/{item['kind'].lower()}s"
    call(f"{path}?dryRun=All&fieldValidation=Strict", item)


def first_pod(objects):
    """Does the StatefulSet controller's work, since pod security is enforced only on pods."""
    [(name, spec)] = [(key[1], it["spec"]) for key, it in objects.items() if "StatefulSet" in key]
    pod = {"apiVersion": "v1", "kind": "Pod"} | spec["template"]
    pod["metadata"]["name"] = f"{name}-0"
    pod["metadata"]["labels"]["controller-revision-hash"] = f"{name}-0123456789"
    for claim in spec["volumeClaimTemplates"]:
        validate({"apiVersion": "v1", "kind": "PersistentVolumeClaim"} | claim)
        volume = {"name": claim["metadata"]["name"], "persistentVolumeClaim": {"claimName": "c"}}
        pod["spec"]["volumes"].append(volume)
    return pod


class Chart(unittest.TestCase):
    def test_objects_and_pods_are_admitted(self):
        for release, values in [("plain", {}), ("x" * 53, EVERY_OPTION)]:
            objects = render(release, values)
            for item in objects.values():
                validate(item)
            validate(first_pod(objects))

    def test_server_refuses_weaker_security_and_unknown_fields(self):
        pod = first_pod(render("plain", {}))
        del pod["spec"]["securityContext"]["seccompProfile"]
        self.assertRaisesRegex(AssertionError, "violates PodSecurity", validate, pod)
        pod["spec"]["misspelt"] = True
        self.assertRaisesRegex(AssertionError, "unknown field", validate, pod)

    def test_pods_are_spread_and_disrupted_one_at_a_time(self):
        objects = render("mailrook", {})
        pod = objects["StatefulSet", "mailrook"]["spec"]["template"]
        selector = {"matchLabels": pod["metadata"]["labels"]}
        budget = objects["PodDisruptionBudget", "mailrook"]["spec"]
        self.assertEqual(budget, {"maxUnavailable": 1, "selector": selector})
        rules = pod["spec"]["affinity"]["podAntiAffinity"]
        [term] = rules["requiredDuringSchedulingIgnoredDuringExecution"]
        self.assertEqual(term["labelSelector"], selector)

    def test_secret_is_generated_and_survives_an_upgrade(self):
        def secret_after(command, release, values):
            helm(command, release, values)
            return json.loads(call(f"{CORE}/secrets/{release}-mailrook-cluster"))["data"]

        first = secret_after("install", "one", {})
        self.assertNotEqual(secret_after("install", "two", {}), first)
        self.assertEqual(secret_after("upgrade", "one", {"replicas": 4}), first)

    def test_upgrade_is_refused_while_a_pod_is_down(self):
        helm("install", "down", {"replicas": 4})
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/down-mailrook/status"
        call(path, json.loads(call(path)) | {"status": {"replicas": 4, "readyReplicas": 3}}, "PUT")
        self.assertRaisesRegex(AssertionError, "3 of 4", helm, "upgrade", "down", {"replicas": 4})
        helm("upgrade", "down", {"replicas": 4, "allowUnreadyUpgrade": True})
        # Neither a removed node's pod nor a new one has to be ready.
        helm("upgrade", "down", {"replicas": 3})
        helm("upgrade", "down", {"replicas": 5})

    def test_bad_values_are_named(self):
        for key, value in [("hostname", ""), ("tlsSecret", ""), ("replicas", 2), ("replica", 3)]:
            self.assertRaisesRegex(AssertionError, key, render, "plain", {key: value})


isolate()
unittest.main(argv=["chart_validation"])
