//! `isthmus bucket lifecycle`: previews what a bucket's lifecycle rules, or rules from a file, would remove by the next
//! midnight (UTC), and shows the progress of the current scan. Only `--apply` changes anything.
mod rules;

use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::{output, socket};
use isthmus_support::exit;
use rules::read_rules;
use serde::Serialize;
use std::path::PathBuf;
use storage_object::lifecycle::{Forecast, ForecastRow, LifecyclePass};
use storage_object::site_roles::LATE_WRITES;
use storage_object::{LifecycleAnswer, LifecycleQuestion};

/// Arguments of `isthmus bucket lifecycle`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    pub(crate) request: RequestArgs,
    /// Name of the bucket.
    #[arg(value_name = "BUCKET")]
    pub(crate) bucket: String,
    /// Preview the rules in this JSON or XML file, in the format of `aws s3api put-bucket-lifecycle-configuration`, such as
    /// `{"Rules": [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}]}`.
    #[arg(long, value_name = "FILE")]
    pub(crate) rules: Option<PathBuf>,
    /// Replace all of the bucket's rules with those from --rules, unless they would expire every object at once.
    #[arg(long, requires = "rules")]
    pub(crate) apply: bool,
    /// Apply the rules even if they would expire every object.
    #[arg(long, requires = "apply")]
    pub(crate) empty_bucket: bool,
}

/// The lifecycle preview that the command prints.
#[derive(Serialize)]
struct Shown<'a> {
    bucket: &'a str,
    #[serde(flatten)]
    answer: &'a LifecycleAnswer,
}

/// Prints the preview, and applies the rules if asked to. Exit code: 0 on success, 1 if a rule would empty the bucket,
/// 2 if unknown, 64 if the request was refused.
pub async fn run(args: &Args) -> u8 {
    let rules = or_report!(args.rules.as_deref().map(read_rules).transpose().map_err(socket::Error::refused));
    preview(args, rules).await
}

/// Like [`run`], for rules in S3's XML.
pub(crate) async fn preview(args: &Args, rules: Option<String>) -> u8 {
    let mut question = LifecycleQuestion { bucket: args.bucket.clone(), rules, place: None, sets: false };
    let ask = |question: &LifecycleQuestion| call(&args.request.socket, api::PREVIEW_LIFECYCLE).json(question);
    let mut answer = or_report!(forecast(&args.request, question.clone()).await);
    let needs_a_word = answer.forecast.rules.iter().any(would_empty_bucket) && !args.empty_bucket;
    if args.apply && !needs_a_word {
        question.sets = true;
        let set = or_report!(ask(&question).send().await);
        answer = LifecycleAnswer { forecast: answer.forecast, ..set };
    }
    output::data_or(args.request.output, &Shown { bucket: &args.bucket, answer: &answer }, || {
        let is_trial = question.rules.is_some() && !answer.is_set;
        say_all!(text(&args.bucket, &output::escaped(&answer), is_trial) + "\n");
    });
    if args.apply && needs_a_word {
        eprintln!(
            "isthmus: the rules were not applied because they would expire every object; add --empty-bucket to \
             confirm"
        );
    }
    if needs_a_word { exit::DEGRADED } else { exit::OK }
}

/// Returns the answer with the forecast for all keys of the bucket.
pub(crate) async fn forecast(
    request: &RequestArgs,
    mut question: LifecycleQuestion,
) -> Result<LifecycleAnswer, socket::Error> {
    let ask = |question: &LifecycleQuestion| call(&request.socket, api::PREVIEW_LIFECYCLE).json(question);
    let mut answer: LifecycleAnswer = ask(&question).send().await?;
    while let Some(next) = answer.forecast.next.take() {
        question.place = Some(next);
        add(&mut answer.forecast, ask(&question).send().await?.forecast);
    }
    Ok(answer)
}

/// Adds the forecast for one more part of the bucket to the total.
fn add(whole: &mut Forecast, part: Forecast) {
    for (rule, more) in whole.rules.iter_mut().zip(part.rules) {
        rule.expires += more.expires;
        rule.purges += more.purges;
        rule.moves += more.moves;
        rule.uploads += more.uploads;
        rule.bytes += more.bytes;
        rule.guarded += more.guarded;
        rule.objects += more.objects;
        rule.examples.extend(more.examples);
        rule.examples.truncate(EXAMPLES);
    }
    whole.next = part.next;
}

/// The number of example keys that are shown for each rule.
const EXAMPLES: usize = 3;

/// Whether a lifecycle rule would remove every object of the bucket at once.
fn would_empty_bucket(rule: &ForecastRow) -> bool {
    rule.prefix.is_empty() && rule.expires > 0 && rule.expires == rule.objects
}

fn text(bucket: &str, answer: &LifecycleAnswer, is_trial: bool) -> String {
    let LifecycleAnswer { state, forecast, is_set } = answer;
    let mut lines = Vec::new();
    let until = output::utc(forecast.until_millis);
    let word = if is_trial { "would" } else { "will" };
    let all = |of: fn(&ForecastRow) -> u64| forecast.rules.iter().map(of).sum::<u64>();
    if forecast.rules.is_empty() {
        lines.push(format!("NONE  bucket {bucket} has no enabled lifecycle rules"));
    } else if let Some(rule) = forecast.rules.iter().find(|rule| would_empty_bucket(rule)) {
        let (id, objects) = (&rule.id, rule.objects);
        lines.push(format!("EMPTIES  rule {id:?} {word} expire all {objects} objects in bucket {bucket} by {until}"));
    } else {
        let (expires, others) = (all(|rule| rule.expires), all(|rule| rule.purges + rule.uploads));
        lines.push(format!(
            "LIFECYCLE  bucket {bucket}: by {until} the rules {word} expire {expires} objects, and remove {others} \
             noncurrent versions and incomplete uploads"
        ));
    }
    if !forecast.rules.is_empty() {
        let head = ["RULE", "PREFIX", "OBJECTS", "EXPIRE", "NONCURRENT", "UPLOADS", "SIZE", "LOCKED", "EXAMPLES"];
        lines.push(format!("\n{}", output::table(&head, forecast.rules.iter().map(row).collect())));
    }
    let moves = forecast.rules.iter().filter(|rule| rule.moves > 0);
    lines.extend(
        moves.map(|rule| format!("MOVES  rule {:?} {word} transition {} versions to its tier", rule.id, rule.moves)),
    );
    lines.extend(is_set.then(|| format!("SET  the rules were applied to bucket {bucket}")));
    if state.pass.begun_millis > 0 {
        lines.push(format!("\n{}", describe_pass(&state.pass)));
    }
    lines.extend(state.next_millis.map(|next| format!("NEXT SCAN  {}", output::utc(next))));
    let waits = state.pass.lacking.iter();
    lines.extend(waits.map(|(whom, count)| match whom.as_str() {
        LATE_WRITES => {
            format!("WAITS  {count} versions stay until the late writes to their keys are accepted or dismissed")
        }
        _ => format!("WAITS  {count} versions must first be delivered to {whom}"),
    }));
    lines.join("\n")
}

fn row(rule: &ForecastRow) -> Vec<String> {
    let or_dash = |text: String| if text.is_empty() { "-".into() } else { text };
    vec![
        or_dash(rule.id.clone()),
        or_dash(rule.prefix.clone()),
        rule.objects.to_string(),
        rule.expires.to_string(),
        rule.purges.to_string(),
        rule.uploads.to_string(),
        output::bytes(rule.bytes),
        rule.guarded.to_string(),
        or_dash(rule.examples.join(", ")),
    ]
}

fn describe_pass(pass: &LifecyclePass) -> String {
    let LifecyclePass { keys, expired, purged, uploads, guarded, postponed, .. } = pass;
    let when = match (pass.ended_millis, &pass.place) {
        (Some(ended), _) => format!("LAST SCAN  finished {}", output::utc(ended)),
        (None, Some(place)) => {
            let key = place.after.as_ref().unwrap_or(&place.prefix);
            format!("SCAN  running since {}, last key {key}", output::utc(pass.begun_millis))
        }
        (None, None) => format!("SCAN  running since {}", output::utc(pass.begun_millis)),
    };
    let size = output::bytes(pass.bytes);
    let removed = format!("{purged} noncurrent versions and {uploads} incomplete uploads removed ({size})");
    let done = format!("{keys} keys scanned, {expired} objects expired, {removed}");
    let held = (*guarded > 0).then(|| format!(", {guarded} protected by Object Lock"));
    let later = (*postponed > 0).then(|| format!(", {postponed} postponed"));
    let moved = (pass.moved > 0).then(|| format!(", {} moved to tiers", pass.moved));
    format!("{when}: {done}{}{}{}", moved.unwrap_or_default(), held.unwrap_or_default(), later.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_object::lifecycle::LifecycleState;

    #[test]
    fn a_rule_that_empties_the_bucket_comes_first_and_what_waits_is_named() {
        let rule = ForecastRow { id: "all".into(), expires: 7, objects: 7, ..ForecastRow::default() };
        let forecast = Forecast { rules: vec![rule.clone()], ..Forecast::default() };
        let mut state = LifecycleState::default();
        (state.pass.begun_millis, state.pass.ended_millis) = (1_767_225_600_000, Some(1_767_225_660_000));
        state.pass.lacking.insert("peer fra of rule logs".into(), 3);
        let mut answer = LifecycleAnswer { state, forecast, is_set: false };
        let shown = text("logs", &answer, true);
        assert!(shown.starts_with("EMPTIES  rule \"all\" would expire all 7 objects in bucket logs"), "{shown}");
        assert!(shown.contains("WAITS  3 versions must first be delivered to peer fra of rule logs"), "{shown}");
        assert!(!would_empty_bucket(&ForecastRow { prefix: "x/".into(), ..rule.clone() }));
        add(
            &mut answer.forecast,
            Forecast { rules: vec![ForecastRow { expires: 0, ..rule }], next: None, until_millis: 0 },
        );
        let summed = &answer.forecast.rules[0];
        assert!(
            (summed.expires, summed.objects) == (7, 14) && !would_empty_bucket(summed),
            "the second part has others"
        );
    }
}
