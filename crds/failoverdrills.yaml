# Written by `isthmus crds`; change src/rule/resource instead.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: failoverdrills.replication.isthmus.dev
spec:
  group: replication.isthmus.dev
  names:
    categories:
    - isthmus
    kind: FailoverDrill
    plural: failoverdrills
    shortNames:
    - drill
    singular: failoverdrill
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.type
      name: Type
      type: string
    - jsonPath: .spec.scope
      name: Scope
      type: string
    - jsonPath: .spec.peerRef.name
      name: Peer
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.report.rpoObserved
      name: RPO
      type: string
    - jsonPath: .status.report.rtoObserved
      name: RTO
      type: string
    - jsonPath: .status.report.writesLost
      name: Lost
      type: integer
    - jsonPath: .status.report.result
      name: Result
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          FailoverDrill injects one failure once, measures the recovery, and reports in
          status.
        properties:
          spec:
            description: Injects one failure, once, and measures the recovery.
            properties:
              abort:
                default: false
                description: Lifts the fault and ends the drill; cannot be taken back.
                type: boolean
              confirm:
                description: >-
                  metadata.name once more, for a Live drill; immutable. No effect with scope
                  Canary.
                maxLength: 253
                type: string
              deadline:
                description: >-
                  The fault is lifted and the drill ends this long after its start, whatever
                  happens; at most 1h.
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
                x-kubernetes-validations:
                - message: deadline is at most 1h
                  rule: duration(self) <= duration('1h')
              objectives:
                description: What the drill must keep to pass.
                properties:
                  rpo:
                    description: Longest acceptable age of a lost write.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  rto:
                    description: Longest acceptable time without service, as the drill's own client sees it.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                required:
                - rpo
                - rto
                type: object
              partition:
                description: The link to the peer is cut.
                properties:
                  direction:
                    description: Which way it is cut.
                    enum:
                    - Outbound
                    - Inbound
                    - Both
                    type: string
                  duration:
                    description: How long the link stays cut.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                required:
                - direction
                - duration
                type: object
              peerRef:
                description: The Peer the failure concerns.
                properties:
                  name:
                    description: Name of the object; its namespace is that of the object that refers to it.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              plannedSwitchover:
                description: Writes are fenced, the backlog drains, the peer takes over.
                properties:
                  drainTimeout:
                    description: Longest time the backlog may take to drain.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                  failBack:
                    default: false
                    description: Whether to switch back afterwards.
                    type: boolean
                required:
                - drainTimeout
                type: object
              ruleRefs:
                description: >-
                  The rules whose links a Live drill acts on. A Canary drill only requires that
                  they exist and send to the peer.
                items:
                  description: The name of an object in the same namespace.
                  properties:
                    name:
                      description: Name of the object; its namespace is that of the object that refers to it.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 32
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              scope:
                default: Canary
                description: >-
                  Canary acts only on links of a canary bucket made for the drill; Live touches
                  what clients use.
                enum:
                - Canary
                - Live
                type: string
              siteLoss:
                description: The peer behaves as if the site were gone.
                properties:
                  duration:
                    description: How long the site stays away.
                    maxLength: 24
                    pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                    type: string
                required:
                - duration
                type: object
              ttlAfterFinished:
                description: The object is deleted this long after it finished; absent means never.
                maxLength: 24
                pattern: ^([0-9]{1,5}(h|m|s|ms)){1,4}$
                type: string
              type:
                description: Which failure; exactly the member of that name is set.
                enum:
                - Partition
                - SiteLoss
                - PlannedSwitchover
                type: string
              workload:
                description: Writes made during the drill; absent means none but the probe's.
                properties:
                  deletePercent:
                    description: Share of the writes that are deletes.
                    format: int32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                  objectSize:
                    description: Size of each object.
                    maxLength: 20
                    pattern: ^[0-9]+(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$
                    type: string
                  writesPerSecond:
                    description: >-
                      Writes per second. A Live drill slows down so that it makes at most 200 writes
                      before its deadline.
                    format: int32
                    maximum: 10000.0
                    minimum: 1.0
                    type: integer
                required:
                - deletePercent
                - objectSize
                - writesPerSecond
                type: object
            required:
            - deadline
            - objectives
            - peerRef
            - ruleRefs
            - type
            type: object
            x-kubernetes-validations:
            - message: partition is set exactly when type is Partition
              rule: (self.type == 'Partition') == has(self.partition)
            - message: siteLoss is set exactly when type is SiteLoss
              rule: (self.type == 'SiteLoss') == has(self.siteLoss)
            - message: plannedSwitchover is set exactly when type is PlannedSwitchover
              rule: (self.type == 'PlannedSwitchover') == has(self.plannedSwitchover)
            - message: a drill is immutable but for abort and ttlAfterFinished
              rule: >-
                self.type == oldSelf.type && self.scope == oldSelf.scope && has(self.confirm)
                == has(oldSelf.confirm) && (!has(self.confirm) || self.confirm == oldSelf.confirm)
                && self.peerRef == oldSelf.peerRef && self.ruleRefs == oldSelf.ruleRefs &&
                self.objectives == oldSelf.objectives && self.deadline == oldSelf.deadline &&
                (!has(self.partition) || !has(oldSelf.partition) || self.partition == oldSelf.partition)
                && (!has(self.siteLoss) || !has(oldSelf.siteLoss) || self.siteLoss ==
                oldSelf.siteLoss) && (!has(self.plannedSwitchover) || !has(oldSelf.plannedSwitchover) ||
                self.plannedSwitchover == oldSelf.plannedSwitchover) && has(self.workload) ==
                has(oldSelf.workload) && (!has(self.workload) || self.workload == oldSelf.workload)
            - message: duration is shorter than deadline
              rule: >-
                (!has(self.partition) || duration(self.partition.duration) <
                duration(self.deadline)) && (!has(self.siteLoss) || duration(self.siteLoss.duration) <
                duration(self.deadline))
            - message: an abort cannot be taken back
              rule: "!oldSelf.abort || self.abort"
          status:
            description: Observed state of a FailoverDrill.
            properties:
              completionTime:
                description: When the drill ended.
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
              observedGeneration:
                description: metadata.generation this status speaks of.
                format: int64
                type: integer
              phase:
                description: >-
                  Pending, Preparing, Injecting, Measuring, Recovering, Verifying, Succeeded,
                  Failed or Aborted.
                type: string
              report:
                description: The verdict and its numbers.
                properties:
                  conflicts:
                    description: Pairs of concurrent versions; both are kept.
                    format: int64
                    type: integer
                  divergent:
                    description: Versions that differ between the sites after recovery.
                    format: int64
                    type: integer
                  longestWait:
                    description: The longest that a version waited for the other site.
                    type: string
                  result:
                    description: Pass or Fail.
                    type: string
                  rpoObserved:
                    description: Age of the oldest lost write; `0s` when none was lost.
                    type: string
                  rtoObserved:
                    description: Time without service, measured by the drill's own client.
                    type: string
                  samples:
                    description: At most 20 examples of what was lost or differs.
                    items:
                      type: string
                    maxItems: 20
                    type: array
                  trend:
                    description: This drill beside those before it of the same type, peer and scope.
                    type: string
                  versionsDue:
                    description: |-
                      Versions of the drill's links, both ways, that came due from the fault until all had caught up; absent: not known of
                      both. Of a Canary they are the drill's own.
                    format: int64
                    type: integer
                  versionsLate:
                    description: "Of these, versions that were not at the other site within 60 s: what a Live drill spent of the service level."
                    format: int64
                    type: integer
                  writesAcknowledged:
                    description: Writes a client was told had succeeded.
                    format: int64
                    type: integer
                  writesLost:
                    description: Of these, writes that are on no surviving site.
                    format: int64
                    type: integer
                required:
                - conflicts
                - divergent
                - result
                - rpoObserved
                - rtoObserved
                - writesAcknowledged
                - writesLost
                type: object
              startTime:
                description: When the drill began.
                format: date-time
                type: string
              steps:
                description: What was done, in order.
                items:
                  description: One step of a drill.
                  properties:
                    endTime:
                      description: When the step ended.
                      format: date-time
                      type: string
                    message:
                      description: What happened.
                      type: string
                    name:
                      description: Name of the step; the key of this list.
                      maxLength: 63
                      minLength: 1
                      type: string
                    startTime:
                      description: When the step began.
                      format: date-time
                      type: string
                    state:
                      description: Pending, Running, Done or Failed.
                      type: string
                  required:
                  - name
                  - state
                  type: object
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
            type: object
        required:
        - spec
        title: FailoverDrill
        type: object
        x-kubernetes-validations:
        - message: a Live drill needs spec.confirm equal to metadata.name
          rule: >-
            self.spec.scope != 'Live' || (has(self.spec.confirm) && self.spec.confirm ==
            self.metadata.name)
    served: true
    storage: true
    subresources:
      status: {}
