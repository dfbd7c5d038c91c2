//! The requests for one batch of keys, which is one job at the site.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::removal::{STEP_TIMEOUT, all_steps, amount};
use crate::shared::socket::Error;
use crate::shared::{output, target};
use anyhow::anyhow;
use async_trait::async_trait;
use isthmus_replicator::commands::recoverable::erase::round::{self, Answer, Steps};
use isthmus_report::erasure::{ErasureFailure, ErasureProgress, ErasureReport, ErasureRequest, SiteErasure};
use isthmus_report::recoverable::RemovalStep;
use isthmus_support::words::shell_word;
use serde_json::json;
use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(200);
/// How long the site may be unreachable, for example while it restarts.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// Keys of one bucket that share a pass over the drives.
#[derive(Clone)]
pub(super) struct Batch<'a> {
    pub request: &'a RequestArgs,
    pub bucket: &'a str,
    pub keys: Vec<&'a str>,
    pub is_prefix: bool,
    pub through_millis: Option<u64>,
}

impl Batch<'_> {
    fn query(&self) -> Vec<(&'static str, String)> {
        let mut query = vec![
            ("bucket", self.bucket.to_owned()),
            ("key", self.keys[0].to_owned()),
            ("is_prefix", self.is_prefix.to_string()),
        ];
        query.extend((self.keys.len() > 1).then(|| ("more_keys", json!(self.keys[1..]).to_string())));
        query.extend(self.through_millis.map(|millis| ("through_millis", millis.to_string())));
        query
    }

    fn step_query(&self, peer: Option<&str>, erases: bool, step: Option<&str>) -> Vec<(&'static str, String)> {
        let mut query = self.query();
        query.push(("dry_run", (!erases).to_string()));
        query.extend(peer.map(|peer| ("peer", peer.to_owned())));
        query.extend(step.map(|step| ("step", step.to_owned())));
        query
    }

    async fn send_step(&self, query: Vec<(&'static str, String)>) -> Result<RemovalStep, Error> {
        let request = call(&self.request.socket, api::ERASE_OBJECTS).query(&borrowed(&query));
        request.within(STEP_TIMEOUT).send().await
    }

    /// Asks a site for its time and its peers, and changes nothing.
    pub async fn greet(&self, peer: Option<&str>) -> Result<RemovalStep, Error> {
        self.send_step(self.step_query(peer, false, None)).await
    }

    /// Starts or joins the job. Returns `None` if the store or the replicator runs 0.4.0, which has no such jobs.
    pub async fn start(&self) -> Result<Option<ErasureReport>, Error> {
        let request = call(&self.request.socket, api::START_ERASURE).query(&borrowed(&self.query()));
        request.within(STEP_TIMEOUT).send_if_supported().await
    }

    /// Runs one round without a job, as a plan does. `here` is this site's greeting. The report has no ID.
    pub async fn run_once(&self, here: &RemovalStep) -> ErasureReport {
        let request = ErasureRequest {
            keys: self.keys.iter().map(|key| (*key).to_owned()).collect(),
            through_millis: self.through_millis,
            site: here.site.clone(),
            peers: here.peers.clone(),
            ..ErasureRequest::default()
        };
        let progress = round::run(self, &request, ErasureProgress::default()).await;
        ErasureReport { id: String::new(), request, progress }
    }

    /// Returns a sentence if a key that matched nothing is a folder with objects at this site.
    pub async fn folder_hint(&self, key: &str) -> Option<String> {
        let folder = format!("{}/", key.strip_suffix('/').unwrap_or(key));
        let batch = Batch { keys: vec![&folder], is_prefix: true, through_millis: None, ..self.clone() };
        let query = batch.step_query(None, false, None);
        let below = all_steps(self.request, || api::ERASE_OBJECTS, &borrowed(&query)).await;
        let below = below.ok().filter(|below| below.versions + below.locked > 0)?;
        let (path, at) = (shell_word(&format!("{}/{folder}", self.bucket)), target::option_for(&self.request.socket));
        let versions = output::count(below.versions + below.locked, "version");
        Some(format!(
            "It is a folder with {versions}, which stay. To count them: isthmus object erase {path} --prefix{at}"
        ))
    }
}

#[async_trait]
impl Steps for Batch<'_> {
    async fn step(&self, peer: Option<&str>, erases: bool, step: Option<&str>) -> Answer {
        self.send_step(self.step_query(peer, erases, step)).await.map_err(|error| match error {
            Error::Refused(why) => ErasureFailure::Refused(why),
            unknown => ErasureFailure::Unavailable(unknown.reason()),
        })
    }

    async fn note(&self, progress: &ErasureProgress) {
        output::progress(&so_far(progress.sites.values()));
    }
}

/// Shows the progress until each job has tried every site. It asks about the jobs in turn, because the site soon forgets a
/// finished one.
pub(super) async fn follow(site: &Path, erasures: &mut [ErasureReport]) -> Result<(), Error> {
    let mut heard_at = Instant::now();
    let mut open = VecDeque::from_iter((0..erasures.len()).filter(|number| !erasures[*number].is_answered()));
    while let Some(number) = open.pop_front() {
        let request = call(site, api::LIST_ERASURES).query(&[("id", erasures[number].id.as_str())]);
        match request.send().await.map(|mut all| all.pop()) {
            Ok(Some(found)) => (erasures[number], heard_at) = (found, Instant::now()),
            Ok(None) => {
                return Err(Error::Unknown(anyhow!(
                    "the site no longer has the job, because it finished a while ago or was lost with the journal; \
                     to be sure that the data is erased, repeat the command"
                )));
            }
            Err(_) if heard_at.elapsed() < SILENCE_MAX => {}
            Err(error) => {
                let context = "cannot follow the erasure, which the site has saved; repeat the command";
                return Err(Error::Unknown(error.into_cause().context(context)));
            }
        }

        if !erasures[number].is_answered() {
            open.push_back(number);
            let erased = so_far(erasures.iter().flat_map(|it| it.progress.sites.values()));
            output::progress(&format!("{erased} (Ctrl-C does not stop this)"));
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

fn so_far<'a>(sites: impl Iterator<Item = &'a SiteErasure>) -> String {
    let erased = sites.map(|site| site.found.clone()).filter(|found| !found.needs_administrator);
    format!("{} so far", amount(&erased.fold(RemovalStep::default(), RemovalStep::plus)))
}

fn borrowed<'a>(query: &'a [(&'static str, String)]) -> Vec<(&'static str, &'a str)> {
    query.iter().map(|(name, value)| (*name, value.as_str())).collect()
}
