# Written by `isthmus tools crds`; change src/rule/src/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sitereplications.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: SiteReplication
    plural: sitereplications
    singular: sitereplication
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.peersReady
      name: Peers
      type: string
    - jsonPath: .spec.historyWindow
      name: History
      type: string
    - jsonPath: .spec.recoveryWindow
      name: Recovery
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          SiteReplication replicates present and future buckets, their settings and the
          accounts. Each peer needs one too.
        properties:
          spec:
            description: The peers, and what this site agrees to share with them.
            properties:
              accounts:
                default: Disabled
                description: |-
                  Shares users, groups, policies and keys. This gives the peers' administrators full access to this site. Default:
                  Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              buckets:
                default:
                  include:
                  - "*"
                description: >-
                  The buckets to replicate. A ReplicationRule for the same bucket and peer takes
                  precedence.
                properties:
                  exclude:
                    description: "Names and patterns of buckets to leave out, even if they are included. Default: none."
                    items:
                      maxLength: 63
                      minLength: 1
                      pattern: ^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$
                      type: string
                    maxItems: 256
                    type: array
                  include:
                    default:
                    - "*"
                    description: "Names of buckets, or patterns that end in `*`, such as `team-*`. Default: `*`."
                    items:
                      maxLength: 63
                      minLength: 1
                      pattern: ^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$
                      type: string
                    maxItems: 256
                    minItems: 1
                    type: array
                type: object
              historyWindow:
                description: |-
                  How many days this site keeps a version after it was overwritten or deleted, such as `30d`. A bucket's own rule for
                  noncurrent versions takes precedence. Default: no limit.
                maxLength: 6
                pattern: ^[1-9][0-9]{0,4}d$
                type: string
              introductions:
                default: Disabled
                description: |-
                  Lets the peers with direction Both introduce further sites, which are added to peers. A resource that Git or
                  another tool manages is never changed; its status says what to add. Default: Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              overrides:
                description: |-
                  Settings that replace those of every other resource for the buckets in buckets.include. The resource must list those
                  buckets by name, and have no peers. Default: none.
                properties:
                  keepVersions:
                    description: |-
                      Keeps old versions for ever, for applications that use them as data. No window expires them, but the buckets' own
                      lifecycle rules still do. Default: false.
                    type: boolean
                  recoveryWindow:
                    description: "The buckets' recovery window, such as `7d`, or `none`. Default: that of their rules, their class or the site."
                    maxLength: 6
                    pattern: ^([1-9][0-9]{0,4}d|none)$
                    type: string
                type: object
              peers:
                description: "The sites to replicate with. Only what both sites allow is replicated. Default: none."
                items:
                  description: A site that this one replicates with.
                  properties:
                    direction:
                      default: Both
                      description: "Whether this site sends to the peer, receives from it, or both. Default: Both."
                      enum:
                      - Both
                      - Send
                      - Receive
                      type: string
                    name:
                      description: >-
                        Name of a Peer of type Replicator. A Peer can be in only one SiteReplication of
                        a Site.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              recoveryWindow:
                description: |-
                  How many days this site can restore whatever was overwritten, deleted or expired in the selected buckets, such as
                  `30d`, also without peers. Deletes of versions and buckets then take effect at every peer that has one too.
                  Versions expire that long after they become noncurrent, except for those that already were. Default: none.
                maxLength: 6
                pattern: ^[1-9][0-9]{0,4}d$
                type: string
              removedSites:
                description: "IDs of former members, which are not introduced again. Default: none."
                items:
                  maxLength: 32
                  minLength: 1
                  pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  type: string
                maxItems: 256
                type: array
              settings:
                default: Disabled
                description: |-
                  Shares the buckets' settings, including their policies. This lets the peers' administrators decide who may access
                  those buckets here. Default: Disabled.
                enum:
                - Enabled
                - Disabled
                type: string
              siteRef:
                description: The local Site.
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
                description: "Pauses the sending of objects, and the exchange of buckets, settings and accounts. Default: false."
                type: boolean
              template:
                default:
                  brake:
                    minVersions: 10000
                    percent: 50
                    window: 10m
                  readFromPeers: Disabled
                  replicate:
                    deleteMarkers: Enabled
                    versionDeletes: Disabled
                  transferClass: Interactive
                description: The options of the rule for each bucket and peer.
                properties:
                  bandwidthLimit:
                    description: |-
                      Maximum bytes per second for each bucket and peer. The Peer and the Site have limits for all buckets together.
                      Default: no limit.
                    maxLength: 20
                    pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                    type: string
                  brake:
                    default:
                      minVersions: 10000
                      percent: 50
                      window: 10m
                    description: >-
                      Thresholds at which a bucket's mass deletes are held back until an operator
                      releases them.
                    properties:
                      minVersions:
                        default: 10000
                        description: "Minimum number of deletes within the window to engage the brake. Default: 10000."
                        format: int64
                        minimum: 1.0
                        type: integer
                      percent:
                        default: 50
                        description: "Percentage of the bucket's versions, or of its current objects, that must be deleted within the window to engage the brake. Default: 50."
                        format: int32
                        maximum: 100.0
                        minimum: 1.0
                        type: integer
                      window:
                        default: 10m
                        description: "Period over which deletes are counted, from 1s to 24h. Default: 10m."
                        maxLength: 24
                        pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                        type: string
                        x-kubernetes-validations:
                        - message: window must be between 1s and 24h
                          rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
                    type: object
                  holdRecoverableDeletes:
                    description: |-
                      Whether the brake holds mass deletes even in a bucket with a recovery window. Otherwise they only raise an alert.
                      Default: true if the brake's thresholds were changed.
                    type: boolean
                  ordering:
                    description: |-
                      With CommitOrder, a client that sees a write at a peer also sees every write that was acknowledged before it began.
                      A resource without peers sets the default for its buckets, and has the last word on those that it lists by name.
                      Default: CommitOrder for a bucket with a recovery window, unless the peer has an external store.
                    enum:
                    - None
                    - CommitOrder
                    - null
                    type: string
                  readFromPeers:
                    default: Disabled
                    description: "Proxies a GET to the peers if the object has not arrived here yet. Default: Disabled."
                    enum:
                    - Enabled
                    - Disabled
                    type: string
                  recoveryPointObjective:
                    description: "Maximum acceptable replication lag, from 1s to 24h. Default: none."
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: recoveryPointObjective must be between 1s and 24h
                      rule: duration(self) >= duration('1s') && duration(self) <= duration('24h')
                  replicate:
                    default:
                      deleteMarkers: Enabled
                      versionDeletes: Disabled
                    description: The kinds of deletes to replicate.
                    properties:
                      deleteMarkers:
                        default: Enabled
                        description: "Sends delete markers and their removal. Default: Enabled."
                        enum:
                        - Enabled
                        - Disabled
                        type: string
                      versionDeletes:
                        default: Disabled
                        description: |-
                          Sends and accepts permanent deletes of versions. Enable it at every site. A recoveryWindow does so too.
                          Default: Disabled.
                        enum:
                        - Enabled
                        - Disabled
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: versionDeletes requires deleteMarkers to be Enabled
                      rule: self.versionDeletes == 'Disabled' || self.deleteMarkers == 'Enabled'
                  transferClass:
                    default: Interactive
                    description: "Priority of the transfers when bandwidth is limited. Default: Interactive."
                    enum:
                    - Interactive
                    - Bulk
                    type: string
                type: object
            required:
            - siteRef
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of a SiteReplication.
            properties:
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
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                type: integer
              peers:
                description: Status of each peer.
                items:
                  description: Observed state of the replication with one peer.
                  properties:
                    message:
                      description: The problem and its remedy.
                      type: string
                    name:
                      description: Name of the Peer.
                      type: string
                    reason:
                      description: Replicating, or the reason code of the first problem.
                      type: string
                  required:
                  - name
                  - reason
                  type: object
                type: array
              peersReady:
                description: Peers with which replication works, out of all peers, such as `1/2`.
                type: string
            type: object
        required:
        - spec
        title: SiteReplication
        type: object
    served: true
    storage: true
    subresources:
      status: {}
