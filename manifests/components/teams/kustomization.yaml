# Lets teams request buckets from their own namespaces. Needs Kubernetes 1.30 or later.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - networkpolicy.yaml
  - rbac.yaml
