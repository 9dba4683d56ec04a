# The shipped manifests, with a fake engine in place of vLLM
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../../deploy/kubernetes]
configMapGenerator:
  - name: mock
    files: [profile.yaml]
patches:
  - target: {kind: Deployment, name: vllm}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/image, value: registry.example.com/wwwserve-node}
      - op: add
        path: /spec/template/spec/containers/0/command
        value: [live_bridge, fake-engine, --host=0.0.0.0, --profile=/etc/mock/profile.yaml, --model=Qwen/Qwen3-8B]
      # of vLLM's arguments, --shutdown-timeout remains
      - {op: test, path: /spec/template/spec/containers/0/args/0, value: Qwen/Qwen3-8B}
      - {op: remove, path: /spec/template/spec/containers/0/args/1}
      - {op: remove, path: /spec/template/spec/containers/0/args/0}
      - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: mock, mountPath: /etc/mock}}
      - {op: add, path: /spec/template/spec/volumes/-, value: {name: mock, configMap: {name: mock}}}
      # the namespace enforces the `restricted` standard
      - op: add
        path: /spec/template/spec/containers/0/securityContext
        value:
          runAsNonRoot: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
          seccompProfile: {type: RuntimeDefault}
