# A node that routes to the pods of one Deployment of vLLM, and sets their number. From the root of the repository:
#   docker build -f deploy/Dockerfile -t wwwserve-node .
#   docker build -t registry.example.com/wwwserve-node:v1 deploy/kubernetes
#   docker push registry.example.com/wwwserve-node:v1
#   live_bridge keys add alice --file users.keys
#   live_bridge keys add admin --operator --file users.keys  # for the dashboard and Prometheus
#   kubectl create secret generic wwwserve-keys --from-file users.keys
#   kubectl apply -k deploy/kubernetes
# The API is at http://wwwserve:9000/v1 in that namespace.
# After a change of the Secret: kubectl rollout restart statefulset/wwwserve
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [node.yaml, role.yaml, vllm.yaml]
images:
  - name: wwwserve-node
    newName: registry.example.com/wwwserve-node # your registry
    newTag: v1 # give each build a new tag
configMapGenerator:
  - name: wwwserve # its name gets a hash, so changed settings replace the node's pod
    files: [settings.yaml]
