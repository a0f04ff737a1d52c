# Twelve nodes, of which the first three vote in shard 0. Changing replicaCount is all it takes to scale.
replicaCount: 12
votersMax: 3
zones:
  podLabel: topology.kubernetes.io/zone
config:
  replace-after: 30m
scaleDown:
  # Pass a longer --timeout to Helm.
  deadlineSeconds: 3600
