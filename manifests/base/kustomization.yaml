# One site: a store and its replicator. An overlay sets the site's identity.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: isthmus
resources:
  - namespace.yaml
  - serviceaccounts.yaml
  - role.yaml
  - rolebinding.yaml
  - services.yaml
  - peers.yaml
  - pdbs.yaml
  - networkpolicies.yaml
  - store.yaml
  - replicator.yaml
configMapGenerator:
  - name: replicator-config
    files: [config/replicator.yaml]
labels:
  - pairs: {app.kubernetes.io/name: isthmus}
    includeSelectors: false
    includeTemplates: true
