apiVersion: replication.isthmus.dev/v1alpha1
kind: ReplicationRule
metadata: {name: orders, namespace: isthmus}
spec:
  siteRef: {name: local}
  bucket: orders
  mode: ActiveActive
  destinations: [{peer: b}]
  recoveryPointObjective: 15m
