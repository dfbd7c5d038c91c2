# Least-privilege RBAC for the controller. Overlays patch these rules by index, so add new ones at the end.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: isthmus-replicator}
rules:
  - apiGroups: [replication.isthmus.dev]
    resources: [sites, peers, replicationrules, replicationjobs, failoverdrills, storeusers, migrations]
    verbs: [get, list, watch]
  # With `site_file`, the replicator creates the Site from a file once the CRD is installed.
  - apiGroups: [replication.isthmus.dev]
    resources: [sites]
    verbs: [create, patch]
  # `isthmus peer join`, `replicate` and `peer remove` write Peers, rules and the CA of each peer.
  - apiGroups: [replication.isthmus.dev]
    resources: [peers, replicationrules]
    verbs: [create, patch, delete]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [isthmus-peers]
    verbs: [get, list, watch, patch]
  # Finalizers.
  - apiGroups: [replication.isthmus.dev]
    resources: [replicationrules, replicationjobs, failoverdrills]
    verbs: [patch]
  # ttlAfterFinished.
  - apiGroups: [replication.isthmus.dev]
    resources: [replicationjobs, failoverdrills]
    verbs: [delete]
  - apiGroups: [replication.isthmus.dev]
    resources: [sites/status, peers/status, replicationrules/status, replicationjobs/status, failoverdrills/status]
    verbs: [get, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [isthmus-controller]
    verbs: [get, update]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # The Secrets and ConfigMaps that StoreUsers and Peers refer to. Their names are not known in advance.
  - apiGroups: [""]
    resources: [secrets, configmaps]
    verbs: [get, list, watch]
  - apiGroups: [replication.isthmus.dev]
    resources: [storeusers/status, migrations/status]
    verbs: [get, patch]
  # `isthmus migrate` changes the phases of an existing Migration.
  - apiGroups: [replication.isthmus.dev]
    resources: [migrations]
    verbs: [patch]
  # Optional kinds, which commands such as `isthmus replicate --all` also write.
  - apiGroups: [replication.isthmus.dev]
    resources: [sitereplications, failovergroups]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [replication.isthmus.dev]
    resources: [sitereplications/status, failovergroups/status, bucketclasses/status]
    verbs: [get, patch]
  - apiGroups: [replication.isthmus.dev]
    resources: [bucketclasses]
    verbs: [get, list, watch]
---
# Drills inject failures, so bind this Role only to users who may start them.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: isthmus-drill-editor}
rules:
  - apiGroups: [replication.isthmus.dev]
    resources: [failoverdrills]
    verbs: [get, list, watch, create, update, patch, delete]
