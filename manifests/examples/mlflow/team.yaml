# The team applies this same file in every cluster.
apiVersion: replication.isthmus.dev/v1alpha1
kind: Bucket
metadata: {name: artifacts, namespace: team-ml}
spec: {className: replicated}
---
apiVersion: replication.isthmus.dev/v1alpha1
kind: BucketAccess
metadata: {name: mlflow, namespace: team-ml}
spec:
  buckets: [{name: artifacts, access: ReadWrite}]
  secretName: mlflow-s3
---
apiVersion: v1
kind: Pod
metadata: {name: mlflow, namespace: team-ml}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: mlflow
      # Use any image with Python and the packages of requirements.txt.
      image: registry.example.org/mlflow
      command: [python3, -c, "import signal; signal.pause()"]
      envFrom: [{secretRef: {name: mlflow-s3}}]
      env: [{name: AWS_CA_BUNDLE, value: /etc/s3/ca.crt}]
      volumeMounts: [{name: s3, mountPath: /etc/s3, readOnly: true}]
  volumes:
    - {name: s3, secret: {secretName: mlflow-s3, items: [{key: ca.crt, path: ca.crt}]}}
