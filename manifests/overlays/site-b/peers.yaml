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
      - {bucket: orders, origins: [a, c]}
      - {bucket: ledger, origins: [a, c]}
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
      - {bucket: orders, origins: [a, c]}
      - {bucket: ledger, origins: [a, c]}
