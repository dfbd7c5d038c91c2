//! Every replicated bucket has a recovery window without any option, and it expires only what nobody has asked for.
use super::window::{until_kept, until_keys};
use crate::harness::mesh::Sites;
use crate::harness::{self, ISTHMUS, Layout, Site};
use crate::site_replication::membership::assert_says;
use std::process::Command;

/// The scenario whose sites run on a clock that a preloaded library moves.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recovery/requested_versions.py");

async fn reports_versioning(site: &Site, bucket: &str) -> bool {
    site.s3.get_bucket_versioning().bucket(bucket).send().await.expect(bucket).status.is_some()
}

#[test]
#[ignore = "slow"]
fn no_window_expires_the_versions_that_somebody_has_asked_for_at_either_site() {
    for options in [&[][..], &["--recovery-window", "30d"]] {
        let output = Command::new("python3").args(["-B", SCRIPT, ISTHMUS]).args(options).output().expect("run Python");
        assert!(output.status.success(), "{options:?}:\n{}", harness::text(&output));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_written_rule_gives_both_sites_a_window_that_outlives_it() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("photos").await;
    fra.run("replicate photos --to ams", 0).await;
    until_kept(fra, "photos", (Some(30), 0)).await;
    ams.until_prints("status", &["HEALTHY", "RECOVERABLE  photos: no time limit"]).await;

    fra.put("photos", "cat").await;
    ams.until_has("photos", "cat").await;
    fra.run("rule remove photos-to-ams", 0).await;
    fra.restart().await;
    fra.purge("photos").await;
    until_kept(fra, "photos", (Some(30), 3)).await;
    assert_says(&fra.try_run("bucket restore photos --to 1h --undelete --yes").await.1, &["1 undeleted"]);
    until_keys(fra, "photos", &["cat"]).await;

    // Only the window of the bucket that is no longer replicated can be ended.
    fra.run("replicate photos --recovery-window none", 0).await;
    ams.run("replicate photos --recovery-window none", 64).await;
    until_kept(fra, "photos", (None, 3)).await;
    assert_says(&ams.run("bucket show photos", 0).await, &["no time limit"]);
    ams.run("replicate photos --recovery-window 90d", 0).await;
    ams.until_prints("bucket show photos", &["90 days"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_copy_of_a_single_bucket_has_the_same_kind_of_versioning() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("plain").await;
    fra.run("bucket add asked", 0).await;
    for (bucket, shown, is_reported) in [("plain", "Automatic", false), ("asked", "Enabled", true)] {
        fra.run(&format!("replicate {bucket} --with ams"), 0).await;
        for site in [fra, ams] {
            assert_eq!(reports_versioning(site, bucket).await, is_reported, "{bucket} at {}", site.name);
            site.until_prints(&format!("bucket show {bucket}"), &[shown, "30 days"]).await;
        }
    }

    fra.run("bucket set plain --versioning on", 0).await;
    assert!(reports_versioning(fra, "plain").await);
    assert_says(&fra.run("bucket show plain", 0).await, &["history days     none"]);
}
