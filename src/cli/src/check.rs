//! `isthmus check`: validates resources and a configuration file offline.
//!
//! It only reads files and prints a report. The checks themselves are in `rule/check.rs` and `config.rs`.
use crate::shared::output::{self, Format, count};
use clap::ValueEnum;
use isthmus_config::{self as config, Inspection, Role};
use isthmus_rule::SiteDoc;
use isthmus_rule::cause::ProblemCause;
use isthmus_rule::check::{Checked, Diagnostic, Source, Text, check};
use isthmus_rule::refs::{Refs, unusable};
use isthmus_rule::watch_directory::{list, read_text};
use isthmus_rule::watch_kube::cluster::chain;
use isthmus_support::exit;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use storage_core::identity::{Identity, IdentityFiles};
use storage_core::text_file;
use storage_node as node;

/// Arguments of `isthmus check`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Validate the resources of one site in these YAML files or directories (not recursive). Use - for standard input.
    #[arg(value_name = "PATH", required_unless_present = "config")]
    paths: Vec<PathBuf>,
    /// Validate this configuration file and the resources in its rules_dir.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the configuration for this role. Default: inferred from its keys.
    #[arg(long, value_enum, requires = "config")]
    role: Option<RoleArg>,
    /// Skip the files that the configuration refers to (keys, certificates, refs_dir), for use on a machine that lacks them.
    #[arg(long, requires = "config")]
    without_files: bool,
    /// Use this namespace for resources that have none, like `kubectl --namespace`.
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Set the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// Roles with a configuration.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum RoleArg {
    Site,
    Store,
    Replicator,
}

impl From<RoleArg> for Role {
    fn from(role: RoleArg) -> Role {
        match role {
            RoleArg::Site => Role::Site,
            RoleArg::Store => Role::Store,
            RoleArg::Replicator => Role::Replicator,
        }
    }
}

/// What was checked, and the result.
#[derive(Debug, Serialize)]
struct Report {
    /// VALID, INVALID or UNKNOWN.
    verdict: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Configuration>,
    /// Links that would run.
    links: usize,
    #[serde(flatten)]
    checked: Checked,
}

#[derive(Debug, Serialize)]
struct Configuration {
    file: String,
    role: &'static str,
    /// Whether the configuration reads its resources from an API server, which this command does not contact.
    watches_api_server: bool,
}

/// Validates the files and prints the result. Exit code: 0 if everything is valid, 1 if something would be rejected, 2
/// if a file could not be read, 64 if options conflict. Warnings do not change the exit code.
pub async fn run(args: &Args) -> u8 {
    let Ok(report) = report(args).await.inspect_err(|why| eprintln!("isthmus check: {why}")) else {
        return exit::USAGE;
    };
    output::data_or(args.output, &report, || report.print(args.output));
    match report.verdict {
        "VALID" => exit::OK,
        "INVALID" => exit::DEGRADED,
        _ => exit::UNKNOWN,
    }
}

/// Checks everything the arguments name.
///
/// # Errors
/// What is wrong with the options.
async fn report(args: &Args) -> Result<Report, &'static str> {
    let mut problems = Vec::new();
    let inspection = args.config.as_deref().and_then(|path| {
        let inspection = config::inspect(path, args.role.map(Role::from), !args.without_files);
        inspection.map_err(|e| problems.push(config_diagnostic(e, ProblemCause::FileUnreadable))).ok()
    });
    let source = source(args, inspection.as_ref())?;
    let rules_dir = inspection.as_ref().and_then(|i| i.replicator.as_ref()).map(|r| &r.rules_dir);
    let rules_dir = rules_dir.filter(|dir| source == Source::Folder && dir.is_dir());
    let texts = read_files(rules_dir.into_iter().chain(&args.paths), &mut problems);
    let mut checked = check(&texts, &source);
    let has_documents = !args.paths.is_empty() || rules_dir.is_some();
    if has_documents && !problems.iter().any(is_unreadable) {
        problems.extend(no_site(args, inspection.as_ref(), &checked));
    }
    if let Some(inspection) = &inspection {
        if !args.without_files {
            check_files(inspection, args.config.as_deref(), &mut checked, &mut problems).await;
        }
        problems.extend(
            inspection.problems.iter().cloned().map(|p| config_diagnostic(p, ProblemCause::InvalidConfiguration)),
        );
        if let (Role::Site, Some(replicator)) = (inspection.role, &inspection.replicator) {
            checked.check_one_process_site(replicator.site_name.as_deref());
        }
        checked
            .warnings
            .extend(inspection.warnings.iter().cloned().map(|w| config_diagnostic(w, ProblemCause::NoEffect)));
        checked.warnings.sort();
    }
    checked.problems.extend(problems);
    checked.problems.sort();
    let verdict = match &checked.problems {
        all if all.iter().any(is_unreadable) => "UNKNOWN",
        all if all.is_empty() => "VALID",
        _ => "INVALID",
    };
    let config = args.config.as_ref().zip(inspection.as_ref()).map(|(path, inspection)| Configuration {
        file: path.display().to_string(),
        role: inspection.role.name(),
        watches_api_server: inspection.replicator.as_ref().is_some_and(|r| r.kubernetes.is_some()),
    });
    Ok(Report { verdict, config, links: checked.links(), checked })
}

fn is_unreadable(problem: &Diagnostic) -> bool {
    problem.cause.is_unreadable()
}

/// Where the documents will be read from. Without a configuration it is an API server, which allows all kinds.
fn source(args: &Args, inspection: Option<&Inspection>) -> Result<Source, &'static str> {
    match inspection.and_then(|i| i.replicator.as_ref()).map(|r| &r.kubernetes) {
        Some(None) if args.namespace.is_some() => Err(
            "--namespace does not apply, because this configuration reads its resources from rules_dir; remove the option",
        ),
        Some(None) => Ok(Source::Folder),
        Some(Some(server)) => {
            Ok(Source::ApiServer { namespace: args.namespace.clone().or_else(|| server.namespace.clone()) })
        }
        None => Ok(Source::ApiServer { namespace: args.namespace.clone() }),
    }
}

/// Reads the files at these paths, each once.
fn read_files<'a>(paths: impl Iterator<Item = &'a PathBuf>, problems: &mut Vec<Diagnostic>) -> Vec<Text> {
    let (mut texts, mut seen) = (Vec::new(), BTreeSet::new());
    for path in paths {
        let files = match path.is_dir() {
            true => list(path).unwrap_or_else(|e| {
                problems.push(whole_file(path, ProblemCause::FolderUnreadable, format!("cannot be listed: {e}")));
                Vec::new()
            }),
            false => vec![path.clone()],
        };
        for file in files {
            if !seen.insert(std::fs::canonicalize(&file).unwrap_or_else(|_| file.clone())) {
                continue;
            }
            let read = if file == Path::new("-") { text_file::read_from(std::io::stdin()) } else { read_text(&file) };
            match read {
                Ok(text) => texts.push(Text { file: file.display().to_string(), text }),
                Err(e) => {
                    problems.push(whole_file(&file, ProblemCause::FileUnreadable, format!("cannot be read: {e}")))
                }
            }
        }
    }
    texts
}

/// A problem with an entire file or directory.
fn whole_file(path: &Path, cause: ProblemCause, message: String) -> Diagnostic {
    let (object, field) = Default::default();
    Diagnostic { file: path.display().to_string(), line: None, object, field, cause, message }
}

fn config_diagnostic(problem: config::Problem, cause: ProblemCause) -> Diagnostic {
    let config::Problem { file, line, key, message } = problem;
    Diagnostic { file, line, object: String::new(), field: key, cause, message }
}

/// The problem that there is no Site which the process could serve.
fn no_site(args: &Args, inspection: Option<&Inspection>, checked: &Checked) -> Option<Diagnostic> {
    let replicator = inspection.and_then(|i| i.replicator.as_ref());
    let name = replicator.and_then(|r| r.site_name.as_deref());
    // If there are several Sites, only a configuration says which one the process serves.
    if replicator.is_none() && (!checked.resources.sites.is_empty() || checked.has_only_claims()) {
        return None;
    }
    let message = checked.without_site(name)?;
    let (file, field) = match (&args.config, name, args.paths.first()) {
        (Some(config), Some(_), _) => (config, "site_name"),
        (Some(config), None, None) => (config, "rules_dir"),
        (_, _, Some(path)) => (path, ""),
        (None, _, None) => return None,
    };
    Some(Diagnostic { field: field.into(), ..whole_file(file, ProblemCause::SiteNotFound, message) })
}

/// Reads the files that the configuration and the documents name, as a process does when it starts.
async fn check_files(
    inspection: &Inspection,
    config: Option<&Path>,
    checked: &mut Checked,
    problems: &mut Vec<Diagnostic>,
) {
    let is_missing = |section: &str| inspection.problems.iter().any(|p| p.key.starts_with(section));
    let config = config.unwrap_or(Path::new(""));
    let problem = |key: &str, e: &dyn std::error::Error| {
        let why = chain(e);
        Diagnostic { field: key.into(), ..whole_file(config, ProblemCause::InvalidConfiguration, why) }
    };
    if let Some(store) = inspection.store.as_ref().filter(|_| !is_missing("store.")) {
        problems.extend(node::check_files(store).await.err().map(|e| problem("store", &e)));
    }
    if let Some(api) = inspection.api.as_ref().filter(|_| !is_missing("api.")) {
        problems.extend(Identity::load(api.clone()).await.err().map(|e| problem("api.tls_dir", &e)));
    }
    let Some(replicator) = &inspection.replicator else { return };
    // Such a replicator writes refs_dir itself once it runs.
    if replicator.kubernetes.as_ref().is_some_and(|server| server.watches_secrets) {
        return;
    }
    let refs = Refs::new(&replicator.refs_dir);
    checked.check_files(&refs);
    let Ok(site) = checked.resources.own_site(replicator.site_name.as_deref()).cloned() else { return };
    check_certificates(&refs, &site, inspection.role, checked).await;
}

/// Loads every certificate that the documents refer to.
async fn check_certificates(refs: &Refs, site: &SiteDoc, role: Role, checked: &mut Checked) {
    let own = ("Site", site.name.clone(), "spec.listener.tlsSecretRef", refs.identity(&site.tls_secret));
    let to_store = ("Site", site.name.clone(), "spec.store.apiTlsSecretRef", refs.identity(&site.api_secret));
    let mut all = vec![own];
    if role == Role::Replicator && site.external.is_none() && site.api_secret != site.tls_secret {
        all.push(to_store);
    }
    // Most peers use the site's own certificate. An error in it is reported only once.
    let mut reported = BTreeSet::new();
    let peers = checked.resources.peers.values();
    all.extend(peers.map(|peer| ("Peer", peer.name.clone(), "spec.replicator.tls", refs.towards(site, peer))));
    for (kind, name, field, files) in all {
        let object = format!("{kind}/{name}");
        let is_missing = |p: &Diagnostic| p.object == object && p.cause.is_missing_file();
        // Missing files and bad names already have a diagnostic.
        let (Ok(files), false) = (files, checked.problems.iter().any(is_missing)) else { continue };
        if let Err((cause, why)) = load(files).await
            && reported.insert(why.clone())
        {
            checked.report_on(kind, &name, field, cause, why);
        }
    }
}

/// Loads a certificate, its key and its CAs.
///
/// # Errors
/// The cause that says which of them cannot be used, and why.
async fn load(files: IdentityFiles) -> Result<(), (ProblemCause, String)> {
    let loaded = Identity::load(files.clone()).await;
    loaded.map(drop).map_err(|e| (unusable(&files, &e), chain(&e)))
}

impl Report {
    fn print(&self, format: Format) {
        say!("{}", self.headline());
        if !self.checked.problems.is_empty() {
            say_all!(format_args!("\n{}\n", diagnostics(&self.checked.problems, "×", "PROBLEM", format)));
        }
        if !self.checked.warnings.is_empty() {
            say_all!(format_args!("\n{}\n", diagnostics(&self.checked.warnings, "!", "WARNING", format)));
        }
        let valid = self.valid();
        if !valid.is_empty() {
            say!("\n{}", output::table(&["", "WHERE", "OBJECT", "SUMMARY"], valid));
        }
        if !self.checked.skipped.is_empty() {
            let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
            self.checked.skipped.iter().for_each(|s| *kinds.entry(&s.kind).or_default() += 1);
            let kinds: Vec<String> = kinds.into_iter().map(|(kind, count)| format!("{count} {kind}")).collect();
            say!("\nSKIPPED  resources of other kinds: {}", kinds.join(", "));
        }
    }

    /// The verdict, and what to do next.
    fn headline(&self) -> String {
        let Checked { documents, problems, warnings, .. } = &self.checked;
        let of_config = self.config.as_ref().map(|c| format!("{} (role {})", c.file, c.role));
        let of_documents = (!documents.is_empty())
            .then(|| format!("{}, {}", count(documents.len(), "resource"), count(self.links, "link")));
        let of_warnings = (!warnings.is_empty()).then(|| count(warnings.len(), "warning"));
        let what: Vec<String> = of_config.into_iter().chain(of_documents).chain(of_warnings).collect();
        let what = what.join("; ");
        match (self.verdict, &self.config) {
            ("VALID", Some(c)) if c.watches_api_server && documents.is_empty() => {
                format!(
                    "VALID  {what}; resources come from the API server and were not checked; pass their manifests to check them"
                )
            }
            ("VALID", _) => format!("VALID  {what}"),
            ("INVALID", _) => {
                let broken = documents.iter().filter(|d| !d.in_force).count();
                let of = format!(", {broken} of {} rejected", count(documents.len(), "resource"));
                let of = if broken > 0 { of } else { String::new() };
                format!(
                    "INVALID  {}{of}. Next: fix the problems marked × and check again",
                    count(problems.len(), "problem")
                )
            }
            _ => {
                let unreadable = problems.iter().find(|p| is_unreadable(p));
                let why = unreadable.map(|p| format!("{} {}", p.file, p.message)).unwrap_or_default();
                let others = problems.len().saturating_sub(1);
                let others = if others > 0 { format!(" ({} more)", count(others, "problem")) } else { String::new() };
                format!("UNKNOWN  {why}{others}. Next: correct the path or its permissions and check again")
            }
        }
    }

    /// A row for each resource that would be accepted, and for the configuration if it is valid.
    fn valid(&self) -> Vec<Vec<String>> {
        let of_config = self.config.iter().filter(|c| self.checked.problems.iter().all(|f| f.file != c.file));
        let of_config = of_config.map(|c| vec!["√".into(), c.file.clone(), "-".into(), format!("role {}", c.role)]);
        let documents = self.checked.documents.iter().filter(|d| d.in_force);
        let of_documents =
            documents.map(|d| vec!["√".into(), format!("{}:{}", d.file, d.line), d.object(), d.says.clone()]);
        of_config.chain(of_documents).collect()
    }
}

/// A table of problems or of warnings. Each row begins with `mark`, and `title` heads the column of messages.
fn diagnostics(all: &[Diagnostic], mark: &str, title: &str, format: Format) -> String {
    let row = |p: &Diagnostic| {
        let line = p.line.map(|line| format!(":{line}")).unwrap_or_default();
        let field = if p.field.is_empty() { String::new() } else { format!("{}: ", p.field) };
        let object = if p.object.is_empty() { "-" } else { &p.object };
        let mut row = vec![mark.into(), format!("{}{line}", p.file), object.into()];
        if format == Format::Wide {
            row.push(p.cause.word().into());
        }
        row.push(format!("{field}{}", p.message));
        row
    };
    let head: &[&str] = match format {
        Format::Wide => &["", "WHERE", "OBJECT", "REASON", title],
        _ => &["", "WHERE", "OBJECT", title],
    };
    output::table(head, all.iter().map(row).collect())
}
