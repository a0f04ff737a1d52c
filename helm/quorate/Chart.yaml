apiVersion: v2
name: quorate
description: A Raft-replicated message queue with ordered delivery and exclusive message leases
type: application
version: 0.1.0
# That of the program: a test compares it with the workspace's version.
appVersion: "0.1.0"
# The image has no shell, so the pause before a stop is Kubernetes' own, which 1.30 is the first to have. The `-0`
# also admits the versions of cloud providers, such as 1.33.2-gke.1.
kubeVersion: ">=1.30.0-0"
keywords: [queue, message-broker, raft, workflow]
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: MIT OR Apache-2.0
  artifacthub.io/prerelease: "true"
  artifacthub.io/changes: |
    - kind: added
      description: The chart
