# OpenShift assigns user ids per project and rejects others.
podSecurityContext:
  runAsUser: null
  runAsGroup: null
  fsGroup: null
