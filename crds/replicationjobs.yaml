# Written by `isthmus crds`; change src/rule/resource instead.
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
          ReplicationJob verifies, repairs or backfills one rule once, and keeps the
          counts in status.
        properties:
          spec:
            description: Verifies, repairs or backfills one rule, once.
            properties:
              bandwidthLimit:
                description: |-
                  Bytes a second of this job, sent or, with compare: Content, read at each side; absent means the rule's. No effect
                  on a Verify job unless compare is Content.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              compare:
                default: Checksum
                description: |-
                  Checksum compares stored checksums, metadata, tags and Object Lock; Metadata is a synonym for it. Content also reads
                  the bytes at both sides; not for a Peer of type S3.
                enum:
                - Checksum
                - Metadata
                - Content
                type: string
              peer:
                description: One destination of the rule; absent means all of them.
                maxLength: 253
                minLength: 1
                type: string
              prefix:
                description: Only keys that begin with this.
                maxLength: 1024
                type: string
              ruleRef:
                description: The rule concerned.
                properties:
                  name:
                    description: Name of the object; its namespace is that of the object that refers to it.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              suspend:
                default: false
                description: >-
                  Pauses the job; it resumes where it stood, or from the beginning on a link that
                  has moved to another process.
                type: boolean
              ttlAfterFinished:
                description: The object is deleted this long after it finished; absent means never.
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
              type:
                description: |-
                  Verify reports; Repair sends what differs; Backfill sends the versions older than the rule, and confirms a bucket
                  that was deleted and made again.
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
            description: Observed state of a ReplicationJob.
            properties:
              completionTime:
                description: When the job finished.
                format: date-time
                type: string
              conditions:
                description: What holds now, one entry a type; Ready is the summary.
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
                description: Versions on both sides that differ.
                format: int64
                type: integer
              extra:
                default: 0
                description: Versions at the peer that are not here.
                format: int64
                type: integer
              failed:
                default: 0
                description: Versions that could not be compared or sent.
                format: int64
                type: integer
              missing:
                default: 0
                description: Versions here that the peer lacks.
                format: int64
                type: integer
              observedGeneration:
                description: metadata.generation this status speaks of.
                format: int64
                type: integer
              phase:
                description: Pending, Running, Suspended, Complete or Failed.
                type: string
              repaired:
                default: 0
                description: Versions sent with success, by Repair or Backfill.
                format: int64
                type: integer
              result:
                description: Consistent, Divergent, Repaired or Backfilled.
                type: string
              samples:
                description: At most 20 examples of what was found.
                items:
                  type: string
                maxItems: 20
                type: array
              scanned:
                default: 0
                description: Versions compared.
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
