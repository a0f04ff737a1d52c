"""A push relay that signs its requests."""

from harness.common import PATIENCE, until
from harness.pods import start_webhook

VALUES = """
kubectl create secret generic signing --from-literal=secret="whsec_$(openssl rand -base64 32)"
cat > values.yaml <<END
relays:
  push:
    hook:
      queue: orders
      url: http://webhook:8080/cgi-bin/record
      signingSecret: signing
END
"""


def test_a_push_relay_delivers_and_can_be_removed(space, release):
    def received():
        return set(space.run("kubectl exec webhook -- busybox cat /scratch/bodies").split())

    release.install()
    nodes = release.containers()
    start_webhook(space)
    release.fill("orders", "one\ntwo\n")
    space.run(VALUES)
    space.run("helm upgrade quorate helm/quorate --reuse-values --values values.yaml --wait")
    until("the backlog", lambda: received() == {"one", "two"})

    space.run(f"""
        kubectl rollout restart deployment quorate-push-hook
        kubectl rollout status deployment quorate-push-hook --timeout {PATIENCE}s
    """)
    release.quorate("publish orders three")
    until("a message after the restart", lambda: "three" in received())

    space.run("helm upgrade quorate helm/quorate --reset-then-reuse-values --set relays.push.hook=null")
    until("the relay's removal", lambda: not space.get("deployments")["items"])
    assert release.containers() == nodes
