//! S3 features through a follower, and across a change of the primary.
use crate::rig::{Cluster, NODES, content, send};
use serde_json::json;
use storage_cluster::admin::Command;
use storage_services::config::AuditBucket;
use storage_test_support::s3::{Call, PLAIN_KEY};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Sends the head of a request that expects `100 Continue`, and the body only after that. Returns the status codes.
async fn upload_patiently(cluster: &Cluster, node: usize, call: Call) -> Vec<String> {
    let request = call.header("expect", "100-continue").body(b"body").sign(cluster.s3(node));
    let (head, body) = request.split_at(request.len() - 4);
    let (mut stream, mut statuses) = (TcpStream::connect(cluster.s3(node)).await.unwrap(), Vec::<String>::new());
    for part in [head, body] {
        if statuses.iter().all(|status| status == "100") {
            stream.write_all(part).await.unwrap();
            let mut answer = Vec::new();
            while !answer.ends_with(b"\r\n\r\n") {
                answer.push(stream.read_u8().await.unwrap());
            }
            statuses.push(String::from_utf8_lossy(&answer[9..12]).into_owned());
        }
    }
    statuses
}

#[tokio::test]
async fn a_follower_answers_as_the_primary_does() {
    let cluster = Cluster::healthy().await;
    let [primary, a, b, _] = cluster.until_healthy().await;
    cluster.put(a, &["a key with ü", "large"]).await;
    for node in 0..NODES {
        cluster.holds(node, &["a key with ü", "large"]).await;
    }
    let head = cluster.call(b, Call::new("HEAD", "/box/large")).await.expect(200);
    assert_eq!(head.header("content-length"), content("large").len().to_string());
    assert_eq!(
        cluster.call(b, Call::new("GET", "/box/large").header("range", "bytes=1-3")).await.expect(206).text(),
        "arg"
    );
    cluster.call(b, Call::new("PUT", "/box/empty")).await.expect(200);
    cluster.call(b, Call::new("PUT", "/none/key").body(&content("large"))).await.error(404, "NoSuchBucket");
    assert_eq!(upload_patiently(&cluster, a, Call::new("PUT", "/box/patient")).await, ["100", "200"]);
    assert_eq!(upload_patiently(&cluster, a, Call::new("PUT", "/box/patient").by("nobody")).await, ["403"]);

    // A policy sees the client's own connection, whatever the client claims.
    let policy = |condition| {
        let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*", "Condition": condition});
        let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        Call::new("PUT", "/box").query("policy", "").body(text.as_bytes())
    };
    for (condition, status) in [
        (json!({"Bool": {"aws:SecureTransport": "true"}}), 403),
        (json!({"IpAddress": {"aws:SourceIp": "127.0.0.1/32"}}), 200),
        (json!({"IpAddress": {"aws:SourceIp": "192.0.2.1/32"}}), 403),
    ] {
        // The change is made under another primary, so that a cache of this one would be stale.
        cluster.command(a, Command::MovePrimary { to: None }).await.unwrap();
        cluster.call(a, policy(condition)).await.expect(204);
        cluster.command(a, Command::MovePrimary { to: Some(format!("n{primary}")) }).await.unwrap();
        for s3 in [primary, b].map(|node| cluster.s3(node)) {
            let claim = Call::new("GET", "/box/empty").header("x-isthmus-origin", "192.0.2.1 https 1");
            send(s3, &claim.unsigned(s3)).await.error(400, "InvalidRequest");
            send(s3, &Call::new("GET", "/box/empty").unsigned(s3)).await.expect(status);
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn keys_quotas_and_the_audit_log_outlast_a_primary() {
    let mut cluster = Cluster::configured().await;
    let (old, new) = (format!("old:{}=\n", "A".repeat(43)), format!("new:{}=\n", "E".repeat(43)));
    for (node, configuration) in cluster.configurations.iter_mut().enumerate() {
        let store = &mut configuration.store;
        std::fs::write(store.encryption_keys_file.insert(cluster.dir.path().join(format!("keys{node}"))), &old)
            .unwrap();
        store.audit_dir = Some(cluster.dir.path().join(format!("audit{node}")));
        store.audit_bucket = Some(AuditBucket { name: "audit".into(), keep_days: 1 });
        store.buckets[0].quota_objects = Some(2);
    }
    cluster.start_all().await;
    let [first, second, third, _] = cluster.until_healthy().await;
    let encrypted = |key| {
        Call::new("PUT", &format!("/box/{key}")).header("x-amz-server-side-encryption", "AES256").body(&content(key))
    };
    cluster.call(third, encrypted("large").by(PLAIN_KEY)).await.expect(200);

    // A key that only the primary has must not encrypt anything.
    std::fs::write(cluster.dir.path().join(format!("keys{second}")), format!("{old}{new}")).unwrap();
    cluster.command(first, Command::MovePrimary { to: Some(format!("n{second}")) }).await.unwrap();
    cluster.call(third, encrypted("small")).await.expect(200);
    let objects = cluster.handle(second).primary_objects().unwrap();
    assert!(objects.store_health().key_troubles[0].contains("master key new is missing or different on"));
    drop(objects);
    std::fs::write(cluster.dir.path().join(format!("keys{second}")), &old).unwrap();

    // A restart finishes the audit file, which the node then sends to the primary.
    cluster.stop(first).await;
    cluster.start(first).await;
    let files = || std::fs::read_dir(cluster.dir.path().join(format!("audit{first}"))).unwrap().count();
    cluster.until("the audit file is archived", || files() == 1).await;
    cluster.until_healthy().await;
    cluster.kill(second).await;
    cluster.holds(third, &["large", "small"]).await;
    cluster.try_put(third, "third").await.error(403, "QuotaExceeded");
    let key = cluster.call(third, Call::new("GET", "/audit").query("prefix", &format!("n{first}/"))).await.one("Key");
    assert!(cluster.call(third, Call::new("GET", &format!("/audit/{key}"))).await.text().contains(PLAIN_KEY));
}

#[tokio::test]
#[ignore = "slow"]
async fn different_master_keys_of_one_name_are_reported_and_encrypt_nothing() {
    let mut cluster = Cluster::configured().await;
    for (configuration, letter) in cluster.configurations.iter_mut().zip(["A", "E", "I", "M"]) {
        let file = configuration.store.encryption_keys_file.insert(cluster.dir.path().join(letter));
        std::fs::write(file, format!("same:{}=\n", letter.repeat(43))).unwrap();
    }
    cluster.start_all().await;
    cluster.until_reported(0, "master key same is missing, or differs").await;
    cluster.put(0, &["plain"]).await;
    let encrypted = Call::new("PUT", "/box/secret").header("x-amz-server-side-encryption", "AES256").body(b"secret");
    cluster.call(0, encrypted).await.expect(503);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_missing_master_key_is_reported_in_any_role_and_rules_out_a_candidate() {
    let mut cluster = Cluster::healthy().await;
    let [primary, a, b, c] = cluster.until_healthy().await;
    let keys = cluster.dir.path().join("keys");
    std::fs::write(&keys, format!("late:{}=", "A".repeat(43))).unwrap();
    for node in [a, b, c] {
        cluster.stop(node).await;
        cluster.configurations[node].store.encryption_keys_file = Some(keys.clone());
        cluster.start(node).await;
        cluster.until("the node is ready", || cluster.handle(node).readiness().is_ok()).await;
    }
    let is_reported = || cluster.handle(a).report().nodes[primary].problems.concat().contains("late is missing");
    cluster.until("the key is missing on the primary", is_reported).await;
    let move_to = |node| cluster.command(a, Command::MovePrimary { to: Some(format!("n{node}")) });
    move_to(a).await.unwrap();
    assert!(move_to(primary).await.unwrap_err().to_string().contains("cannot become the primary"));
    assert!(is_reported());
}
