# The S3 endpoint for applications: https://isthmus-s3.isthmus.svc:9000.
apiVersion: v1
kind: Service
metadata: {name: isthmus-s3}
spec:
  selector: {app.kubernetes.io/component: store}
  ports: [{name: s3, port: 9000, targetPort: s3, appProtocol: https}]
---
# The store's private API. The Service is headless, as a StatefulSet requires.
apiVersion: v1
kind: Service
metadata: {name: isthmus-store}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/component: store}
  ports: [{name: api, port: 9001, targetPort: api}]
---
# The endpoint for peers. An overlay exposes it outside the cluster.
apiVersion: v1
kind: Service
metadata: {name: isthmus-peers}
spec:
  selector: {app.kubernetes.io/component: replicator}
  ports: [{name: peers, port: 8443, targetPort: peers}]
