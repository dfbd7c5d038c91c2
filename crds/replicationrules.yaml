# Written by `isthmus crds`; change src/rule/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: replicationrules.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: ReplicationRule
    plural: replicationrules
    shortNames:
    - rr
    singular: replicationrule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.bucket
      name: Bucket
      type: string
    - jsonPath: .spec.mode
      name: Mode
      type: string
    - description: destinations within the objective / all
      jsonPath: .status.peersReady
      name: Peers
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: age of the oldest change not yet on every peer; empty when there is none
      jsonPath: .status.oldestPendingTime
      name: Lag
      type: date
    - jsonPath: .status.backlogVersions
      name: Backlog
      type: integer
    - jsonPath: .status.backlogBytes
      name: Bytes
      type: string
    - jsonPath: .status.parkedVersions
      name: Parked
      type: integer
    - jsonPath: .spec.recoveryPointObjective
      name: RPO
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: ReplicationRule replicates one bucket of this site to one or more peers.
        properties:
          spec:
            description: Replicates one bucket of this site to one or more peers.
            properties:
              bandwidthLimit:
                description: Bytes a second for this rule over all peers; absent means no limit.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              brake:
                default:
                  minVersions: 10000
                  percent: 50
                  window: 10m
                description: >-
                  When mass deletes are held back. No effect if replicate.deleteMarkers is
                  Disabled.
                properties:
                  minVersions:
                    default: 10000
                    description: Fewer deletes than this never engage it.
                    format: int64
                    minimum: 1.0
                    type: integer
                  percent:
                    default: 50
                    description: >-
                      Share of the bucket's versions whose deletion within the window engages the
                      brake.
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                  window:
                    default: 10m
                    description: Length of the window, 1s to 24h.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: window is between 1s and 24h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
                type: object
              brakeRelease:
                default: 0
                description: Raise it to release what the brake holds now; it never falls.
                format: int64
                minimum: 0.0
                type: integer
                x-kubernetes-validations:
                - message: brakeRelease only rises
                  rule: self >= oldSelf
              bucket:
                description: Bucket of this site.
                maxLength: 63
                minLength: 3
                pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                type: string
                x-kubernetes-validations:
                - message: bucket is immutable
                  rule: self == oldSelf
                - message: a bucket name has no two dots in a row
                  rule: "!self.contains('..')"
              destinations:
                description: Where to.
                items:
                  description: One peer a rule sends to.
                  properties:
                    bandwidthLimit:
                      description: Bytes a second for this rule and peer; absent means no limit.
                      maxLength: 20
                      pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                      type: string
                    bucket:
                      description: Bucket at the peer; absent means the same name.
                      maxLength: 63
                      minLength: 3
                      pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                      type: string
                    peer:
                      description: Name of a Peer in the same namespace; the key of this list.
                      maxLength: 253
                      minLength: 1
                      type: string
                    suspend:
                      default: false
                      description: Stops sending to this peer; the cursor waits in the store's feed.
                      type: boolean
                  required:
                  - peer
                  type: object
                maxItems: 8
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - peer
                x-kubernetes-list-type: map
              filter:
                description: Which objects; absent means all.
                properties:
                  prefix:
                    description: Keys begin with this.
                    maxLength: 1024
                    type: string
                  tags:
                    additionalProperties:
                      maxLength: 256
                      type: string
                    description: Objects carry all of these tags.
                    maxProperties: 10
                    type: object
                type: object
              forward:
                default: Own
                description: >-
                  Own sends what was written at this site; All relays what other sites wrote too,
                  except what the peer itself wrote.
                enum:
                - Own
                - All
                type: string
              mode:
                default: OneWay
                description: |-
                  Declares whether the peers write to the same bucket (ActiveActive) or not (OneWay). It does not change what is sent
                  or accepted: the other direction needs a rule at the peer and an inbound entry in its Peer resource here.
                  ActiveActive is refused if a destination is a Peer of type S3.
                enum:
                - OneWay
                - ActiveActive
                type: string
              ordering:
                default: None
                description: |-
                  CommitOrder applies the versions of this rule at the peer in commit order, so that WAL and "backup complete"
                  markers follow their data; None orders per key only.
                enum:
                - None
                - CommitOrder
                type: string
              priority:
                default: 0
                description: >-
                  Of the rules of a bucket that match an object for one peer, the highest
                  applies; it does not rank transfers.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              readFromPeers:
                default: Disabled
                description: >-
                  Whether a GET of a key not here yet may be answered from a peer of this rule.
                  No effect for a Peer of type S3.
                enum:
                - Enabled
                - Disabled
                type: string
              recoveryPointObjective:
                description: >-
                  Longest lag that is in order, 1s to 24h; absent means none is promised and
                  LagWithinObjective stays Unknown.
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
                x-kubernetes-validations:
                - message: recoveryPointObjective is between 1s and 24h
                  rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
              replicate:
                default:
                  bucketDocuments: Disabled
                  deleteMarkers: Enabled
                  existingObjects: Enabled
                  objectLock: Enabled
                  tags: Enabled
                  versionDeletes: Disabled
                description: What of an object is replicated.
                properties:
                  bucketDocuments:
                    default: Disabled
                    description: >-
                      The bucket's lifecycle, tags and CORS; policies never travel. No effect for a
                      Peer of type S3.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  deleteMarkers:
                    default: Enabled
                    description: Delete markers.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  existingObjects:
                    default: Enabled
                    description: Versions older than the rule.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  objectLock:
                    default: Enabled
                    description: Retention and legal hold.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  tags:
                    default: Enabled
                    description: Object tags and their changes.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  versionDeletes:
                    default: Disabled
                    description: Permanent deletes of one version.
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                type: object
                x-kubernetes-validations:
                - message: versionDeletes needs deleteMarkers
                  rule: self.versionDeletes == 'Disabled' || self.deleteMarkers == 'Enabled'
              siteRef:
                description: The Site whose bucket this is.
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
                description: Stops sending; the cursors wait in the store's feed.
                type: boolean
              transferClass:
                default: Interactive
                description: Interactive goes before Bulk when the link is full.
                enum:
                - Interactive
                - Bulk
                type: string
            required:
            - bucket
            - destinations
            - siteRef
            type: object
            x-kubernetes-validations:
            - message: "a delete marker has no tags: with filter.tags, replicate.deleteMarkers is Disabled"
              rule: "!has(self.filter) || !has(self.filter.tags) || self.filter.tags.size() == 0 || self.replicate.deleteMarkers == 'Disabled'"
          status:
            description: Observed state of a ReplicationRule.
            properties:
              backlogBytes:
                description: Bytes not yet on every peer.
                maxLength: 20
                pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                type: string
              backlogVersions:
                description: Versions not yet on every peer.
                format: int64
                type: integer
              brakeReleased:
                description: spec.brakeRelease last carried out.
                format: int64
                type: integer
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
              destinations:
                description: One entry a destination.
                items:
                  description: Observed state of one destination of a rule.
                  properties:
                    backlogBytes:
                      description: Bytes not yet on this peer.
                      maxLength: 20
                      pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                      type: string
                    backlogVersions:
                      description: Versions not yet on this peer.
                      format: int64
                      type: integer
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
                    existingObjects:
                      description: Progress of the versions older than the rule.
                      properties:
                        completionTime:
                          description: When the last one arrived.
                          format: date-time
                          type: string
                        copied:
                          default: 0
                          description: Of these, versions now at the peer.
                          format: int64
                          type: integer
                        listed:
                          default: 0
                          description: Versions listed so far.
                          format: int64
                          type: integer
                      type: object
                    lastReplicatedTime:
                      description: When this peer last confirmed a version.
                      format: date-time
                      type: string
                    oldestPendingTime:
                      description: >-
                        Commit time of the oldest change not yet on this peer; absent when there is
                        none.
                      format: date-time
                      type: string
                    parkedVersions:
                      description: Versions parked for this peer.
                      format: int64
                      type: integer
                    peer:
                      description: Name of the Peer; the key of this list.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - peer
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - peer
                x-kubernetes-list-type: map
              measuredTime:
                description: When the numbers above were taken.
                format: date-time
                type: string
              observedGeneration:
                description: metadata.generation this status speaks of.
                format: int64
                type: integer
              oldestPendingTime:
                description: >-
                  Commit time of the oldest change not yet on every peer; absent when there is
                  none.
                format: date-time
                type: string
              parkedVersions:
                description: >-
                  Versions parked after a failure that retrying does not cure; they wait for a
                  person.
                format: int64
                type: integer
              peersReady:
                description: Destinations within the objective / all, such as `1/2`.
                type: string
            type: object
        required:
        - spec
        title: ReplicationRule
        type: object
    selectableFields:
    - jsonPath: .spec.bucket
    served: true
    storage: true
    subresources:
      status: {}
