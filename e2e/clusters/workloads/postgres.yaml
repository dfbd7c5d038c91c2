# The data is in an emptyDir, so a recreated pod has an empty database.
apiVersion: v1
kind: Pod
metadata: {name: postgres, labels: {app: postgres}}
spec:
  nodeSelector: {node-role.kubernetes.io/control-plane: ""}
  tolerations: [{key: node-role.kubernetes.io/control-plane}, {key: node.kubernetes.io/unschedulable}]
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
  containers:
    - name: postgres
      image: $image
      command: [sh, /config/postgres.sh]
      resources: {requests: {cpu: 250m}}
      startupProbe: {tcpSocket: {port: 5432}, periodSeconds: 2, failureThreshold: 150}
      volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
  volumes:
    - {name: config, secret: {secretName: postgres, defaultMode: 0440}}
    - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec:
  selector: {app: postgres}
  ports: [{port: 5432}]
