"""The chart's pods as plain processes, with the rendered variables, volumes and probes."""

import base64
import os
import re
import urllib.request
from pathlib import Path

from chart import NAMESPACE, render
from mail import add_users, check_rolling_update, check_sendmail, check_service
from processes import Host, create_volume, network
from sandbox import create_certificate, isolate, say, until


def environment_of(container, pod_name):
    values = {}
    for variable in container["env"]:
        if variable.get("valueFrom") == {"fieldRef": {"fieldPath": "metadata.name"}}:
            value = pod_name
        else:
            value = re.sub(r"\$\((\w+)\)", lambda use: values[use[1]], variable["value"])
        values[variable["name"]] = value
    return values


def files_of(volume, objects):
    if "emptyDir" in volume:
        return {}
    if "configMap" in volume:
        return objects["ConfigMap", volume["configMap"]["name"]]["data"]
    data = objects["Secret", volume["secret"]["secretName"]]["data"]
    return {name: base64.b64decode(text).decode() for name, text in data.items()}


class Pod(Host):
    def __init__(self, name, stateful_set, objects):
        spec = stateful_set["template"]["spec"]
        [self.container] = spec["containers"]
        files = {volume["name"]: files_of(volume, objects) for volume in spec["volumes"]}
        mounts = []
        for mount in self.container["volumeMounts"]:
            # As the kubelet leaves it: owned by root, and open to the group.
            path = create_volume(f"{name}-{mount['name']}")
            os.chown(path, 0, spec["securityContext"]["fsGroup"])
            path.chmod(0o2775)
            if mount["name"] not in files:
                (path / "lost+found").mkdir()
            for file, text in files.get(mount["name"], {}).items():
                (path / file).write_text(text)
                (path / file).chmod(0o440)
            mounts.append((path, mount["mountPath"], "ro" if mount.get("readOnly") else "rw"))
        dns_name = f"{name}.{stateful_set['serviceName']}.{NAMESPACE}.svc.cluster.local"
        super().__init__(name, [dns_name], mounts, environment_of(self.container, name))

    def wait(self, probe="readinessProbe"):
        url = "http://{}:{port}{path}".format(self.address, **self.container[probe]["httpGet"])
        until(lambda: self.check_running() or urllib.request.urlopen(url, timeout=5).close())

    def recreate(self, wipe):
        self.stop(wipe)
        self.start()
        self.wait()


def main():
    # The fourth pod is no founder. The filter would need DNS.
    objects = render("mailrook", {"replicas": 4, "config": "[filter]\nenabled = false\n"})
    create_certificate()
    pair = {name: base64.b64encode(Path(name).read_bytes()) for name in ["tls.crt", "tls.key"]}
    objects["Secret", "tls"] = {"data": pair}
    stateful_set = objects["StatefulSet", "mailrook"]["spec"]
    # Without these, Kubernetes would not start and resolve unready pods as this test does.
    assert stateful_set["podManagementPolicy"] == "Parallel"
    assert objects["Service", stateful_set["serviceName"]]["spec"]["publishNotReadyAddresses"]
    pods = [Pod(f"mailrook-{n}", stateful_set, objects) for n in range(stateful_set["replicas"])]
    for pod in reversed(pods):
        pod.start()
        pod.wait("livenessProbe")
    for pod in pods:
        pod.wait()
    passwords = add_users(pods[0])
    check_service(pods, passwords)
    say("four pods serve mail")
    check_sendmail(pods[0], passwords)
    check_rolling_update(pods, passwords)


isolate()
with network():
    main()
