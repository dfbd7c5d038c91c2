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
      - {bucket: orders, origins: [b, c]}
      - {bucket: ledger, origins: [b, c]}
---
apiVersion: replication.isthmus.dev/v1alpha1
kind: Peer
metadata: {name: c}
spec:
  type: Replicator
  replicator:
    siteID: c
    endpoint: "https://replication.c.example.org:8443"
    tls: {caRef: {kind: Secret, name: peer-ca}, identities: ["spiffe://isthmus.example.org/site/c/replicator"]}
    # What site c may write here. `origins` includes the third site, whose versions may be relayed or repaired.
    inbound:
      - {bucket: orders, origins: [b, c]}
      - {bucket: ledger, origins: [b, c]}
