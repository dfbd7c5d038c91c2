//! `isthmus object erase`: starts the jobs that erase keys at all sites, follows them, and prints a verdict for each site.
mod batch;
mod verdict;

use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::removal::ONLY_PLANNED;
use crate::shared::socket::Error;
use crate::shared::{output, target};
use batch::Batch;
use futures::future::join_all;
use isthmus_replicator::commands::recoverable::erase::round::Answer;
use isthmus_report::erasure::{ErasureFailure, ErasureReport, SiteErasure, end_wait_command};
use isthmus_report::recoverable::RemovalStep;
use isthmus_support::exit;
use isthmus_support::words::printable;
use isthmus_support::words::shell_word;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::clock::SKEW_MAX_MILLIS;
use verdict::{Verdict, judge, reason};

/// The size of the keys in one request. Encoded in its URL, they must fit the limit on headers.
const BATCH_BYTES: usize = 3 << 10;
/// What quoting adds to each key.
const KEY_OVERHEAD_BYTES: usize = 3;
const WHAT_STAYS: &str = "Names, sizes, checksums and dates stay in the tombstones, and names in delete logs, audit logs, events and \
                          inventories. Backups, and copies under other keys or in other buckets, stay too.";

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Bucket and key of each object. The bucket may have been deleted.
    #[arg(value_name = "BUCKET/KEY", required_unless_present = "assume_erased")]
    path: Vec<String>,
    /// Erase all keys that begin with KEY, which may be empty.
    #[arg(long)]
    prefix: bool,
    /// Erase the versions, instead of only counting them.
    #[arg(long)]
    yes: bool,
    /// Count a site as done if it cannot be asked, because you have erased the data there or its drives no longer exist. Can be
    /// repeated. Without a key, only end the wait of the unfinished erasures for the site.
    #[arg(long, value_name = "SITE")]
    assume_erased: Vec<String>,
    #[command(flatten)]
    request: RequestArgs,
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
            Err(failure) if self.assume_erased.contains(site) => {
                let why = reason(failure, &self.command());
                (Verdict::Assumed, format!("it was not checked, and counts as erased on your word: {why}"))
            }
            answer => judge(answer, self.yes, &self.command()),
        }
    }

    /// Returns the command that ends an erasure whose other sites can never be asked from here, if there are any.
    fn assume_erased_command(&self, answers: &BTreeMap<String, Answer>) -> Option<String> {
        let refused = answers
            .iter()
            .filter(|(_, answer)| matches!(answer, Err(ErasureFailure::Refused(_) | ErasureFailure::NotAPeer)));
        let sites = BTreeSet::from_iter(refused.map(|(site, _)| site).chain(&self.assume_erased));
        let options = String::from_iter(sites.iter().map(|site| format!(" --assume-erased {}", shell_word(site))));
        let is_needed = sites.iter().any(|site| !self.assume_erased.contains(site));
        is_needed.then(|| format!("{}{options}{}", self.command(), target::option_for(&self.request.socket)))
    }

    /// Ends the wait of the jobs for the sites that the user has taken over, or has just been told to. Returns the other
    /// sites for which they wait.
    async fn hand_over(&self, erasures: &[ErasureReport]) -> Result<BTreeSet<String>, Error> {
        let mut awaited = BTreeSet::new();
        for erasure in erasures.iter().filter(|it| !it.id.is_empty()) {
            for (site, obstacle) in erasure.awaited() {
                if obstacle.is_temporary() && !self.assume_erased.iter().any(|assumed| assumed == site) {
                    awaited.insert(site.to_owned());
                    continue;
                }
                let query = [("id", erasure.id.as_str()), ("site", site)];
                call(&self.request.socket, api::END_ERASURE_WAIT).query(&query).send().await?;
            }
        }
        Ok(awaited)
    }

    /// Ends the wait of all unfinished erasures for the sites of `--assume-erased`.
    async fn end_waits(&self) -> Result<u8, Error> {
        if !self.yes {
            return Err(Error::refused(
                "a site that returns after this can bring the data back; to go ahead, add --yes",
            ));
        }

        // A mistyped site is refused before any wait has ended.
        let sites = BTreeSet::from_iter(self.assume_erased.iter().map(String::as_str));
        let erasures = call(&self.request.socket, api::LIST_ERASURES).send().await?;
        let awaited = BTreeSet::from_iter(erasures.iter().flat_map(ErasureReport::awaited).map(|(site, _)| site));
        if let Some(site) = sites.difference(&awaited).next() {
            return Err(Error::refused(format!("--assume-erased: no erasure is waiting for a site {site:?}")));
        }

        let mut rows = Vec::new();
        for site in sites {
            let ended = call(&self.request.socket, api::END_ERASURE_WAIT).query(&[("site", site)]).send().await?;
            let message =
                format!("it was not checked, and counts as erased on your word in {}", output::count(ended, "erasure"));
            if !self.request.output.is_data() {
                say!("ASSUMED  {}", printable(&format!("{site}: {message}")));
            }
            rows.push(json!({"site": site, "verdict": Verdict::Assumed, "message": message, "unmatched": []}));
        }
        output::data_or(self.request.output, &rows, || ());
        Ok(exit::OK)
    }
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
    if args.path.is_empty() {
        return args.end_waits().await;
    }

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

    // All jobs are started before any is followed, so that none depends on this command any longer.
    let mut erasures = Vec::new();
    for (batch, here) in batches.iter().zip(&greetings) {
        let job = if args.yes { batch.start().await? } else { None };
        erasures.push(match job {
            Some(job) => job,
            None => batch.run_once(here).await,
        });
    }
    let followed = batch::follow(&args.request.socket, &mut erasures).await;
    output::progress("");
    followed?;

    let mut answers = BTreeMap::<String, Answer>::new();
    let mut unmatched = Vec::new();
    for (batch, erasure) in batches.iter().zip(&erasures) {
        let sites = &erasure.progress.sites;
        for key in batch.keys.iter().filter(|key| !sites.values().any(|site| site.found.matched.contains(**key))) {
            let hint = if args.prefix { None } else { batch.folder_hint(key).await };
            unmatched.push((format!("{}/{key}", batch.bucket), hint));
        }

        for (site, SiteErasure { found, failure }) in sites.clone() {
            let before = answers.remove(&site).unwrap_or(Ok(RemovalStep::default()));
            answers.insert(site, before.and_then(|before| failure.map_or(Ok(before.plus(found)), Err)));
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

    let awaited = args.hand_over(&erasures).await?;
    if !args.request.output.is_data() {
        let at = target::option_for(&args.request.socket);
        for site in awaited.iter().map(|site| printable(site)) {
            say!(
                "The erasure continues by itself at {site}, and `isthmus status` shows it until then. If that site is gone, run: {}{at}",
                end_wait_command(&site)
            );
        }
        if args.yes && !open.is_empty() && erasures.iter().any(|it| it.id.is_empty()) {
            say!("This site cannot continue an erasure by itself until it is upgraded, so repeat the command.");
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
