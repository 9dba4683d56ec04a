# vLLM, with one GPU for each pod. Its image runs as root, so its pods meet only the `baseline` Pod Security Standard.
apiVersion: v1
kind: Service
metadata:
  name: vllm
spec:
  clusterIP: None # headless: the name resolves to the address of each ready pod
  selector: {app: vllm}
  ports:
    - {name: http, port: 8000}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: vllm
spec:
  # no `replicas`: the node sets them, and each apply would reset them
  strategy:
    rollingUpdate:
      # Of three pods, one ends first, so a rollout needs no fourth GPU. One or two pods stay until a new one is ready.
      # If you have fewer than three GPUs, set maxUnavailable to 1, or the new pod stays pending.
      maxUnavailable: 34%
      maxSurge: 1
  progressDeadlineSeconds: 1200 # above the startup probe's limit
  selector:
    matchLabels: {app: vllm}
  template:
    metadata:
      labels: {app: vllm}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # a Service named vllm with a cluster IP would set VLLM_PORT to a URL, which vLLM refuses
      terminationGracePeriodSeconds: 110 # preStop, plus --shutdown-timeout, plus time to exit
      containers:
        - name: vllm
          image: vllm/vllm-openai:v0.36.0 # the latest release that a node knows
          args:
            - Qwen/Qwen3-8B
            - --max-model-len=8192 # the model's full context exceeds an L4
            - --shutdown-timeout=90 # s to finish running requests; keep it above your longest answer
          ports:
            - {name: http, containerPort: 8000}
          resources:
            limits: {nvidia.com/gpu: 1}
          lifecycle:
            preStop:
              sleep: {seconds: 5} # serve until the node has seen the address leave; needs Kubernetes 1.30
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 450 # 15 minutes to load the model, as engine.start_timeout_s
          livenessProbe:
            httpGet: {path: /health, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          volumeMounts:
            - {name: cache, mountPath: /root/.cache}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - name: cache # each new pod downloads the model; for faster starts, use a ReadWriteMany claim instead
          emptyDir: {}
        - name: shm # vLLM's processes share memory
          emptyDir: {medium: Memory}
