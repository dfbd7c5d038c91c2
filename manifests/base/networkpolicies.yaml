# Deny all ingress and egress in the namespace; the policies below allow what is needed.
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
        # NodeLocal DNSCache listens on an address of the node.
        - ipBlock: {cidr: 169.254.0.0/16}
      ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    # NodeLocal DNSCache also answers at the DNS Service's address, from the host's network, which no selector matches.
    # OpenShift's DNS pods listen on 5353. If neither applies, an overlay can remove this rule.
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
---
# The store has no egress: tiers, Vault, notification and audit targets, and token issuers need their own policy. S3 is open to
# namespaces with the label and to commands in the replicator's pod, and the private API only to the replicator.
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
      ports: [{port: 9001}, {port: 9000}]
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/component: store}}}]
      ports: [{port: 9002}]
    - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
      ports: [{port: 9090}]
  egress:
    - to: [{podSelector: {matchLabels: {app.kubernetes.io/component: store}}}]
      ports: [{port: 9002}]
---
# Peers are outside the cluster and authenticate by certificate. An overlay can restrict 8443 to their addresses.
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
    # Peers, S3 targets (MinIO and RustFS on 9000, Ceph on 7480), and the API server, which is on 443 or, behind its
    # Service, on 6443.
    - ports: [{port: 8443}, {port: 443}, {port: 6443}, {port: 9000}, {port: 7480}]
    # Peers that are exposed through a NodePort.
    - ports: [{port: 30000, endPort: 32767}]
    # The agent of EKS Pod Identity, which issues the credentials for AWS S3.
    - to: [{ipBlock: {cidr: 169.254.170.23/32}}, {ipBlock: {cidr: "fd00:ec2::23/128"}}]
      ports: [{port: 80}]
