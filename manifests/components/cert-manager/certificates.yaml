# Whoever operates your CA must create its Secret, with tls.crt and tls.key.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: isthmus-ca, namespace: isthmus}
spec:
  ca: {secretName: isthmus-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: isthmus-tls, namespace: isthmus}
spec:
  secretName: isthmus-tls
  issuerRef: {kind: Issuer, name: isthmus-ca}
  duration: 24h
  renewBefore: 8h
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  # Exactly one URI, which peers must match in full.
  uris: [spiffe://isthmus.example.org/site/SITE/replicator]
  dnsNames: [replication.SITE.example.org]
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: isthmus-store-tls, namespace: isthmus}
spec:
  secretName: isthmus-store-tls
  issuerRef: {kind: Issuer, name: isthmus-ca}
  duration: 24h
  renewBefore: 8h
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  uris: [spiffe://isthmus.example.org/site/SITE/store]
  dnsNames: [isthmus-store.isthmus.svc]
---
# No URI, so this certificate cannot authenticate to peers. An overlay adds the external host names of the S3 endpoint.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: isthmus-s3-tls, namespace: isthmus}
spec:
  secretName: isthmus-s3-tls
  issuerRef: {kind: Issuer, name: isthmus-ca}
  duration: 24h
  renewBefore: 8h
  usages: [digital signature, server auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  dnsNames: [isthmus-s3.isthmus.svc, isthmus-s3.isthmus.svc.cluster.local, localhost]
