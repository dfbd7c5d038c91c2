# The journal's database, managed by the CloudNativePG operator.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: isthmus-journal-db, namespace: isthmus}
spec:
  instances: 2
  storage: {size: 2Gi}
  bootstrap: {initdb: {database: isthmus, owner: isthmus}}
