# A store on one node, whose single replica owns all volumes. Component `nodes` spreads it over several.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: isthmus-store
  labels: {app.kubernetes.io/component: store}
spec:
  serviceName: isthmus-store
  replicas: 1
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/component: store}}
  template:
    metadata:
      labels: {app.kubernetes.io/component: store}
    spec:
      serviceAccountName: isthmus-store
      automountServiceAccountToken: false
      enableServiceLinks: false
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
          labelSelector: {matchLabels: {app.kubernetes.io/component: store}}
      containers:
        - name: store
          image: isthmus
          args: [serve, --only, store, --config, /etc/isthmus/store.yaml, --create-drive-directories, --wait-for-replicator]
          ports:
            - {name: s3, containerPort: 9000}
            - {name: api, containerPort: 9001}
            - {name: admin, containerPort: 9090}
          # The store answers /livez while it opens its drives, however long that takes. A startup probe would delay the
          # first readiness probe, and so prolong every S3 outage.
          livenessProbe: {httpGet: {path: /livez, port: admin}, initialDelaySeconds: 600, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 15}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /etc/isthmus, readOnly: true}
            - {name: tls, mountPath: /etc/isthmus-tls, readOnly: true}
            - {name: s3-tls, mountPath: /etc/isthmus-s3-tls, readOnly: true}
            - {name: users, mountPath: /etc/isthmus-users, readOnly: true}
            - {name: scratch, mountPath: /tmp}
            - {name: drive-0, mountPath: /drives/0}
            - {name: drive-1, mountPath: /drives/1}
            - {name: drive-2, mountPath: /drives/2}
            - {name: drive-3, mountPath: /drives/3}
      volumes:
        - {name: config, configMap: {name: store-config}}
        - {name: tls, secret: {secretName: isthmus-store-tls, defaultMode: 0440}}
        # The certificate of the S3 listener.
        - {name: s3-tls, secret: {secretName: isthmus-s3-tls, defaultMode: 0440}}
        # One secret key for each user in the configuration.
        - {name: users, secret: {secretName: isthmus-users, defaultMode: 0440}}
        - {name: scratch, emptyDir: {sizeLimit: 64Mi}}
  # The API server adds apiVersion and kind. Without them here, Argo CD reports a permanent difference.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: drive-0}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: drive-1}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: drive-2}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: drive-3}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
