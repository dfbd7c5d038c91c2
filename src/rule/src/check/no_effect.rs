//! Finds fields of valid resources that have no effect, either always or together with the other resources. Pure.
//!
//! `isthmus check` prints them as warnings; the resources are still accepted. A field that has its default value is never
//! reported, because `kubectl get -o yaml` writes out every default.
use crate::accept::has_ip_host;
use crate::doc::Doc;
use crate::index::Index;
use crate::resource::drill::{DrillScope, FailoverDrillSpec};
use crate::resource::job::{Compare, JobType, ReplicationJobSpec};
use crate::resource::replication_rule::Brake;
use crate::site_replication::recovery_window::INHERIT;
use crate::{ForeignDoc, Resources, Rule, SiteDoc};
use isthmus_drill::Plan;
use isthmus_support::document::Node;
use serde_json::Value as Json;
use std::net::IpAddr;
use storage_core::access::user_policy_warnings;

const DELETES_FOLLOW: &str =
    "permanent deletes follow deleteMarkers between sites of this release; remove the field once all are upgraded";

/// The path of a field, and a message that says why it has no effect and what to do.
pub(super) type Warning = (&'static str, String);

/// Turns the rows whose condition holds into warnings.
fn select<const N: usize>(rows: [(bool, &'static str, &str); N]) -> Vec<Warning> {
    let holding = rows.into_iter().filter(|(holds, ..)| *holds);
    holding.map(|(_, field, why)| (field, format!("has no effect: {why}"))).collect()
}

/// Returns warnings for the fields of a Site, Peer, ReplicationRule or StoreUser that have no effect. `node` is the resource
/// as it was written, and `groups` has the SiteReplications.
pub(super) fn in_resource(value: &Doc, node: &Node, rules: &Resources, index: &Index, groups: &[&Doc]) -> Vec<Warning> {
    match value {
        Doc::Site(SiteDoc { external: Some(store), .. }) => select([path_style("spec.store.s3.pathStyle", store)]),
        Doc::Site(_) => select([(
            node.get("spec").and_then(|spec| spec.get("store")?.get("s3")?.get("endpoint")).is_some(),
            "spec.store.s3",
            "apiEndpoint selects the bundled store; remove the field",
        )]),
        Doc::Foreign(target) => select([
            path_style("spec.s3.pathStyle", target),
            (
                target.changes != Default::default()
                    && !rules.rules.values().any(|rule| rule.source().is_some_and(|source| source.peer == target.name)),
                "spec.s3.changes",
                "no rule names this Peer as its source; remove the field",
            ),
        ]),
        Doc::Rule(rule) => {
            let of_options = former_options(rule, &spec_of(node), rules);
            let fields = ["spec.brake", "spec.brakeRelease", "spec.holdRecoverableDeletes"];
            [rule_warnings(rule, rules, index, groups), of_options, brake_warnings(node, &fields)].concat()
        }
        Doc::User(user) => {
            user.policy.iter().flat_map(user_policy_warnings).map(|text| ("spec.policy", text)).collect()
        }
        Doc::Migration(migration) => select([path_style("spec.from.pathStyle", &migration.from)]),
        Doc::Peer(peer) if !rules.sites.is_empty() && rules.sites.values().all(|site| site.external.is_some()) => {
            let why = "an external store manages its own users; remove the field";
            select([
                (peer.give_users, "spec.replicator.giveUsers", why),
                (peer.take_users, "spec.replicator.takeUsers", why),
            ])
        }
        Doc::FailoverGroup(group) => {
            let mut members = group.consent(rules).peers;
            members.extend(rules.sites.get(&group.spec.site_ref.name).map(|site| site.site_id.clone()));
            let is_unknown = group.spec.switch.as_ref().is_some_and(|it| it.to != "*" && !members.contains(&it.to));
            let why = format!("that site is no member; choose from {}", Vec::from_iter(members).join(", "));
            select([(is_unknown, "spec.switch.to", why.as_str())])
        }
        Doc::SiteGroup(_) => {
            let template = &spec_of(node)["template"];
            let is_chosen = chooses_deletes(&template["replicate"], template["transferClass"].is_null());
            let of_deletes = select([(is_chosen, "spec.template.replicate.versionDeletes", DELETES_FOLLOW)]);
            [of_deletes, brake_warnings(node, &["spec.template.brake", "spec.template.holdRecoverableDeletes"])]
                .concat()
        }
        Doc::Peer(_) => {
            let spec = spec_of(node);
            let mut grants = spec["replicator"]["inbound"].as_array().into_iter().flatten();
            let is_chosen =
                grants.any(|it| it["deletes"] != "Disabled" && chooses_deletes(it, it["documents"].is_null()));
            let why = "versionDeletes in its entries is not needed between sites of this release; remove it once all are upgraded";
            select([(is_chosen, "spec.replicator.inbound", why)])
        }
        Doc::Class(_) => Vec::new(),
    }
}

fn spec_of(node: &Node) -> Json {
    node.get("spec").map(Node::to_json).unwrap_or_default()
}

/// Whether a user has set `versionDeletes` in a map. The old CRDs filled in `Disabled`, along with every other default, so that
/// value counts only in a resource that `omits_defaults`.
fn chooses_deletes(map: &Json, omits_defaults: bool) -> bool {
    let is_contradicted = map["versionDeletes"] == "Disabled" && map["deleteMarkers"] != "Disabled";
    map["versionDeletes"] == "Enabled" || is_contradicted && omits_defaults
}

/// Returns warnings for the fields with which a rule of release 0.4.0 chose its order and its permanent deletes.
fn former_options(rule: &Rule, spec: &Json, rules: &Resources) -> Vec<Warning> {
    let omits_defaults = spec["transferClass"].is_null();
    let may_reach_cloud = !rule.is_import() && rule.destinations.iter().any(|to| rules.foreign.contains_key(&to.peer));
    select([
        (
            !may_reach_cloud && chooses_deletes(&spec["replicate"], omits_defaults),
            "spec.replicate.versionDeletes",
            DELETES_FOLLOW,
        ),
        (
            spec["ordering"] == "None" && omits_defaults && !rule.is_per_key,
            "spec.ordering",
            "None means the default, which is commit order; remove the field, or set PerKey to give up the order",
        ),
        (
            spec["orderWithWindow"] == true && rule.recovery_window.is_none(),
            "spec.orderWithWindow",
            "commit order is the default; remove the field",
        ),
        (
            spec["recoveryWindow"] == INHERIT,
            "spec.recoveryWindow",
            "every rule uses the window of its bucket; remove the field once all peers are upgraded",
        ),
    ])
}

/// Returns warnings for those `fields` of the former mass-delete brake that have another value than the old CRDs filled in.
fn brake_warnings(node: &Node, fields: &[&'static str]) -> Vec<Warning> {
    let is_chosen = |field: &&str| {
        let value = field.split('.').try_fold(node, |node, name| node.get(name)).map(Node::to_json).unwrap_or_default();
        let has_old_thresholds = serde_json::from_value::<Brake>(value.clone()).is_ok_and(|it| it == Brake::default());
        !(value.is_null() || value == 0 || has_old_thresholds)
    };
    let why = "has no effect: there is no mass-delete brake any more; remove the field";
    fields.iter().copied().filter(is_chosen).map(|field| (field, why.to_owned())).collect()
}

fn rule_warnings(rule: &Rule, rules: &Resources, index: &Index, groups: &[&Doc]) -> Vec<Warning> {
    let is_only_to_s3 = rule.destinations.iter().all(|destination| rules.foreign.contains_key(&destination.peer));
    let is_shared = groups.iter().any(|it| matches!(it, Doc::SiteGroup(group) if group.receives(&rule.bucket)));
    let is_writable_by_peer = is_shared || index.is_granted(rules, &rule.bucket);
    select([
        (
            rule.active_active && !is_writable_by_peer,
            "spec.mode",
            "mode is ActiveActive, but no peer has permission to write to this bucket; add the bucket to \
             spec.replicator.inbound of the Peer resources, or use OneWay",
        ),
        (
            rule.read_from_peers && is_only_to_s3,
            "spec.readFromPeers",
            "every destination is a Peer of type S3, and reads are never proxied to those; remove the field",
        ),
        (
            rule.replicate.bucket_documents && is_only_to_s3,
            "spec.replicate.bucketDocuments",
            "every destination is a Peer of type S3, and bucket configuration is never sent to those; configure \
             the target bucket directly",
        ),
    ])
}

/// Returns warnings for the Site of a process that runs its own store. The schema requires `apiEndpoint` and
/// `apiTlsSecretRef`, so the placeholders that `isthmus serve` writes (a loopback address and the peer listener's Secret) are
/// not reported.
pub(super) fn in_one_process_site(site: &SiteDoc) -> Vec<Warning> {
    let host = &site.api_server_name;
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    select([
        (
            !is_loopback,
            "spec.store.apiEndpoint",
            "`isthmus serve` runs its own store; run `isthmus serve --only replicator` to use this endpoint, or set https://127.0.0.1:9001",
        ),
        (
            site.api_secret != site.tls_secret,
            "spec.store.apiTlsSecretRef",
            "`isthmus serve` calls its own store without TLS; set this to the same Secret as spec.listener.tlsSecretRef",
        ),
    ])
}

/// Returns warnings for the fields of a ReplicationJob that have no effect.
pub(super) fn in_job(job: &ReplicationJobSpec) -> Vec<Warning> {
    select([
        (
            job.compare == Compare::Metadata,
            "spec.compare",
            "Metadata is a synonym for the default, Checksum; remove the field, or use Content to compare the object data too",
        ),
        (
            job.bandwidth_limit.is_some() && job.type_ == JobType::Verify && job.compare != Compare::Content,
            "spec.bandwidthLimit",
            "a Verify job reads and sends no object data unless compare is Content; remove the field",
        ),
    ])
}

/// Returns warnings for the fields of a FailoverDrill that have no effect, given the plan built from it.
pub(super) fn in_drill(drill: &FailoverDrillSpec, plan: &Plan) -> Vec<Warning> {
    // A workload must state a rate, so the lowest one is never reported.
    let rate_max = (1_000_000 / plan.write_every_micros()).max(1);
    let too_fast = format!("a Live drill limits the number of its writes; with this deadline, set at most {rate_max}");
    select([
        (
            drill.scope == DrillScope::Canary && drill.confirm.is_some(),
            "spec.confirm",
            "only a drill with scope Live needs confirmation; set scope: Live, or remove the field",
        ),
        (
            drill.workload.is_some() && u64::from(plan.load.writes_per_second) > rate_max,
            "spec.workload.writesPerSecond",
            &too_fast,
        ),
    ])
}

/// Returns the row for [`select`] about the `pathStyle` of an external store.
fn path_style(field: &'static str, store: &ForeignDoc) -> (bool, &'static str, &'static str) {
    let why = "a bucket name cannot be prepended to an IP address; use a host name in endpoint, or remove the field";
    (!store.path_style && has_ip_host(&store.endpoint), field, why)
}
