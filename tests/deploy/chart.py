"""The Helm chart, with the values that it requires."""

import json

import yaml
from sandbox import DEPLOY, run

NAMESPACE = "mail"
REQUIRED = {"hostname": "mail.example.test", "image": {"repository": "image"}, "tlsSecret": "tls"}


def helm(command, release, values):
    arguments = [release, DEPLOY / "helm/mailrook", "--namespace", NAMESPACE, "--values", "-"]
    return run("helm", command, *arguments, input=json.dumps(REQUIRED | values))


def render(release, values):
    """Returns the chart's objects by kind and name."""
    objects = filter(None, yaml.safe_load_all(helm("template", release, values)))
    return {(item["kind"], item["metadata"]["name"]): item for item in objects}
