apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: isthmus
  namespace: isthmus
  # kube-prometheus-stack selects resources by the name of its Helm release.
  labels: {release: kube-prometheus-stack}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: isthmus}}
  podMetricsEndpoints: [{port: admin, path: /metrics, interval: 15s}]
