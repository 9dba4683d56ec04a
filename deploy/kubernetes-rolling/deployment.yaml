# Turns the node's StatefulSet into a Deployment
- {op: replace, path: /kind, value: Deployment}
- {op: remove, path: /spec/serviceName}
- {op: remove, path: /spec/podManagementPolicy}
- {op: remove, path: /spec/volumeClaimTemplates}
- {op: add, path: /spec/template/spec/volumes/-, value: {name: data, emptyDir: {}}}
- op: add
  path: /spec/strategy
  value:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
# The old pod serves until the Service has dropped it; needs Kubernetes 1.30
- {op: add, path: /spec/template/spec/containers/0/lifecycle, value: {preStop: {sleep: {seconds: 5}}}}
# A connection that is kept open would lead its client back to the old pod
- {op: add, path: /spec/template/spec/containers/0/args/-, value: limits.keepalive_timeout_s=0}
# Keep this above your longest answer, and the next above this plus preStop
- {op: add, path: /spec/template/spec/containers/0/args/-, value: limits.shutdown_grace_s=600}
- {op: replace, path: /spec/template/spec/terminationGracePeriodSeconds, value: 620}
