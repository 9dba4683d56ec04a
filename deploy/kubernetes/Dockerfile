# The image of deploy/Dockerfile, with kubectl. kustomization.yaml has the commands.
ARG NODE=wwwserve-node
FROM $NODE
# kubectl supports clusters within one minor version of its own
COPY --from=registry.k8s.io/kubectl:v1.34.3 /bin/kubectl /usr/local/bin/kubectl
