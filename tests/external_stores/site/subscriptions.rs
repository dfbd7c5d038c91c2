//! Tests which buckets of a site on AWS count as having events.
use super::pair::Pair;
use super::sharing::share;
use crate::harness::servers::{configure, moto, put};
use hyper::Method;
use isthmus_backend::s3::rest::Rest;
use isthmus_report::SiteReport;

#[tokio::test]
#[ignore = "needs moto"]
async fn a_created_bucket_is_subscribed_and_one_without_events_is_as_old_as_its_last_scan() {
    let (_moto, aws) = moto().await;
    let rest = Rest::new(&aws.settings()).await.unwrap();
    let create = rest.path(Method::POST, "/").service("sqs").header("x-amz-target", "AmazonSQS.CreateQueue");
    let create = create.header("content-type", "application/x-amz-json-1.0");
    create.bytes(r#"{"QueueName": "changes"}"#.into()).send().await.unwrap();
    let pair = Pair::start(&aws, &format!("--sqs-queue {}/123456789012/changes", aws.url)).await;
    let Pair { fra, ams } = &pair;

    ams.create_bucket("created").await;
    ams.put("created", "replica").await;
    share(&pair, ["", ""]).await;
    fra.until_has("created", "replica").await;
    // The next scan is minutes away, so only an event can bring the second of these writes.
    for text in ["first", "second"] {
        put(&fra.s3, "created", "key", text).await;
        ams.until_reads("created", "key", Some(text)).await;
    }

    fra.create_bucket("existing").await;
    let lag = |site: &SiteReport, bucket: &str| site.links.iter().find(|link| link.bucket == bucket)?.lag_seconds;
    let differs = |site: &SiteReport| lag(site, "existing") > Some(2.0) && lag(site, "created") == Some(0.0);
    fra.until_status("only the subscribed bucket is current", differs).await;
    let status = fra.run("status", 1).await;
    let arn = "arn:aws:sqs:us-east-1:123456789012:changes";
    assert!(status.contains(&format!("not subscribed to the queue {arn}")), "{status}");

    let events = "<Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>";
    let queue = format!("<QueueConfiguration><Queue>{arn}</Queue>{events}</QueueConfiguration>");
    configure(
        &aws,
        "existing",
        "notification",
        &format!("<NotificationConfiguration>{queue}</NotificationConfiguration>"),
    )
    .await;
    fra.until_succeeds("status").await;
    let has_events = |site: &SiteReport| site.scans.iter().all(|scan| scan.has_events());
    fra.until_status("the idle bucket has proven its subscription", has_events).await;
    put(&fra.s3, "existing", "key", "text").await;
    ams.until_reads("existing", "key", Some("text")).await;
}
