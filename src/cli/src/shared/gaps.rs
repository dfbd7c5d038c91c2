//! Describes the settings and accounts that a peer lacks, with their remedies, and runs `isthmus peer verify`.
use super::client::{api, call};
use super::socket::Error;
use super::{long_list, output};
use crate::RequestArgs;
use isthmus_admin::setup::failover::readiness::{self, ALLOW_STATEMENTS, Gap, GapKind, Readiness};
use isthmus_admin::setup::replication::verdict::Difference;
use isthmus_report::site_replication::{MemberReport, MemberState};
use isthmus_support::exit;
use serde::Serialize;
use std::collections::BTreeSet;
use storage_services::account::{AccountList, AccountRequest};

/// The bucket settings that site replication leaves to each site.
const LOCAL_SETTINGS: [&str; 3] = ["notifications", "inventories", "request metrics"];

/// The remedy for a key that only one site has.
pub(crate) const SHARED_KEY: &str =
    "give clients a key that the sites share, from `isthmus key add --bucket BUCKET` or `isthmus user add`";

/// Asks the site what the peer lacks besides versions.
pub(crate) async fn ask(request: &RequestArgs, peer: &str) -> Readiness {
    let asking = call(&request.socket, api::GET_FAILOVER_READINESS).query(&[("peer", peer)]);
    let answer = asking.within(readiness::TIMEOUT * 2).send().await;
    answer.unwrap_or_else(|error| Readiness { unknown: vec![error.reason()], ..Readiness::default() })
}

pub(crate) fn describe(gap: &Gap, peer: &str) -> String {
    let (kind, name) = (GapKind::parse(&gap.kind), &gap.name);
    let bucket = gap.bucket.as_ref().unwrap_or(name);
    let what = if gap.bucket.is_some() { format!("{name} of bucket {bucket}") } else { format!("{} {name}", gap.kind) };
    if kind == Some(GapKind::Restriction) {
        return describe_restriction(&what, gap.state, peer);
    }
    if kind == Some(GapKind::BucketSetting) && name == ALLOW_STATEMENTS {
        return format!(
            "{what} differ at {peer}, which enforces the same Deny statements; set the Allow statements at each site"
        );
    }
    let state = match (gap.state, kind) {
        (Difference::Missing, _) => "is missing",
        (Difference::Different, Some(GapKind::AccessKey)) => "has a different secret key or user",
        (Difference::Different, Some(GapKind::Region)) => "is refused",
        (Difference::Different, _) => "is different",
        (Difference::Disabled, _) => "is disabled or has expired",
        (Difference::OnlyAtPeer, _) => "is set only",
    };
    let is_copyable = ["policy", "CORS", "tags"].contains(&name.as_str());
    let remedy = match (kind, gap.state) {
        (Some(GapKind::Authority), _) => "put each site's CA into its store.s3_tls_dir, for the CA bundle".into(),
        // A copy of an expiry rule would go on deleting objects after the original was removed.
        (Some(GapKind::BucketSetting), _) if name == "lifecycle" => {
            "make its Bucket resources equal if it has any, or set the same rules at both sites, except the expiry rules \
             that a two-way bucket gets from other sites"
                .into()
        }
        (_, Difference::OnlyAtPeer) => "remove it there, or set it here too".into(),
        (_, Difference::Disabled) => "enable or renew it there".into(),
        (Some(GapKind::Bucket), _) => format!("run isthmus replicate {bucket} --to {peer}"),
        (Some(GapKind::BucketSetting), _) if is_copyable => {
            let command = format!("isthmus replicate {bucket} --to {peer} --copy-settings={}", name.to_lowercase());
            format!("make its Bucket resources equal if it has any, or run {command}")
        }
        (Some(GapKind::User | GapKind::Group | GapKind::Policy), Difference::Missing) => format!(
            "create it there. Unless a file or resource declares it, share it with \
             isthmus replicate --all --with {peer} --accounts"
        ),
        (Some(GapKind::AccessKey), _) => SHARED_KEY.into(),
        (Some(GapKind::EncryptionKey), _) => "add a key of that name to store.encryption_keys_file there".into(),
        (Some(GapKind::Region), _) => "set the same store.region at both sites".into(),
        (Some(GapKind::Domain), _) => "add it to store.s3_domains there".into(),
        (Some(GapKind::CertificateName), _) => "add it to the certificate in store.s3_tls_dir there".into(),
        (Some(GapKind::IdentityProvider), _) => "give both sites the same entry in store.web_identities".into(),
        _ => "set it there as it is here".into(),
    };
    format!("{what} {state} at {peer}; {remedy}")
}

fn describe_restriction(what: &str, state: Difference, peer: &str) -> String {
    let place = match state {
        Difference::Missing => format!("not all apply at {peer}"),
        Difference::OnlyAtPeer => format!("some apply only at {peer}"),
        Difference::Different | Difference::Disabled => format!("others apply at {peer}"),
    };
    format!(
        "{what}: {place}; set them again if they are from before the upgrade, or set them at both sites. \
         isthmus bucket show names those from other sites"
    )
}

/// The result of `isthmus peer verify`.
#[derive(Default, Serialize)]
struct Verification {
    peer: String,
    differences: Vec<Gap>,
    /// The buckets and accounts that site replication has not been able to apply.
    unapplied: Vec<String>,
    /// The differences in what each site configures for itself. They do not affect the verdict.
    local: Vec<Gap>,
    unknown: Vec<String>,
}

/// Compares the settings and accounts with a peer. Exit code: 0 if equal, 1 if different, 2 if unknown.
pub(crate) async fn verify(request: &RequestArgs, peer: &str) -> Result<u8, Error> {
    let site = &request.socket;
    if call(site, api::GET_STATUS).send().await?.peers.iter().all(|known| known.peer != peer) {
        return Err(Error::refused(format!("peer {peer} not found; run isthmus peer list")));
    }
    let members = call(site, api::GET_SITE_REPLICATION).query(&[("fresh", "true")]).within(readiness::TIMEOUT * 2);
    let members = members.send().await.map_err(|error| Error::Unknown(error.into_cause()))?;
    // Without the list, every account counts towards the verdict.
    let accounts = call(site, api::CHANGE_ACCOUNTS).json(&AccountRequest::List).read().await.ok();
    let accounts = accounts.and_then(|answer| answer.accounts).unwrap_or_default();
    let found = judge(peer, ask(request, peer).await, members.member(peer), &accounts);
    let (code, verdict) = match found.differences.len() + found.unapplied.len() {
        0 if found.unknown.is_empty() => {
            (exit::OK, format!("EQUAL  {peer} has the bucket settings and accounts that it should get from this site"))
        }
        0 => (exit::UNKNOWN, format!("UNKNOWN  not everything could be compared with {peer}")),
        number => (exit::DEGRADED, format!("DIFFERENT  {} at {peer}", output::count(number, "difference"))),
    };
    if request.output.is_data() {
        output::data(request.output, &found);
        return Ok(code);
    }
    say!("{verdict}");
    let described = |gaps: &[Gap]| Vec::from_iter(gaps.iter().map(|gap| describe(gap, peer)));
    let (gaps, local) = (described(&found.differences), described(&found.local));
    for (heading, lines) in [("GAP", gaps), ("GAP", found.unapplied), ("UNCHECKED", found.unknown), ("LOCAL", local)] {
        say_all!(long_list::headed(request.output, heading, lines));
    }
    Ok(code)
}

/// Separates the differences that count from those that are each site's own business. Pure.
fn judge(peer: &str, readiness: Readiness, member: Option<&MemberReport>, accounts: &AccountList) -> Verification {
    let mut declared: BTreeSet<(&str, &str)> = BTreeSet::new();
    for user in accounts.users.iter().filter(|it| it.declared_in.is_some()) {
        declared.insert((GapKind::User.word(), user.name.as_str()));
        declared.extend(user.keys.iter().map(|key| (GapKind::AccessKey.word(), key.access_key.as_str())));
    }
    let groups = accounts.groups.iter().filter(|it| it.declared_in.is_some());
    declared.extend(groups.map(|it| (GapKind::Group.word(), it.name.as_str())));
    let policies = accounts.policies.iter().filter(|it| it.declared_in.is_some());
    declared.extend(policies.map(|it| (GapKind::Policy.word(), it.name.as_str())));
    let agreed = member.filter(|member| !member.resources.is_empty()).map(MemberReport::agreed);
    let of_teams = BTreeSet::from_iter(member.iter().flat_map(|member| &member.differing_team_buckets));
    let counts = |gap: &Gap| match GapKind::parse(&gap.kind) {
        Some(GapKind::Bucket | GapKind::Restriction) => true,
        Some(GapKind::BucketSetting) if LOCAL_SETTINGS.contains(&gap.name.as_str()) => agreed.is_none(),
        Some(GapKind::BucketSetting) if gap.bucket.as_ref().is_some_and(|bucket| of_teams.contains(bucket)) => true,
        // Transitions are each site's own, and the members compare the expiry rules themselves.
        Some(GapKind::BucketSetting) => agreed.is_none_or(|it| it.settings && gap.name != "lifecycle"),
        Some(GapKind::User | GapKind::Group | GapKind::Policy | GapKind::AccessKey) => {
            agreed.is_none_or(|it| it.accounts) && !declared.contains(&(gap.kind.as_str(), gap.name.as_str()))
        }
        _ => false,
    };
    let (differences, local) = readiness.gaps.into_iter().partition(counts);
    let mut found =
        Verification { peer: peer.into(), differences, local, unknown: readiness.unknown, ..Default::default() };
    match member {
        None => {}
        Some(member) if member.state == MemberState::Ready => {
            let notes = member.all_conflicts().chain(&member.pending);
            found.unapplied.extend(notes.map(|note| format!("bucket {}: {}", note.bucket, note.message)));
            found.unapplied.extend(member.accounts_error.clone());
            if found.unapplied.is_empty() && !member.is_in_sync() {
                found.unknown.push(format!("{peer} has not confirmed the latest changes; see isthmus status"));
            }
        }
        Some(member) => found.unknown.extend(member.conditions().into_iter().map(|it| it.message)),
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_allow_statements_are_a_difference_and_are_not_to_be_copied() {
        let (kind, name) = (GapKind::BucketSetting.into(), ALLOW_STATEMENTS.into());
        let gap = Gap { kind, name, bucket: Some("photos".into()), state: Difference::Different };
        assert!(!describe(&gap, "ams").contains("--copy-settings"));

        let found = judge("ams", Readiness { gaps: vec![gap], ..Readiness::default() }, None, &AccountList::default());
        assert_eq!((found.differences.len(), found.local.len()), (1, 0));
    }

    #[test]
    fn lifecycle_rules_are_not_to_be_copied() {
        let (kind, name) = (GapKind::BucketSetting.into(), "lifecycle".into());
        let gap = Gap { kind, name, bucket: Some("photos".into()), state: Difference::Missing };
        assert!(!describe(&gap, "ams").contains("--copy-settings"));
    }
}
