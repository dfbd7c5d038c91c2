//! A site on an external store whose journal's database fails over to a standby that lacks its last commits.
use super::pair::Pair;
use crate::harness::servers::{Fault, Proxy, delete, moto, put, read, until};
use std::time::Duration;
use test_support::postgres;

const FIRST: &str = "first";
const SECOND: &str = "the second, which is longer";

#[tokio::test]
#[ignore = "needs moto, PostgreSQL and PgBouncer"]
async fn a_database_failover_that_loses_commits_changes_no_object() {
    let (_moto, aws) = moto().await;
    let proxy = Proxy::start(&aws).await;
    let mut database = postgres::Server::start(&["fsync=off"]).await.expect("start PostgreSQL");
    let pooler = database.start_pooler("pool_mode = session\nserver_login_retry = 1").await;
    let pair = Pair::start(&proxy.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    let journal = format!("journal: {{postgres: {{url_file: {:?}, tls: \"off\"}}}}", pooler.url_file());
    fra.kill().await;
    fra.edit("replicator.yaml", "journal: journal.sqlite", &journal);
    fra.start_with("serve fra").await;
    let (bucket, store) = (&pair.replicate(false).await, aws.client().await);
    put(&ams.s3, bucket, "deleted", FIRST).await;
    fra.until_reads(bucket, "deleted", Some(FIRST)).await;
    let mut standby = database.start_standby().await;
    standby.stop();

    // Two changes of each key wait in a backlog, so that both are older than the arrival of the first.
    ams.run("peer suspend fra", 0).await;
    put(&ams.s3, bucket, "overwritten", FIRST).await;
    delete(&ams.s3, bucket, "deleted").await;
    for key in ["overwritten", "deleted"] {
        put(&ams.s3, bucket, key, SECOND).await;
    }
    // The store lists times in whole seconds.
    tokio::time::sleep(Duration::from_millis(1100)).await;

    // Only the first changes arrive, and their commits are lost.
    proxy.set(|request| {
        let length = request.headers.get("x-amz-decoded-content-length").or(request.headers.get("content-length"));
        let is_second = length.is_some_and(|length| *length == SECOND.len().to_string());
        is_second.then_some(Fault::Error(503, "SlowDown"))
    });
    ams.run("peer resume fra", 0).await;
    until("the first changes have arrived", async || {
        let keys = read(&store, bucket).await;
        keys.contains_key("overwritten") && keys["deleted"].markers == 1
    })
    .await;
    ams.until_status("only the second changes to remain", |site| site.links[0].backlog_versions == Some(2)).await;
    let copy = store.copy_object().bucket(bucket).key("copy").copy_source(format!("{bucket}/overwritten"));
    copy.send().await.unwrap();
    database.fail_over_to(standby).await;

    // No event reports the client's copy, so the failover must cause a scan.
    ams.until_reads(bucket, "copy", Some(FIRST)).await;
    proxy.heal();
    ams.try_run("rule retry").await;
    for key in ["overwritten", "deleted"] {
        fra.until_reads(bucket, key, Some(SECOND)).await;
    }
    pair.verify(bucket).await;
    for site in [fra, ams] {
        let keys = read(&site.s3, bucket).await;
        for key in ["overwritten", "deleted"] {
            site.until_reads(bucket, key, Some(SECOND)).await;
            assert_eq!(keys[key].objects.len(), 2, "{key} at {}: {keys:?}", site.name);
        }
    }
}
