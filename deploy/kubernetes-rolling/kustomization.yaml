# deploy/kubernetes for a node that does not trade: its new pod is ready before the old one ends, and it keeps no data.
# Set up ../kubernetes as its kustomization.yaml says, but apply this folder:
#   kubectl apply -k deploy/kubernetes-rolling
# After a change of the Secret: kubectl rollout restart deployment/wwwserve
# If you have applied ../kubernetes before, first run: kubectl delete statefulset/wwwserve
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes]
patches:
  - target: {kind: StatefulSet, name: wwwserve}
    options: {allowKindChange: true}
    path: deployment.yaml
