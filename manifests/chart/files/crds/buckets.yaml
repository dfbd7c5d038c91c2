# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: buckets.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: Bucket
    plural: buckets
    singular: bucket
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.className
      name: Class
      type: string
    - jsonPath: .status.bucketName
      name: Bucket
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .status.size
      name: Size
      type: string
    - jsonPath: .status.lag
      name: Lag
      type: string
    - jsonPath: .status.conditions[?(@.type=="Replicated")].status
      name: Replicated
      type: string
    - jsonPath: .status.conditions[?(@.type=="Writable")].status
      name: Writable
      type: string
    - jsonPath: .status.used
      name: Used
      type: string
    - jsonPath: .status.restorableSince
      name: Restorable
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Bucket is a team's bucket, within the limits of a BucketClass.
        properties:
          spec:
            description: >-
              The class and the settings of a bucket. S3 clients cannot change a setting that
              is declared here.
            properties:
              bucketName:
                description: |-
                  Full name of the bucket. It must begin with the class's prefix, unless an administrator has assigned the bucket to
                  this namespace. Immutable. Default: the prefix followed by metadata.name.
                maxLength: 63
                minLength: 3
                pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                type: string
              className:
                description: Name of the BucketClass. Immutable.
                maxLength: 253
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                type: string
                x-kubernetes-validations:
                - message: className is immutable
                  rule: self == oldSelf
              cors:
                description: "The CORS rules. An empty list removes them. Default: unchanged."
                items:
                  description: A CORS rule.
                  properties:
                    allowedHeaders:
                      description: "The request headers that they may send. Default: none."
                      items:
                        maxLength: 255
                        pattern: ^[!-~]+$
                        type: string
                      maxItems: 32
                      type: array
                    allowedMethods:
                      description: The methods that they may use.
                      items:
                        description: An HTTP method that CORS can allow.
                        enum:
                        - GET
                        - HEAD
                        - PUT
                        - POST
                        - DELETE
                        type: string
                      maxItems: 5
                      minItems: 1
                      type: array
                    allowedOrigins:
                      description: The origins that may send requests, each with at most one `*`.
                      items:
                        maxLength: 255
                        pattern: ^[!-~]+$
                        type: string
                      maxItems: 32
                      minItems: 1
                      type: array
                    exposeHeaders:
                      description: "The response headers that they may read. Default: none."
                      items:
                        maxLength: 255
                        pattern: ^[!-~]+$
                        type: string
                      maxItems: 32
                      type: array
                    maxAgeSeconds:
                      description: "For how long a browser may cache the answer to a preflight request. Default: the browser's choice."
                      format: int32
                      maximum: 31536000.0
                      minimum: 0.0
                      type: integer
                  required:
                  - allowedMethods
                  - allowedOrigins
                  type: object
                maxItems: 16
                type: array
              deletionPolicy:
                default: Retain
                description: "With Delete, which the class must allow, deleting this resource deletes the bucket if it is empty. Default: Retain."
                enum:
                - Retain
                - Delete
                type: string
              encryption:
                description: "Encrypts new objects with SSE-S3. The store needs a master key. Default: unchanged."
                enum:
                - Enabled
                - Disabled
                - null
                type: string
              lifecycle:
                description: "The lifecycle rules. An empty list removes them, and so does deleting this field. Default: unchanged."
                items:
                  description: A lifecycle rule.
                  properties:
                    abortIncompleteUploadDays:
                      description: "Aborts a multipart upload this many days after it began. Default: never."
                      format: int32
                      maximum: 99999.0
                      minimum: 1.0
                      type: integer
                    expirationDays:
                      description: "Deletes an object this many days after it was written. Default: never."
                      format: int32
                      maximum: 99999.0
                      minimum: 1.0
                      type: integer
                    id:
                      description: Name of the rule.
                      maxLength: 255
                      minLength: 1
                      pattern: ^[!-~]+$
                      type: string
                    noncurrentExpirationDays:
                      description: |-
                        Removes a version this many days after it was overwritten or deleted. Not allowed in a class with a historyWindow.
                        Default: never.
                      format: int32
                      maximum: 99999.0
                      minimum: 1.0
                      type: integer
                    prefix:
                      description: "The beginning of the keys to which the rule applies. Default: all keys."
                      maxLength: 1024
                      type: string
                  required:
                  - id
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - id
                x-kubernetes-list-type: map
              objectLock:
                description: "Enables Object Lock, which cannot be disabled again. Default: unchanged."
                properties:
                  defaultRetention:
                    description: "The retention of every new version. Default: none."
                    properties:
                      days:
                        description: For how many days a new version cannot be deleted.
                        format: int32
                        maximum: 36500.0
                        minimum: 1.0
                        type: integer
                      mode:
                        description: Governance, or Compliance if the class allows it.
                        enum:
                        - Governance
                        - Compliance
                        type: string
                    required:
                    - days
                    - mode
                    type: object
                type: object
              publicRead:
                default: false
                description: "Lets anonymous clients read the objects, if the class allows public access. Default: false."
                type: boolean
              quota:
                description: "Maximum total size of all versions. Default: the class's perBucketDefault."
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              restore:
                description: "Returns objects to an earlier time within the recovery window. The condition Restored has the result. Default: none."
                properties:
                  dryRun:
                    default: false
                    description: "Only counts the changes. Default: false."
                    type: boolean
                  prefix:
                    default: ""
                    description: "The beginning of the keys to restore. Default: all keys."
                    maxLength: 1024
                    type: string
                  to:
                    description: The time to which the objects return, such as `2027-01-31T09:00:00Z`.
                    type: string
                  until:
                    description: >-
                      The end of the changes to undo, usually the present time. Objects that were
                      changed later stay as they are.
                    type: string
                required:
                - to
                - until
                type: object
              revokedKeys:
                description: "IDs from status.keys that end for good, for all their buckets, even if their site is down. Default: none."
                items:
                  maxLength: 128
                  type: string
                maxItems: 64
                type: array
              versioning:
                description: |-
                  Whether old versions are kept. With Enabled, only lifecycle rules and the class's historyWindow expire them. Default:
                  Enabled with objectLock. In a class with peers or a window, they stay for that window. Otherwise unchanged.
                enum:
                - Enabled
                - Suspended
                - null
                type: string
            required:
            - className
            type: object
            x-kubernetes-validations:
            - message: bucketName is immutable
              rule: >-
                has(self.bucketName) == has(oldSelf.bucketName) && (!has(self.bucketName) ||
                self.bucketName == oldSelf.bucketName)
          status:
            default:
              observedGeneration: -1
            description: Observed state of a Bucket.
            properties:
              bucketName:
                description: Name of the bucket for S3 clients.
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
              keys:
                additionalProperties:
                  type: string
                description: >-
                  The IDs of the teams' keys that can use the bucket, each with its BucketAccess
                  as `NAMESPACE~NAME[@PEER]`.
                type: object
              lag:
                description: >-
                  Age of the oldest change that a peer lacks, or `unknown`. Absent in a class
                  without peers.
                type: string
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
              quota:
                description: The quota that applies.
                type: string
              restorableSince:
                description: >-
                  The earliest time to which the bucket can be restored. Absent without a
                  recovery window.
                type: string
              site:
                description: The site that serves this resource.
                type: string
              size:
                description: Total size of all versions, such as `1.2GiB`.
                type: string
              sizeBytes:
                description: Total size of all versions in bytes.
                format: int64
                type: integer
              used:
                description: The share of the quota that is used, such as `42%`.
                type: string
            type: object
        required:
        - spec
        title: Bucket
        type: object
    served: true
    storage: true
    subresources:
      status: {}
