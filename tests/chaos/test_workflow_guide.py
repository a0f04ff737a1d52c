"""The shop of the workflow guide runs from an empty directory, and survives faults."""

import json
import os
import re
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
GUIDE = (ROOT / "docs/workflows.md").read_text()
SHOP, WORLD, CHECK = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
(SHIP,) = re.findall(r"```js\n(.*?)```", GUIDE, re.DOTALL)
COMMANDS, CHAOS = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)


@pytest.fixture
def shop(tmp_path):
    for name, code in {"shop.py": SHOP, "world.py": WORLD, "check.py": CHECK, "ship.mjs": SHIP}.items():
        (tmp_path / name).write_text(code)
    (tmp_path / "node_modules").symlink_to(Path(os.environ["CHAOS_JS"]).with_name("node_modules"))
    return tmp_path


def chaos(shop, options):
    command = CHAOS.replace("--seeds 50", f"{options} -o json")
    done = subprocess.run(command, shell=True, cwd=shop, capture_output=True, text=True)
    assert done.returncode in (0, 1), done.stdout + done.stderr
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def test_the_shop_is_short_and_the_readme_quotes_it():
    assert len(SHOP.splitlines()) < 38
    (quoted,) = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert quoted in SHOP


def test_the_commands_place_an_order(shop):
    with ExitStack() as stack:

        def spawn(*command, **options):
            process = stack.enter_context(subprocess.Popen(command, cwd=shop, **options))
            stack.callback(process.terminate)
            return process

        cluster = spawn("quorate", "test-cluster", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        env = os.environ | {"QUORATE_ENDPOINT": json.loads(cluster.stdout.readline())["endpoints"][0]}
        spawn("python", "shop.py", env=env)
        spawn("node", "ship.mjs", env=env)
        printed = subprocess.check_output(["sh", "-ec", COMMANDS], env=env, text=True, timeout=120)
    assert '\n"a parcel of tea and jam"\n' in printed


def test_the_shop_survives_kills_at_its_steps(shop):
    report = chaos(shop, "--faults replay,kill-before-step@reserve,kill-after-step@bank")
    assert report["passed"], json.dumps(report)
    assert report["faults_injected"] == 3


def test_a_kill_before_a_step_finds_a_missing_idempotency_key(shop):
    edit(shop / "world.py", "current_step().id", "os.urandom(8)")
    assert not chaos(shop, "--no-reduce --faults kill-before-step@reserve")["passed"]


def test_forced_replays_find_code_that_is_not_deterministic(shop):
    edit(shop / "shop.py", "reserve, sku,", "reserve, __import__('time').time(),")
    report = chaos(shop, "--no-reduce --faults replay")
    assert not report["passed"]
    assert "another argument" in json.dumps(report)


@pytest.mark.full
@pytest.mark.parametrize("partitions", [0, 3])
def test_the_shop_survives_every_seed(shop, partitions, pytestconfig):
    if partitions:
        create = f"create(partitions={partitions}, shards=2)"
        edit(shop / "shop.py", "ship.create()", f"ship.{create}")
        edit(shop / "ship.mjs", "create()", f"create({{ partitions: {partitions}, shards: 2 }})")
        edit(shop / "shop.py", "if __name__", f"checkout.{create}\nif __name__")
    report = chaos(shop, f"--seeds {pytestconfig.getoption('--fixed-seeds')}")
    assert report["passed"], json.dumps(report)
    assert report["faults_injected"] > 0
