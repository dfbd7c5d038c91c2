//! The keys and the encryption that replicas get in an external store.
use super::pair::Pair;
use crate::external_targets::site::Rule;
use crate::harness::Site;
use crate::harness::servers::{Minio, configure, create_versioned, moto, purge, put, put_parts};

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_key_that_minio_cannot_store_is_parked_and_affects_no_other() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let Pair { fra, ams } = &pair;
    let bucket = &pair.replicate(false).await;
    let mut versions = Vec::new();
    for key in ["/existing", "a//b"] {
        versions.push((key, put(&ams.s3, bucket, key, "odd").await));
    }
    ams.until_status("parked versions", |site| site.links[0].parked_versions == 2).await;
    assert!(ams.run("rule backlog --failed", 1).await.contains("KeyUnsupported"));
    fra.until_reads(bucket, "existing", Some("old")).await;
    fra.until_succeeds("status").await;
    for (key, id) in versions {
        purge(&ams.s3, bucket, key, &id).await;
    }
    pair.assert_same(bucket).await;
    ams.until_succeeds("status").await;
}

#[tokio::test]
#[ignore = "needs moto"]
async fn a_site_on_aws_replicates_to_a_site_without_a_master_key() {
    let (_moto, aws) = moto().await;
    let pair = Pair::start(&aws, "").await;
    let bucket = &pair.replicate(false).await;
    put(&pair.ams.s3, bucket, "back", "data").await;
    pair.fra.until_reads(bucket, "back", Some("data")).await;
}

#[tokio::test]
#[ignore = "needs moto"]
async fn a_replica_gets_the_kms_key_of_its_bucket_unless_the_rule_names_one() {
    let default = |settings: &str| {
        let rule = format!("<ApplyServerSideEncryptionByDefault>{settings}</ApplyServerSideEncryptionByDefault>");
        format!("<ServerSideEncryptionConfiguration><Rule>{rule}</Rule></ServerSideEncryptionConfiguration>")
    };
    let (_moto, aws) = moto().await;
    let there = aws.client().await;
    let dir = tempfile::tempdir().unwrap();
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    std::fs::write(fra.dir.join("keys"), "one:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=\n").unwrap();
    fra.edit("site.yaml", "store:\n", "store:\n  encryption_keys_file: keys\n");
    let rules = [("of-bucket", ""), ("of-rule", "  kmsKey: of-rule\n")];
    for (name, more) in rules {
        create_versioned(&there, name).await;
        let kms = default("<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>of-bucket</KMSMasterKeyID>");
        configure(&aws, name, "encryption", &kms).await;
        fra.peer(name, &aws, "Auto");
        fra.rule(Rule { name, bucket: "orders", peer: name, target: name, more });
    }
    fra.start().await;
    let here = fra.access().client().await;
    put(&here, "orders", "plain", "data").await;
    configure(&fra.access(), "orders", "encryption", &default("<SSEAlgorithm>AES256</SSEAlgorithm>")).await;
    put(&here, "orders", "encrypted", "data").await;
    put_parts(&here, "orders", "parts", &[5 << 20, 100]).await;
    for (name, _) in rules {
        fra.drained(name).await;
        for key in ["plain", "encrypted", "parts"] {
            let replica = there.head_object().bucket(name).key(key).send().await.unwrap();
            assert_eq!(replica.ssekms_key_id(), Some(name), "{key}");
        }
    }
}
