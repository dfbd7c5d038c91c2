# Lets the pods of every namespace connect to S3, because a NetworkPolicy cannot follow the patterns of a BucketClass.
# An overlay that deletes this policy must give each team's namespace the label replication.isthmus.dev/s3-client=true.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: teams}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/component: store}}
  policyTypes: [Ingress]
  ingress:
    - from: [{namespaceSelector: {}}]
      ports: [{port: 9000}]
