# Gives each store pod a DNS name, such as isthmus-store-0.isthmus-nodes.
apiVersion: v1
kind: Service
metadata:
  name: isthmus-nodes
  namespace: isthmus
  labels: {app.kubernetes.io/name: isthmus}
spec:
  clusterIP: None
  # A pod becomes Ready only after the others have reached it.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/component: store}
  ports: [{name: nodes, port: 9002, targetPort: nodes}]
