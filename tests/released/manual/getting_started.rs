//! Follows README.md and the getting-started pages.
use super::read;
use super::reader::Reader;
use crate::harness::servers::{Minio, purge, put};

#[tokio::test]
async fn the_readme_replicates_an_object_and_undoes_its_delete() {
    let mut reader = Reader::new();
    reader.open("README.md", "Try it");
    reader.run_blocks(2).await;
    reader.assert_printed("REPLICATED");
    reader.until_recoverable(&["fra", "ams"]).await;
    reader.finish().await;
    assert_eq!(reader.download("ams", "photos/hello.txt").await, "hello\n");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn the_readme_makes_an_existing_bucket_at_minio_recoverable() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let application = minio.endpoint.client().await;
    application.create_bucket().bucket("photos").send().await.expect("create an unversioned bucket");
    application.put_object().bucket("photos").key("old").body(b"good".to_vec().into()).send().await.expect("write");

    let mut reader = Reader::new();
    reader.fill_in("https://minio.example.org:9000", &minio.endpoint.url);
    reader.fill_in("KEY_ID=...", &format!("KEY_ID={}", minio.endpoint.access_key));
    reader.fill_in("ACCESS_KEY=...", &format!("ACCESS_KEY={}", minio.endpoint.secret_key));
    reader.open("README.md", "If you run MinIO");
    reader.finish().await;
    reader.assert_printed("isthmus replicate --all --with fra");
    reader.until_recoverable(&["ams"]).await;
    let version = put(&application, "photos", "new", "good").await;
    reader.until("isthmus object list photos --site ams", "new\nold").await;

    // MinIO may date a version in whole seconds, so the mistakes come a second after the time to restore.
    let before = reader.shell("date -u +%FT%T.%3NZ; sleep 1", 0).await;
    put(&application, "photos", "old", "overwritten").await;
    purge(&application, "photos", "new", &version).await;
    reader.until("isthmus object list photos --site ams", "old  11B").await;
    reader.until("isthmus object list photos --site ams | grep -c '^new'", "0").await;

    reader.run(&format!("isthmus bucket restore photos --to {} --yes --site ams", before.trim())).await;
    reader.assert_printed("RESTORED");
    for key in ["old", "new"] {
        let object = application.get_object().bucket("photos").key(key).send().await.expect("the object is back");
        assert_eq!(object.body.collect().await.expect("read the object").to_vec(), b"good", "{key}");
    }
}

#[test]
fn the_readme_shows_the_columns_that_kubectl_prints() {
    let crd = isthmus_support::document::parse(&read("crds/sitereplications.yaml")).expect("valid YAML")[0].to_json();
    let columns = crd["spec"]["versions"][0]["additionalPrinterColumns"].as_array().expect("a list of columns");
    let shown = columns.iter().filter(|column| column["priority"].is_null());
    let names = Vec::from_iter(shown.map(|column| column["name"].as_str().expect("a name").to_uppercase()));
    let readme = read("README.md");
    let header = readme.lines().find_map(|line| line.strip_prefix("NAME ")).expect("the output of kubectl");
    assert_eq!(Vec::from_iter(header.split_whitespace()), names);
}

#[tokio::test]
#[ignore = "needs the AWS CLI"]
async fn the_getting_started_pages_lead_to_the_three_promises_of_the_readme() {
    let mut reader = Reader::new();
    reader.follow("docs/getting-started/two-sites.md").await;
    reader.open("docs/guides/replication-rules.md", "Replicate a single bucket");
    reader.finish().await;
    reader.assert_printed("REPLICATED");
    reader.assert_printed("hello\n");

    Box::pin(changes_arrive_in_order(&mut reader)).await;
    Box::pin(mistakes_are_undone_at_both_sites(&mut reader)).await;
    Box::pin(a_failover_loses_no_write(&mut reader)).await;

    // A standby cannot remove its active site.
    reader.run("isthmus failover active-active --site ams").await;
    reader.until("isthmus failover status --site fra", "ACTIVE").await;
    reader.open("docs/guides/site-replication.md", "Remove a site");
    reader.finish().await;
}

/// The buckets of site replication, of a rule for a new bucket, and of rules for one that both sites had.
const BUCKETS: [&str; 3] = ["photos", "reports", "logs"];

async fn changes_arrive_in_order(reader: &mut Reader) {
    reader.until("isthmus status --site fra", "REPLICA  logs, reports, photos at ams: consistent as of ...").await;
    reader.until("isthmus status --site ams", "REPLICA  logs, reports, photos at fra: consistent as of ...").await;

    // At this rate the data takes minutes, so a commit that could overtake it would arrive first.
    reader.run("isthmus peer set ams --bandwidth-limit 32Ki --site fra").await;
    for bucket in BUCKETS {
        reader
            .shell(&format!("head -c 4M /dev/urandom > data; isthmus object upload data {bucket} --site fra"), 0)
            .await;
        reader.upload("fra", &format!("{bucket}/commit")).await;
    }
    for bucket in BUCKETS {
        let waiting = format!("isthmus status --site fra | grep -o '{bucket} at ams.*wait for data' | cut -d' ' -f1");
        reader.until(&waiting, bucket).await;
        let listing = reader.shell(&format!("isthmus object list {bucket} --site ams"), 0).await;
        assert!(!listing.contains("commit"), "{listing}");
    }
    reader.run("isthmus peer set ams --bandwidth-limit none --site fra").await;
    for bucket in BUCKETS {
        reader.until(&format!("isthmus object list {bucket} --site ams"), "commit\ndata").await;
    }
}

async fn mistakes_are_undone_at_both_sites(reader: &mut Reader) {
    let before = reader.shell("date -u +%FT%T.%3NZ", 0).await;
    reader.run("mc rb --force fra/photos").await;
    // A deleted bucket is listed as `photos (deleted)`, with one space.
    reader.until("isthmus bucket list --site ams | grep -c '^photos  '", "0").await;
    for bucket in ["reports", "logs"] {
        reader.run(&format!("mc rm --recursive --versions --force fra/{bucket}")).await;
        reader.until(&format!("isthmus object list {bucket} --site ams | grep -c 'commit\\|data'"), "0").await;
    }

    for bucket in BUCKETS {
        let restore = format!("isthmus bucket restore {bucket} --to {} --yes --site fra", before.trim());
        assert!(reader.shell(&restore, 0).await.contains("RESTORED"));
        assert_eq!(reader.download("ams", &format!("{bucket}/commit")).await, "hello\n");
    }
}

async fn a_failover_loses_no_write(reader: &mut Reader) {
    reader.run("isthmus failover allow --site fra").await;
    reader.run("isthmus failover allow --site ams").await;
    reader.run("isthmus failover switch fra --site fra").await;
    for bucket in BUCKETS {
        reader.upload("fra", &format!("{bucket}/last")).await;
    }

    reader.run("isthmus failover switch ams --site ams").await;
    for bucket in BUCKETS {
        assert_eq!(reader.download("ams", &format!("{bucket}/last")).await, "hello\n");
    }
}

#[tokio::test]
async fn the_installation_without_helm_renders_both_clusters() {
    let mut reader = Reader::new();
    reader.open("docs/getting-started/helm.md", "Install without Helm");
    reader.finish().await;
    assert!(reader.output.contains("name: isthmus-join"), "the second cluster gets the join token");
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn the_helm_page_renders_both_clusters() {
    Reader::new().follow("docs/getting-started/helm.md").await;
}
