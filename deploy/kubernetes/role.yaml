# What `kubectl scale deployment/vllm` needs in the node's pod, and no more
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: wwwserve-scale-vllm
rules:
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [vllm]
    verbs: [get]
  - apiGroups: [apps]
    resources: [deployments/scale]
    resourceNames: [vllm]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: wwwserve-scale-vllm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: wwwserve-scale-vllm
subjects:
  - kind: ServiceAccount
    name: wwwserve
