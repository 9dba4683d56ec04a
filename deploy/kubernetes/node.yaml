# The node. Its pod meets the `restricted` Pod Security Standard.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: wwwserve
---
apiVersion: v1
kind: Service
metadata:
  name: wwwserve
spec:
  selector: {app: wwwserve}
  ports:
    - {name: http, port: 9000}
---
apiVersion: apps/v1
kind: StatefulSet # unlike a Deployment, it never runs two pods on one data folder
metadata:
  name: wwwserve
spec:
  replicas: 1
  serviceName: wwwserve
  podManagementPolicy: Parallel # otherwise corrected settings never replace a pod that is not ready
  selector:
    matchLabels: {app: wwwserve}
  template:
    metadata:
      labels: {app: wwwserve}
    spec:
      serviceAccountName: wwwserve
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45 # limits.shutdown_grace_s, plus time to settle payments
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch # otherwise each mount opens node.key to the group
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: wwwserve-node # kustomization.yaml names the registry
          args: [serve, --config, /etc/wwwserve/settings.yaml]
          ports:
            - {name: http, containerPort: 9000}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          startupProbe:
            httpGet: {path: /health, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /health, port: http}
            timeoutSeconds: 5
          readinessProbe: # passes while an engine answers, or would start for a request
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/wwwserve/node}
            - {name: settings, mountPath: /etc/wwwserve, readOnly: true}
            - {name: keys, mountPath: /etc/wwwserve-keys, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: settings
          configMap: {name: wwwserve}
        - name: keys
          secret: {secretName: wwwserve-keys, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 5Gi} # event_log.max_mb is 2000
