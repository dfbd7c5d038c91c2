# Commands in the replicator's pod sign their S3 requests with this access key. Its secret key is in Secret isthmus-users.
apiVersion: v1
kind: ConfigMap
metadata: {name: isthmus-s3-login}
data: {endpoint: "https://isthmus-s3.isthmus.svc:9000", access_key: admin}
---
# The site's controller and data path. One replica, because the journal is a local file; component `ha` runs two.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: isthmus-replicator
  labels: {app.kubernetes.io/component: replicator}
spec:
  serviceName: isthmus-peers
  replicas: 1
  selector: {matchLabels: {app.kubernetes.io/component: replicator}}
  template:
    metadata:
      labels: {app.kubernetes.io/component: replicator}
    spec:
      serviceAccountName: isthmus-replicator
      automountServiceAccountToken: true
      enableServiceLinks: false
      # On shutdown, the replicator drains its links for 30 s, then releases them and the Lease.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app.kubernetes.io/component: replicator}}
      containers:
        - name: replicator
          image: isthmus
          args: [serve, --only, replicator, --config, /etc/isthmus/replicator.yaml]
          # The directory of the admin socket, so that commands run with `kubectl exec` find it.
          workingDir: /run/isthmus
          ports:
            - {name: peers, containerPort: 8443}
            - {name: admin, containerPort: 9090}
          # The replicator opens no port until it has read its Site from the API server, so startup may wait.
          startupProbe: {httpGet: {path: /livez, port: admin}, periodSeconds: 1, failureThreshold: 3600}
          # Liveness never depends on peers, store or API server.
          livenessProbe: {httpGet: {path: /livez, port: admin}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 15}
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/isthmus, readOnly: true}
            # Mount directories, never subPath, so that rotated Secrets are picked up.
            - {name: tls, mountPath: /refs/secrets/isthmus-tls, readOnly: true}
            - {name: peer-ca, mountPath: /refs/secrets/peer-ca, readOnly: true}
            - {name: run, mountPath: /run/isthmus}
            - {name: scratch, mountPath: /tmp}
            - {name: journal, mountPath: /var/lib/isthmus}
            - {name: peers, mountPath: /refs/configmaps}
            - {name: join, mountPath: /refs/secrets/isthmus-join, readOnly: true}
            # The replicator copies the other Secrets that resources refer to here. The volume is in memory.
            - {name: run, mountPath: /refs/secrets, subPath: secrets}
            - {name: s3-login, mountPath: /run/isthmus/s3-login, readOnly: true}
      volumes:
        - {name: config, configMap: {name: replicator-config}}
        - {name: tls, secret: {secretName: isthmus-tls, defaultMode: 0440}}
        - {name: peer-ca, secret: {secretName: peer-ca, defaultMode: 0440, optional: true}}
        - {name: run, emptyDir: {medium: Memory, sizeLimit: 64Mi}}
        - {name: scratch, emptyDir: {sizeLimit: 64Mi}}
        # The peers' CAs from ConfigMap isthmus-peers, once it exists.
        - {name: peers, emptyDir: {sizeLimit: 8Mi}}
        # The token with which this site joins another one.
        - {name: join, secret: {secretName: isthmus-join, defaultMode: 0440, optional: true}}
        - name: s3-login
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: isthmus-s3-login}
              - secret: {name: isthmus-users, optional: true, items: [{key: admin, path: secret_key}]}
              - secret: {name: isthmus-s3-tls, optional: true, items: [{key: ca.crt, path: ca.crt}]}
  # The API server adds apiVersion and kind. Without them here, Argo CD reports a permanent difference.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: journal}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
