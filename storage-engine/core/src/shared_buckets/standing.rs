//! Tells from two notices whether the sites agree about a bucket, and what an operator can do if they do not.
use super::entry::{Setting, SharedBucket};
use super::notice::{Notice, Obstacle};
use super::request::{Binding, BucketState};
use super::scope::Rejection;

/// The ending of the detail of a declined bucket that the peer's SiteReplication leaves out.
const NOT_SELECTED: &str = "its SiteReplication does not select it in this direction";

/// Why a peer declines a bucket. The status that sites exchange carries it only in its detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclineCause {
    /// The peer's SiteReplication leaves the bucket out.
    NotSelected,
    Other,
}

impl DeclineCause {
    /// Reads the explanation that [`state`] gives for a declined bucket.
    pub fn of_detail(detail: &str) -> DeclineCause {
        if detail.ends_with(NOT_SELECTED) { DeclineCause::NotSelected } else { DeclineCause::Other }
    }
}

/// Returns the state of bucket `name` at `own_site` towards `peer` with its explanation, or `None` if there is nothing to report.
/// `rival` is any peer that would send another bucket of this name.
pub fn state(
    name: &str,
    own_site: &str,
    peer: &str,
    ours: &Notice,
    theirs: Option<&Notice>,
    rival: Option<&str>,
) -> Option<(BucketState, String)> {
    use BucketState::{Blocked, Conflict, Declined, InSync, Pending, Skipped};
    if let Some(why) = &ours.skipped {
        return Some((Skipped, why.clone()));
    }
    if !ours.consent.is_given() || ours.bucket.is_none() && theirs.is_none_or(|theirs| theirs.bucket.is_none()) {
        return None;
    }
    let resolve = format!("isthmus bucket resolve {name}");
    if ours.bucket.is_some() && ours.living(theirs.unwrap_or(ours)).is_none() {
        let has_successor = ours.consent.receives && theirs.is_some_and(|theirs| theirs.living(ours).is_some());
        let remedy = match has_successor.then_some(peer).or(rival) {
            Some(site) => format!("`{resolve} --merge-with {site}` to add its objects to the new bucket there"),
            None if ours.consent.sends => format!("`{resolve} --keep` to replicate it again"),
            None => format!("`{resolve} --keep` to keep it at this site"),
        };
        let cause = "the bucket was deleted at another site, and this site has kept its copy";
        return Some((Conflict, format!("{cause}; empty and remove it here, or run {remedy}")));
    }
    let unconfirmed = |what: &str| Some((Pending, format!("{peer} has not confirmed {what} yet")));
    let Some(theirs) = theirs else { return unconfirmed("the bucket") };
    let agreed = ours.agreed(theirs);
    if let Some(rejection) = theirs.rejection {
        return Some((Conflict, describe_rejection(peer, rejection)));
    }
    if !agreed.is_given() {
        let lacking =
            if ours.class.is_some() { "it has no BucketClass of this name that lists this site" } else { NOT_SELECTED };
        let why = theirs.skipped.as_deref().unwrap_or(lacking);
        return Some((Declined, format!("{peer} does not share the bucket: {why}")));
    }
    for (site, notice) in [("this site", ours), (peer, theirs)] {
        if let Some(Obstacle::LacksKey(why)) = &notice.obstacle {
            let effect = format!("objects wait until that is fixed, and {site} refuses its own clients' writes");
            return Some((Blocked, format!("{site} cannot apply the default encryption: {why}; {effect}")));
        }
        if let Some(Obstacle::CannotApply(why)) = &notice.obstacle {
            let mut detail = format!("{site} cannot apply {why}; objects wait until that is fixed");
            if notice.bucket.is_some() {
                detail += &format!(", and {site} serves its own clients without that setting");
            }
            return Some((Blocked, detail));
        }
    }
    if theirs.bucket.is_some() && theirs.living(ours).is_none() {
        if agreed.sends && theirs.obstacle != Some(Obstacle::HoldsData) {
            return unconfirmed("the deletion");
        }
        let option = if ours.bucket.is_some() { format!("--merge-with {own_site}") } else { "--keep".into() };
        let remedy = format!("at {peer}, empty and remove it, or run `{resolve} {option}`");
        return Some((Conflict, format!("{peer} has kept its copy of a deleted bucket of this name; {remedy}")));
    }
    match (&ours.bucket, &theirs.bucket) {
        (Some(own), Some(other)) if own.is_same(other) => {
            if agreed.sends && !theirs.is_ready_for(ours) || agreed.receives && !ours.is_ready_for(theirs) {
                return unconfirmed("a change of settings");
            }
            Some((InSync, warnings(peer, (ours, own), (theirs, other))))
        }
        (Some(_), Some(_)) => {
            let refusal = |notice: &Notice, decides: bool| match &notice.obstacle {
                Some(Obstacle::Unrelated(differences)) => Some(differences.clone()),
                _ => (!decides).then(Default::default),
            };
            let Some((here, there)) = refusal(ours, agreed.receives).zip(refusal(theirs, agreed.sends)) else {
                return unconfirmed("the bucket");
            };
            if here.contains(&Setting::Team) || there.contains(&Setting::Team) {
                let remedy = "rename one of them, or set sharedNamespaces at both sites if they are one team";
                let message = format!("{peer} has a bucket of this name that is not the same team's; {remedy}");
                return Some((Conflict, message));
            }
            let differences = setting_names(here.union(&there));
            let cause = if differences.is_empty() {
                "they have no common past".to_owned()
            } else {
                format!("they differ in {differences}")
            };
            // A site on an external store, which tells nothing of what it keeps, cannot run the command.
            let leaves_it_to_peer = ours.keep.is_none() && theirs.keep.is_some() && agreed.sends;
            let command = if agreed.receives && !leaves_it_to_peer {
                format!("`{resolve} --merge-with {peer}`")
            } else {
                format!("`{resolve} --merge-with {own_site}` at {peer}")
            };
            let remedy = format!("exclude or remove one of them, or merge their objects with {command}");
            Some((Conflict, format!("{peer} has another bucket of this name, and {cause}; {remedy}")))
        }
        (Some(_), None) if agreed.sends => unconfirmed("the bucket"),
        (Some(_), None) => Some((Declined, format!("{peer} does not have the bucket, and does not receive it"))),
        (None, _) if agreed.receives => Some((Pending, "the bucket has not been created here yet".into())),
        (None, _) => Some((Declined, format!("only {peer} has the bucket, and this site does not receive it"))),
    }
}

fn describe_rejection(peer: &str, rejection: Rejection) -> String {
    let why = match rejection {
        Rejection::NameInUse => {
            "it has a bucket of this name outside the class; rename one of them, or assign that one"
        }
        Rejection::Namespace => "its class does not allow the namespace; add the namespace there",
        Rejection::Prefix => "the name is outside the prefix of its class; create and assign the bucket there too",
    };
    format!("{peer} does not take the bucket: {why}")
}

fn setting_names<'a>(settings: impl Iterator<Item = &'a Setting>) -> String {
    settings.map(|setting| setting.name()).collect::<Vec<_>>().join(", ")
}

/// Describes the differences that remain between two copies that are in sync.
fn warnings(peer: &str, (ours, own): (&Notice, &SharedBucket), (theirs, other): (&Notice, &SharedBucket)) -> String {
    let mut found = Vec::new();
    let differences = setting_names(own.differences(other).iter().filter(|setting| ours.compares(theirs, **setting)));
    if !differences.is_empty() {
        found.push(format!("each site keeps its own {differences}"));
    }
    for (site, bucket) in [("this site", own), (peer, other)] {
        for (setting, register) in bucket.settings.iter().filter(|(_, register)| !register.unmatched.is_empty()) {
            let users = Vec::from_iter(register.unmatched.iter().cloned()).join(", ");
            found
                .push(format!("{users} ({}) has no access at {site} until the same user exists there", setting.name()));
        }
    }
    found.join("; ")
}

/// Returns the binding that the two notices prove, if any.
pub fn binding(ours: &Notice, theirs: &Notice) -> Option<Binding> {
    let (own, other) = ours.living(theirs).zip(theirs.living(ours))?;
    let agreed = ours.agreed(theirs);
    (agreed.is_given() && own.is_same(other)).then(|| Binding {
        local_id: ours.local_id.clone(),
        peer_id: theirs.local_id.clone(),
        sends: agreed.sends,
        receives: agreed.receives,
        shares_settings: agreed.settings,
        object_lock: own.digest(Setting::Lock).is_some(),
        has_predecessor: !ours.tombstones.is_empty(),
        class: ours.class.clone(),
    })
}

/// Returns what remains of an earlier binding that cannot be proved now, because the peer is down or has lost its drives.
pub fn kept_binding(earlier: &Binding, ours: &Notice, state: BucketState) -> Option<Binding> {
    let sends = earlier.sends && ours.consent.sends;
    let receives = earlier.receives && ours.consent.receives;
    let is_waiting = matches!(state, BucketState::Pending | BucketState::Blocked);
    (is_waiting && earlier.local_id == ours.local_id && (sends || receives)).then(|| Binding {
        sends,
        receives,
        class: ours.class.clone(),
        ..earlier.clone()
    })
}
