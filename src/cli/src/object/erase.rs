//! `isthmus object erase`: erases keys at all sites at once, and checks each site afterwards.
mod verdict;

use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::removal::{ONLY_PLANNED, STEP_TIMEOUT, add, all_steps};
use crate::shared::socket::Error;
use crate::shared::{output, target};
use futures::future::join_all;
use isthmus_report::recoverable::RemovalStep;
use isthmus_support::exit;
use isthmus_support::words::printable;
use isthmus_support::words::shell_word;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::clock::SKEW_MAX_MILLIS;
use verdict::{Verdict, has_found, judge};

/// The size of the keys in one request. Encoded in its URL, they must fit the limit on headers.
const BATCH_BYTES: usize = 3 << 10;
/// What quoting adds to each key.
const KEY_OVERHEAD_BYTES: usize = 3;
/// The maximum number of times that a site is erased again because versions have arrived meanwhile.
const REPEATS_MAX: usize = 2;
const WHAT_STAYS: &str = "Names, sizes, checksums and dates stay in the tombstones, and names in delete logs, audit logs, events and \
                          inventories. Backups, and copies under other keys or in other buckets, stay too.";

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Bucket and key of each object. The bucket may have been deleted.
    #[arg(value_name = "BUCKET/KEY", required = true)]
    path: Vec<String>,
    /// Erase all keys that begin with KEY, which may be empty.
    #[arg(long)]
    prefix: bool,
    /// Erase the versions, instead of only counting them.
    #[arg(long)]
    yes: bool,
    /// Count a site as done if it cannot be asked, because you have erased the data there or its drives no longer exist. Can be
    /// repeated.
    #[arg(long, value_name = "SITE")]
    assume_erased: Vec<String>,
    #[command(flatten)]
    request: RequestArgs,
}

type Answer = Result<RemovalStep, Error>;

/// Keys of one bucket that share a pass over the drives.
#[derive(Clone)]
struct Batch<'a> {
    request: &'a RequestArgs,
    bucket: &'a str,
    keys: Vec<&'a str>,
    is_prefix: bool,
    through_millis: Option<u64>,
}

impl Args {
    fn batches(&self) -> Result<Vec<Batch<'_>>, Error> {
        let mut paths = BTreeSet::new();
        for path in &self.path {
            let parts =
                path.trim_start_matches("s3://").split_once('/').filter(|(_, key)| self.prefix || !key.is_empty());
            paths.insert(
                parts.ok_or_else(|| Error::refused("expected a form such as photos/cat.jpg, or photos/ --prefix"))?,
            );
        }

        let (mut batches, mut bytes) = (Vec::<Batch>::new(), 0);
        for (bucket, key) in paths {
            bytes += key.len() + KEY_OVERHEAD_BYTES;
            if let Some(batch) = batches.last_mut().filter(|it| it.bucket == bucket && bytes <= BATCH_BYTES) {
                batch.keys.push(key);
                continue;
            }
            bytes = key.len();
            let (request, is_prefix) = (&self.request, self.prefix);
            batches.push(Batch { request, bucket, keys: vec![key], is_prefix, through_millis: None });
        }
        Ok(batches)
    }

    /// Returns the command that does the same at another site.
    fn command(&self) -> String {
        let paths = Vec::from_iter(self.path.iter().map(|path| shell_word(path))).join(" ");
        format!("isthmus object erase {paths}{} --yes", if self.prefix { " --prefix" } else { "" })
    }

    fn judge(&self, site: &String, answer: &Answer) -> (Verdict, String) {
        match answer {
            Err(error) if self.assume_erased.contains(site) => {
                (Verdict::Assumed, format!("it was not checked, and counts as erased on your word: {}", error.reason()))
            }
            answer => judge(answer, self.yes, &self.command()),
        }
    }

    /// Returns the command that ends an erasure whose other sites can never be asked from here, if there are any.
    fn assume_erased_command(&self, answers: &BTreeMap<String, Answer>) -> Option<String> {
        let refused = answers.iter().filter(|(_, answer)| matches!(answer, Err(Error::Refused(_))));
        let sites = BTreeSet::from_iter(refused.map(|(site, _)| site).chain(&self.assume_erased));
        let options = String::from_iter(sites.iter().map(|site| format!(" --assume-erased {}", shell_word(site))));
        let is_needed = sites.iter().any(|site| !self.assume_erased.contains(site));
        is_needed.then(|| format!("{}{options}{}", self.command(), target::option_for(&self.request.socket)))
    }
}

impl Batch<'_> {
    fn query(&self, peer: Option<&str>, erases: bool) -> Vec<(&'static str, String)> {
        let mut query = vec![
            ("bucket", self.bucket.to_owned()),
            ("key", self.keys[0].to_owned()),
            ("is_prefix", self.is_prefix.to_string()),
            ("dry_run", (!erases).to_string()),
        ];
        query.extend((self.keys.len() > 1).then(|| ("more_keys", json!(self.keys[1..]).to_string())));
        query.extend(self.through_millis.map(|millis| ("through_millis", millis.to_string())));
        query.extend(peer.map(|peer| ("peer", peer.to_owned())));
        query
    }

    /// Asks a site for its time and its peers, and changes nothing.
    async fn greet(&self, peer: Option<&str>) -> Answer {
        let query = self.query(peer, false);
        call(&self.request.socket, api::ERASE_OBJECTS).query(&borrowed(&query)).within(STEP_TIMEOUT).send().await
    }

    async fn run(&self, peer: Option<&str>, erases: bool) -> Answer {
        all_steps(self.request, || api::ERASE_OBJECTS, &borrowed(&self.query(peer, erases))).await
    }

    /// Looks at a site again, because a version may have arrived there while the others were erasing.
    async fn check(&self, peer: Option<&str>, first: Answer) -> Answer {
        let mut sum = first?;
        if sum.needs_administrator {
            return self.run(peer, false).await.map(|now| RemovalStep { needs_administrator: true, ..now });
        }
        for repeats in 0..=REPEATS_MAX {
            let left = self.run(peer, false).await?;
            (sum.locked, sum.later) = (left.locked, left.later);
            if !has_found(&left) || !sum.remaining.is_empty() {
                break;
            }
            if repeats == REPEATS_MAX {
                sum.remaining.push("Versions keep arriving from another site.".into());
                break;
            }
            let again = self.run(peer, true).await?;
            sum = add(RemovalStep { locked: 0, later: 0, ..sum }, again);
        }
        Ok(sum)
    }

    /// Erases or counts at all sites at once. `here` is this site's greeting.
    async fn run_at_all_sites(&self, here: &RemovalStep, erases: bool) -> Vec<(String, Answer)> {
        let peers = here.peers.iter().map(|(site, peer)| (site, Some(peer.as_str())));
        let sites = Vec::from_iter([(&here.site, None)].into_iter().chain(peers));
        let mut answers = join_all(sites.iter().map(|(_, peer)| self.run(*peer, erases))).await;
        if erases {
            answers = join_all(sites.iter().zip(answers).map(|((_, peer), first)| self.check(*peer, first))).await;
        }
        sites.into_iter().map(|(site, _)| site.clone()).zip(answers).collect()
    }

    /// Returns a sentence if a key that matched nothing is a folder with objects at this site.
    async fn folder_hint(&self, key: &str) -> Option<String> {
        let folder = format!("{}/", key.strip_suffix('/').unwrap_or(key));
        let batch = Batch { keys: vec![&folder], is_prefix: true, through_millis: None, ..self.clone() };
        let below = batch.run(None, false).await.ok().filter(|below| below.versions + below.locked > 0)?;
        let (path, at) = (shell_word(&format!("{}/{folder}", self.bucket)), target::option_for(&self.request.socket));
        let versions = output::count(below.versions + below.locked, "version");
        Some(format!(
            "It is a folder with {versions}, which stay. To count them: isthmus object erase {path} --prefix{at}"
        ))
    }
}

fn borrowed<'a>(query: &'a [(&'static str, String)]) -> Vec<(&'static str, &'a str)> {
    query.iter().map(|(name, value)| (*name, value.as_str())).collect()
}

/// Greets each peer once for each bucket, and returns the answers of those that gave one.
async fn greet_peers(batches: &[Batch<'_>], greetings: &[RemovalStep]) -> Vec<RemovalStep> {
    let with_peers = batches
        .iter()
        .zip(greetings)
        .flat_map(|(batch, it)| it.peers.values().map(move |peer| ((peer, batch.bucket), batch)));
    let asked = BTreeMap::from_iter(with_peers);
    let answers = join_all(asked.iter().map(|((peer, _), batch)| batch.greet(Some(peer.as_str())))).await;
    answers.into_iter().flatten().collect()
}

/// Returns the latest time of all sites, so that nothing that any of them already has counts as written later.
fn latest_site_time(here: &[RemovalStep], at_peers: &[RemovalStep]) -> Option<u64> {
    // An erasure always names its time, so that a site which cannot honour it refuses the request.
    let here = here.first()?.now_millis.unwrap_or_default();
    let latest = at_peers.iter().filter_map(|it| it.now_millis).fold(here, u64::max);
    // Another site's clock can move the beginning of the erasure only by the tolerated skew.
    Some(latest.min(here + SKEW_MAX_MILLIS))
}

/// Runs the erasure. Exit code: 0 for a plan or if no site has the data any more, and otherwise 1.
pub(crate) async fn run(args: Args) -> Result<u8, Error> {
    // A mistyped bucket is refused before anything is changed.
    let mut batches = args.batches()?;
    let mut greetings = Vec::new();
    for batch in &batches {
        greetings.push(batch.greet(None).await?);
    }
    let at_peers = greet_peers(&batches, &greetings).await;
    let is_known = |site: &&String| greetings.iter().chain(&at_peers).any(|it| it.peers.contains_key(*site));
    if let Some(site) = args.assume_erased.iter().find(|site| !is_known(site)) {
        return Err(Error::refused(format!("--assume-erased: no site {site:?} is known to have had this data")));
    }
    let through_millis = latest_site_time(&greetings, &at_peers).filter(|_| args.yes);
    batches.iter_mut().for_each(|batch| batch.through_millis = through_millis);

    let command = args.command();
    let mut answers = BTreeMap::<String, Answer>::new();
    let mut unmatched = Vec::new();
    for (batch, here) in batches.iter().zip(&greetings) {
        let mut found = BTreeMap::from_iter(batch.run_at_all_sites(here, args.yes).await);
        for site in Vec::from_iter(found.values().flatten().flat_map(|sum| sum.peers.keys().cloned())) {
            found
                .entry(site)
                .or_insert_with(|| Err(Error::Refused(format!("it is not a direct peer; run there: {command}"))));
        }

        for key in batch.keys.iter().filter(|key| !found.values().flatten().any(|sum| sum.matched.contains(**key))) {
            let hint = if args.prefix { None } else { batch.folder_hint(key).await };
            unmatched.push((format!("{}/{key}", batch.bucket), hint));
        }

        for (site, answer) in found {
            let before = answers.remove(&site).unwrap_or(Ok(RemovalStep::default()));
            answers.insert(site, before.and_then(|before| Ok(add(before, answer?))));
        }
    }

    let verdicts = Vec::from_iter(answers.iter().map(|(site, answer)| (site, args.judge(site, answer))));
    let open = verdicts.iter().filter(|(_, (verdict, _))| matches!(verdict, Verdict::Remains | Verdict::Unknown));
    let open = Vec::from_iter(open.map(|(site, _)| site.as_str()));
    if args.request.output.is_data() {
        let paths = Vec::from_iter(unmatched.iter().map(|(path, _)| path));
        let row = |(site, (verdict, message)): &(_, (_, _))| json!({"site": site, "verdict": verdict, "message": message, "unmatched": paths});
        output::data(args.request.output, &Json::from_iter(verdicts.iter().map(row)));
    } else {
        for (site, (verdict, message)) in &verdicts {
            say!("{}  {}", format!("{verdict:?}").to_uppercase(), printable(&format!("{site}: {message}")));
        }
        let unrelated = greetings.iter().flat_map(|it| &it.unrelated).filter(|peer| !answers.contains_key(*peer));
        print_notes(&args, &unmatched, &open, &Vec::from_iter(BTreeSet::from_iter(unrelated.map(String::as_str))));
        if let Some(command) = args.assume_erased_command(&answers).filter(|_| args.yes) {
            say!(
                "Once you have erased the data at the UNKNOWN sites, or if their drives no longer exist, run: {command}"
            );
        }
    }

    let has_missed_folder = unmatched.iter().any(|(_, hint)| hint.is_some());
    Ok(if !args.yes || (open.is_empty() && !has_missed_folder) { exit::OK } else { exit::DEGRADED })
}

/// Prints what the sites' lines do not say. `open` are the sites that may still have data.
fn print_notes(args: &Args, unmatched: &[(String, Option<String>)], open: &[&str], unrelated: &[&str]) {
    for (path, hint) in unmatched {
        let usual = if args.prefix { "" } else { "For all keys that begin with it, add --prefix." };
        let line = format!("{path}: no site that answered has anything of it. {}", hint.as_deref().unwrap_or(usual));
        say!("NO MATCH  {}", printable(line.trim_end()));
    }
    if args.yes && !open.is_empty() {
        say!("INCOMPLETE  The data may remain at {}.", printable(&open.join(", ")));
    }
    if !unrelated.is_empty() {
        say!("No rule is known to have replicated the bucket with {}.", printable(&unrelated.join(", ")));
    }
    say!("{WHAT_STAYS}");
    if !args.yes {
        say!("{ONLY_PLANNED}");
    }
}
