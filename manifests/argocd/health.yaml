# Argo CD health checks for every kind of isthmus. This is a patch, so do not `kubectl apply` it:
#   kubectl -n argocd patch configmap argocd-cm --patch-file manifests/argocd/health.yaml
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm}
data:
  resource.customizations.health.replication.isthmus.dev_Bucket: &check |
    local status = obj.status or {}
    if status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the replicator to observe this generation"}
    end

    local all, holding = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      all[condition.type] = condition
      if condition.status == "True" then
        holding[condition.type] = condition
      end
    end
    local function result(health, condition)
      local message = condition.reason
      if (condition.message or "") ~= "" then
        message = message .. ": " .. condition.message
      end
      return {status = health, message = message}
    end

    local failure = holding.Stalled or holding.Failed
    if failure then
      return result("Degraded", failure)
    end
    local summary = holding.Reconciling or all.Ready or holding.Complete
    if not summary then
      return {status = "Progressing", message = "Waiting for the replicator to report conditions"}
    end
    if summary.reason == "Suspended" or summary.reason == "Disabled" then
      return result("Suspended", summary)
    end
    if holding.Reconciling or summary.status ~= "True" then
      return result("Progressing", summary)
    end
    -- Neither a lost peer nor a failed drive may block a deployment, so they appear only in the message.
    local detail = all.Replicated or all.Healthy
    if detail and detail.status ~= "True" then
      return result("Healthy", detail)
    end
    return result("Healthy", summary)
  resource.customizations.health.replication.isthmus.dev_BucketAccess: *check
  resource.customizations.health.replication.isthmus.dev_BucketClass: *check
  resource.customizations.health.replication.isthmus.dev_FailoverDrill: *check
  resource.customizations.health.replication.isthmus.dev_FailoverGroup: *check
  resource.customizations.health.replication.isthmus.dev_Migration: *check
  resource.customizations.health.replication.isthmus.dev_Peer: *check
  resource.customizations.health.replication.isthmus.dev_ReplicationJob: *check
  resource.customizations.health.replication.isthmus.dev_ReplicationRule: *check
  resource.customizations.health.replication.isthmus.dev_Site: *check
  resource.customizations.health.replication.isthmus.dev_SiteReplication: *check
  resource.customizations.health.replication.isthmus.dev_StoreUser: *check
