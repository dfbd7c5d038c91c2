# This pod reads the bucket of team.yaml with its ServiceAccount. Its Secret has the endpoint and the CA, but no key.
apiVersion: v1
kind: ServiceAccount
metadata: {name: serving, namespace: team-ml}
automountServiceAccountToken: false
---
apiVersion: replication.isthmus.dev/v1alpha1
kind: BucketAccess
metadata: {name: serving, namespace: team-ml}
spec:
  buckets: [{name: artifacts, access: Read}]
  serviceAccountName: serving
  secretName: serving-s3
---
apiVersion: v1
kind: Pod
metadata: {name: serving, namespace: team-ml}
spec:
  serviceAccountName: serving
  terminationGracePeriodSeconds: 1
  containers:
    - name: mlflow
      image: registry.example.org/mlflow
      command: [python3, -c, "import signal; signal.pause()"]
      envFrom: [{secretRef: {name: serving-s3}}]
      env:
        - {name: AWS_CA_BUNDLE, value: /etc/s3/ca.crt}
        - {name: AWS_WEB_IDENTITY_TOKEN_FILE, value: /etc/s3/token}
      volumeMounts: [{name: s3, mountPath: /etc/s3, readOnly: true}]
  volumes:
    - name: s3
      projected:
        sources:
          - secret: {name: serving-s3, items: [{key: ca.crt, path: ca.crt}]}
          - serviceAccountToken: {audience: isthmus, path: token}
