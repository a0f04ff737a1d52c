apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: { advertiseAddress: 10.77.0.1 }
nodeRegistration: { name: node1, criSocket: "unix:///run/containerd/containerd.sock" }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
certificatesDir: /run/cluster/pki
encryptionAlgorithm: ECDSA-P256
networking: { serviceSubnet: 10.78.0.0/24 }
