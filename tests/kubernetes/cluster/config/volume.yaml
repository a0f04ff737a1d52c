---
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-NUMBER }
spec:
  capacity: { storage: 10Gi }
  accessModes: [ReadWriteOnce]
  storageClassName: local
  local: { path: /var/lib/volumes/NUMBER } # fsGroup does not apply to a hostPath
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [node1] }]
