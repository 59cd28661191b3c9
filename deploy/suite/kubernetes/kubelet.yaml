# node.sh adds the settings that differ between runs.
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
tlsCertFile: node.crt
tlsPrivateKeyFile: node.key
authentication:
  x509: { clientCAFile: node.crt }
authorization: { mode: AlwaysAllow }
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/volume-plugins
failSwapOn: false
# It fails instead of changing the kernel's settings.
protectKernelDefaults: true
# A lower score needs CAP_SYS_RESOURCE.
oomScoreAdj: 0
# The node's files are in memory, and the images cannot be pulled again.
localStorageCapacityIsolation: false
imageGCHighThresholdPercent: 100
