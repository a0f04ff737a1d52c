"""The test's own pods: clients, an S3 store and a webhook."""

import json
import shlex
from typing import Any

from .common import PATIENCE, TOOLS_IMAGE
from .namespace import Namespace

RECORD = """#!/bin/busybox sh
echo "$(busybox head -c "$CONTENT_LENGTH")" >> ../bodies
echo Content-Type: text/plain
echo
"""


def container(name: str, image: str, command: str) -> dict[str, Any]:
    return {
        "name": name,
        "image": image,
        "command": command.split(),
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
    }


def start_pod(space: Namespace, main: dict[str, Any], setup: str) -> None:
    name = main["name"]
    spec = {
        "initContainers": [container("setup", TOOLS_IMAGE, f"busybox {setup}")],
        "containers": [main],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 1,
    }
    metadata = {"name": name, "labels": {"app": name}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    space.run("kubectl create --filename -", json.dumps(pod))
    space.run(f"kubectl wait --for condition=Ready pod/{name} --timeout {PATIENCE}s")


def start_client(space: Namespace) -> None:
    """An idle pod with the nodes' image, which has no `sleep` of its own."""
    image = space.get("pod quorate-0")["spec"]["containers"][0]["image"]
    start_pod(space, container("client", image, "/scratch/busybox sleep inf"), "cp /bin/busybox /scratch")


def start_tools(space: Namespace) -> None:
    """An idle pod with kcat."""
    start_pod(space, container("tools", TOOLS_IMAGE, "busybox sleep inf"), "true")


def copy_to_client(space: Namespace, file: str, path: str) -> None:
    script = f'umask 077; echo "$0" > {path}'
    space.run(f'kubectl exec client -- /scratch/busybox sh -c {shlex.quote(script)} "$(cat {file})"')


def start_s3(space: Namespace) -> None:
    """Serves the bucket `backups` at http://s3:9000, with the credentials in the Secret `s3`."""
    main = container("s3", TOOLS_IMAGE, "rclone serve s3 /scratch --addr :9000 --auth-key test,password")
    main["readinessProbe"] = {"tcpSocket": {"port": 9000}, "periodSeconds": 2}
    start_pod(space, main, "mkdir /scratch/backups")
    space.run("""
        kubectl expose pod s3 --port 9000
        kubectl create secret generic s3 --from-literal=id=test --from-literal=secret=password
    """)


def start_webhook(space: Namespace) -> None:
    """Appends each body that is posted to http://webhook:8080/cgi-bin/record to /scratch/bodies."""
    main = container("webhook", TOOLS_IMAGE, "busybox httpd -f -p 8080 -h /scratch")
    start_pod(space, main, "mkdir /scratch/cgi-bin")
    script = 'cd /scratch/cgi-bin; echo "$0" > record; busybox chmod +x record'
    space.run(f"""
        kubectl exec webhook -- busybox sh -c {shlex.quote(script)} {shlex.quote(RECORD)}
        kubectl expose pod webhook --port 8080
    """)
