apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: isthmus-self-signed, namespace: isthmus}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: isthmus-ca, namespace: isthmus}
spec:
  isCA: true
  commonName: isthmus
  secretName: isthmus-ca
  issuerRef: {kind: Issuer, name: isthmus-self-signed}
  duration: 87600h
  usages: [cert sign, crl sign]
  # By default, cert-manager would replace the key that peers trust whenever it reissues the certificate.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
