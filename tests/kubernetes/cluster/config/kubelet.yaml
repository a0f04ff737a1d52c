apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { x509: { clientCAFile: /run/cluster/pki/ca.crt } }
cgroupDriver: cgroupfs
protectKernelDefaults: true # fail instead of changing a machine-wide setting
failSwapOn: false
oomScoreAdj: 0
clusterDNS: [10.77.0.1]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/flex
imageGCHighThresholdPercent: 100 # a collected image cannot be pulled again
evictionHard: { memory.available: 100Mi }
