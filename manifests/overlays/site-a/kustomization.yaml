# Site a of three.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base, site.yaml, peers.yaml]
namespace: isthmus
configMapGenerator:
  - name: store-config
    files: [config/store.yaml]
images:
  # In production, pin the image by digest.
  - {name: isthmus, newName: isthmus, newTag: dev}
