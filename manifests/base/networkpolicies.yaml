# Nothing in, nothing out, for every pod of the namespace; the policies below open what is needed.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: default-deny}
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: dns}
spec:
  podSelector: {}
  policyTypes: [Egress]
  egress:
    - to:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
        # NodeLocal DNSCache answers at an address of the node itself.
        - ipBlock: {cidr: 169.254.0.0/16}
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
---
# The store dials nobody; tiers, Vault, receivers of events or of the audit log, and issuers of keys need a policy of their own. S3 for
# namespaces that carry the label, the private API for the replicator alone.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: store}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/component: store}}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{namespaceSelector: {matchLabels: {replication.isthmus.dev/s3-client: "true"}}}]
      ports: [{port: 9000}]
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/component: replicator}}}]
      ports: [{port: 9001}]
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/component: store}}}]
      ports: [{port: 9002}]
    - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
      ports: [{port: 9090}]
  egress:
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/component: store}}}]
      ports: [{port: 9002}]
---
# Peers stand outside the cluster and prove themselves by certificate; an overlay that knows their addresses narrows 8443.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: replicator}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/component: replicator}}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 8443}]
    - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
      ports: [{port: 9090}]
  egress:
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/component: store}}}]
      ports: [{port: 9001}]
    # Peers, S3 endpoints (MinIO and RustFS on 9000, Ceph on 7480), and the API server, which is seen on 443 or, behind its
    # Service, on 6443.
    - ports: [{port: 8443}, {port: 443}, {port: 6443}, {port: 9000}, {port: 7480}]
    # Peers whose Service is a port of their nodes.
    - ports: [{port: 30000, endPort: 32767}]
