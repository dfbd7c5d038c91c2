apiVersion: replication.isthmus.dev/v1alpha1
kind: Peer
metadata: {name: a}
spec:
  type: Replicator
  replicator:
    siteID: a
    endpoint: "https://replication.a.example.org:8443"
    tls: {caRef: {kind: Secret, name: peer-ca}, identities: ["spiffe://isthmus.example.org/site/a/replicator"]}
    # What site a may write here. `origins` includes the third site, whose versions may be relayed or repaired.
    inbound:
      - {bucket: orders, origins: [a, b]}
      - {bucket: ledger, origins: [a, b]}
---
apiVersion: replication.isthmus.dev/v1alpha1
kind: Peer
metadata: {name: b}
spec:
  type: Replicator
  replicator:
    siteID: b
    endpoint: "https://replication.b.example.org:8443"
    tls: {caRef: {kind: Secret, name: peer-ca}, identities: ["spiffe://isthmus.example.org/site/b/replicator"]}
    # What site b may write here. `origins` includes the third site, whose versions may be relayed or repaired.
    inbound:
      - {bucket: orders, origins: [a, b]}
      - {bucket: ledger, origins: [a, b]}
