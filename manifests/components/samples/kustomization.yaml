# Examples to start from: a rule, a job, and a database for component ha. Change the rule's Peer b to yours.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [rule.yaml, job.yaml]
components: [../postgres]
