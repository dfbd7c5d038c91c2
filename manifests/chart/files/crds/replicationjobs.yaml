# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: replicationjobs.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: ReplicationJob
    plural: replicationjobs
    shortNames:
    - rjob
    singular: replicationjob
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.ruleRef.name
      name: Rule
      type: string
    - jsonPath: .spec.type
      name: Type
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.scanned
      name: Scanned
      type: integer
    - jsonPath: .status.different
      name: Different
      type: integer
    - jsonPath: .status.repaired
      name: Repaired
      type: integer
    - jsonPath: .status.result
      name: Result
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          ReplicationJob verifies, repairs or backfills one rule once, and reports the
          result in its status.
        properties:
          spec:
            description: The operation to run and the rule to run it on.
            properties:
              bandwidthLimit:
                description: |-
                  Maximum bytes per second that the job sends or, with compare: Content, reads at each site. No effect on a Verify
                  job unless compare is Content. Default: the rule's limit.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              compare:
                default: Checksum
                description: |-
                  Checksum compares stored checksums, metadata, tags and Object Lock settings; Metadata is a synonym. Content also
                  reads the data at both sites, and is not supported for a Peer of type S3. Default: Checksum.
                enum:
                - Checksum
                - Metadata
                - Content
                type: string
              peer:
                description: "Limits the job to the rule's destination with this Peer name. Default: all destinations."
                maxLength: 253
                minLength: 1
                type: string
              prefix:
                description: "Limits the job to keys with this prefix. Default: all keys."
                maxLength: 1024
                type: string
              ruleRef:
                description: The ReplicationRule to verify, repair or backfill.
                properties:
                  name:
                    description: Name of the object, in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              suspend:
                default: false
                description: |-
                  Pauses the job. It later resumes where it stopped, or restarts if the link has moved to another replicator.
                  Default: false.
                type: boolean
              ttlAfterFinished:
                description: "How long after it has finished this resource is deleted. Default: never."
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
              type:
                description: |-
                  Verify reports differences. Repair also sends the versions that are missing or different. Backfill sends the
                  versions that are older than the rule, and those found in a bucket that was deleted and recreated.
                enum:
                - Verify
                - Repair
                - Backfill
                type: string
            required:
            - ruleRef
            - type
            type: object
            x-kubernetes-validations:
            - message: only suspend, bandwidthLimit and ttlAfterFinished can change
              rule: >-
                self.ruleRef == oldSelf.ruleRef && self.type == oldSelf.type && self.compare ==
                oldSelf.compare && has(self.peer) == has(oldSelf.peer) && (!has(self.peer) ||
                self.peer == oldSelf.peer) && has(self.prefix) == has(oldSelf.prefix) &&
                (!has(self.prefix) || self.prefix == oldSelf.prefix)
          status:
            default:
              observedGeneration: -1
            description: Observed state of a ReplicationJob.
            properties:
              completionTime:
                description: When the job finished.
                format: date-time
                type: string
              conditions:
                description: Current conditions, one per type.
                items:
                  properties:
                    lastTransitionTime:
                      format: date-time
                      type: string
                    message:
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      maxLength: 316
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              different:
                default: 0
                description: Number of versions that exist at both sites but differ.
                format: int64
                type: integer
              extra:
                default: 0
                description: Number of versions that exist only at the peer.
                format: int64
                type: integer
              failed:
                default: 0
                description: Number of versions that could not be compared or sent.
                format: int64
                type: integer
              missing:
                default: 0
                description: Number of local versions that are missing at the peer.
                format: int64
                type: integer
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
              phase:
                description: "Current phase: Pending, Running, Suspended, Complete or Failed."
                type: string
              repaired:
                default: 0
                description: Number of versions that Repair or Backfill sent successfully.
                format: int64
                type: integer
              result:
                description: |-
                  Outcome of the job: Consistent, Divergent, Repaired, Backfilled, or Archived if a one-way peer only has more
                  because it keeps expired objects.
                type: string
              samples:
                description: Examples of the differences found.
                items:
                  type: string
                maxItems: 20
                type: array
              scanned:
                default: 0
                description: Number of versions compared.
                format: int64
                type: integer
              startTime:
                description: When the job began to run.
                format: date-time
                type: string
            type: object
        required:
        - spec
        title: ReplicationJob
        type: object
    served: true
    storage: true
    subresources:
      status: {}
