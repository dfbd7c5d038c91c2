apiVersion: v1
kind: ServiceAccount
metadata: {name: isthmus-store}
automountServiceAccountToken: false
---
# The replicator's pods opt in to the token themselves.
apiVersion: v1
kind: ServiceAccount
metadata: {name: isthmus-replicator}
automountServiceAccountToken: false
