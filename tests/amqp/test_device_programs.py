"""Unchanged MQTT and STOMP clients, with their defaults."""

import shutil
import sys
from pathlib import Path

import pytest
from conformance.harness.cluster import ADDRESSES
from conformance.harness.common import until

from harness.broker import listens, running, running_with_tls
from harness.processes import PYTHON, WORK, run, spawned

pytestmark = pytest.mark.full

PROGRAMS = Path(__file__).parent / "programs"
MOSQUITTO, NPM = WORK / "mosquitto/env/bin", WORK / "npm/node_modules"
SITE = next(ADDRESSES)


@pytest.fixture
def cluster():
    with running(1, "--http-cors-origins", f"http://{SITE}") as cluster:
        yield cluster


def test_paho_and_stomp_py(node):
    output = run([PYTHON, "devices.py", str(node.mqtt_port), str(node.stomp_port)], PROGRAMS)
    assert output.splitlines() == ["paho/tcp héllo", "paho/websockets héllo", *["/topic/stomp.py héllo"] * 4]


def test_mqtt_js(node):
    output = run(["node", "devices.cjs", str(node.mqtt_port)], PROGRAMS, NODE_PATH=str(NPM))
    assert output.splitlines() == ["js/mqtt héllo"] * 2 + ["js/ws héllo"] * 2


@pytest.mark.parametrize("version", ["31", "311", "5"])
def test_mosquitto_clients_over_tls(version):
    with running_with_tls() as (node, ca):
        common = ["-h", "127.0.0.1", "-p", str(node.mqtt_port), "--cafile", ca, "-V", version, "-q", "2"]
        run([MOSQUITTO / "mosquitto_pub", *common, "-t", "a/b", "-m", "héllo", "-r"], PROGRAMS)
        output = run([MOSQUITTO / "mosquitto_sub", *common, "-t", "a/#", "-v", "-C", "1"], PROGRAMS)
        assert output == "a/b héllo\n"


def test_stomp_js_and_mqtt_js_in_a_browser(node, mqtt, tmp_path):
    shutil.copy(PROGRAMS / "page.html", tmp_path)
    (tmp_path / "npm").symlink_to(NPM)
    host, port = SITE.split(":")
    watcher = mqtt()
    watcher.subscribe("page/result")
    page = f"http://{SITE}/page.html?mqtt={node.mqtt_port}&stomp={node.stomp_port}"
    browser = [
        "chromium",
        "--headless",
        "--no-sandbox",
        "--remote-debugging-port=0",
        "--user-data-dir=profile",
    ]
    with spawned([sys.executable, "-m", "http.server", "--bind", host, port], tmp_path):
        until("the web server", lambda: listens(int(port)))
        with spawned([*browser, page], tmp_path):
            assert watcher.receive()[0].payload.decode() == "page/hello héllo"
