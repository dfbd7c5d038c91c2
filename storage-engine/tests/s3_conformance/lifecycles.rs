//! Tests of lifecycle rules through the S3 API, with a clock that the tests advance by days.
use crate::client::{Answer, Call, Store, settings};
use crate::tier::Later;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::{DocumentKind, Expirer, LifecycleQuestion, Objects};
use tokio::time::{sleep, timeout};

pub struct Days {
    pub store: Store,
    pub objects: Objects,
    pub clock: Later,
}

impl Days {
    pub async fn begin() -> Days {
        let dir = tempfile::tempdir().unwrap();
        (0..4).for_each(|i| std::fs::create_dir(dir.path().join(format!("drive{i}"))).unwrap());
        let clock = Later::default();
        let (mut settings, keys) = (settings(&dir), dir.path().join("keys"));
        std::fs::write(&keys, format!("one:{}=", "A".repeat(43))).unwrap();
        settings.encryption_keys_file = Some(keys);
        let node = StoreNode::open(&settings, Arc::new(clock.clone()), Origin::new("here")).await.unwrap();
        let objects = node.objects();
        Days { store: Store::serve(dir, node).await, objects, clock }
    }
    pub async fn call(&self, call: Call) -> Answer {
        self.store.call(call).await
    }
    pub async fn set(&self, rules: &str) -> Answer {
        let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        self.call(Call::new("PUT", "/box").query("lifecycle", "").body(document.as_bytes()).with_md5()).await
    }
    async fn versions(&self) -> (usize, usize) {
        let listed = self.call(Call::new("GET", "/box").query("versions", "")).await.expect(200);
        (listed.text().matches("<Version>").count(), listed.text().matches("<DeleteMarker>").count())
    }
    /// The store looks at the rules of its buckets, as it does every minute.
    pub async fn look(&self) {
        Expirer::new(self.objects.clone()).take_turns(Duration::ZERO).await.unwrap();
    }
    /// Lets days pass until the bucket has so many versions and delete markers.
    async fn until(&self, day: u64, versions: (usize, usize)) {
        self.clock.0.store(day, Ordering::Relaxed);
        let carried_out = async {
            while self.versions().await != versions {
                self.look().await;
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(30), carried_out).await.unwrap_or_else(|_| panic!("day {day}: not {versions:?}"));
    }
}

#[tokio::test]
async fn an_object_tells_when_it_expires_and_does() {
    let days = Days::begin().await;
    days.call(Call::new("PUT", "/box")).await.expect(200);
    let on = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    days.call(Call::new("PUT", "/box").query("versioning", "").body(on.as_bytes())).await.expect(200);
    days.call(Call::new("PUT", "/box/data/a").body(b"stays")).await.expect(200);
    let rule = "<Rule><ID>old logs</ID><Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter>\
        <Expiration><Days>2</Days></Expiration>\
        <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule>";
    days.set(rule).await.expect(200);
    days.look().await;
    let written = days.call(Call::new("PUT", "/box/logs/a").body(b"goes")).await.expect(200);
    let said = written.header("x-amz-expiration").to_owned();
    assert!(said.starts_with("expiry-date=\"") && said.ends_with(" 00:00:00 GMT\", rule-id=\"old%20logs\""), "{said}");
    for method in ["GET", "HEAD"] {
        assert_eq!(days.call(Call::new(method, "/box/logs/a")).await.expect(200).header("x-amz-expiration"), said);
        let stays = days.call(Call::new(method, "/box/data/a")).await.expect(200);
        assert!(!stays.headers.contains_key("x-amz-expiration"));
    }
    days.until(3, (2, 1)).await;
    days.call(Call::new("GET", "/box/logs/a")).await.error(404, "NoSuchKey");
    days.until(5, (1, 1)).await;
    days.until(6, (1, 0)).await;
    assert_eq!(days.call(Call::new("GET", "/box/data/a")).await.expect(200).body, b"stays");
}

#[tokio::test]
async fn a_stored_rule_with_a_misplaced_prefix_expires_nothing_until_it_is_replaced() {
    let days = Days::begin().await;
    days.call(Call::new("PUT", "/box")).await.expect(200);
    for path in ["/box/logs/a", "/box/photos/a"] {
        days.store.put(path, b"x").await;
    }
    let rules = |filter: &str| {
        let rule = format!("<Filter>{filter}</Filter><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>");
        Some(format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>"))
    };

    // The admin API of earlier releases stored this as it was sent.
    days.objects.buckets.set_bucket_document("box", DocumentKind::Lifecycle, rules("logs/")).await.unwrap();
    for day in [0, 3, 3, 3] {
        days.clock.0.store(day, Ordering::Relaxed);
        days.look().await;
    }
    assert_eq!(days.store.get("/box").await.all("Key"), ["logs/a", "photos/a"]);
    let mut question = LifecycleQuestion { bucket: "box".into(), ..Default::default() };
    let error = days.objects.lifecycles.lifecycle(&question).await.unwrap_err().to_string();
    assert!(error.contains("`isthmus bucket lifecycle box --rules FILE --apply`"), "{error}");
    // A client that adds a rule must not write this one back with an empty filter.
    let read = days.call(Call::new("GET", "/box").query("lifecycle", "")).await.error(500, "InternalError");
    assert!(read.one("Message").contains("Filter cannot contain text"), "{}", read.text());

    // The command previews the rules first. Sites on earlier releases would skip a CDATA section.
    question.rules = rules("<Prefix><![CDATA[logs/]]></Prefix>");
    for sets in [false, true] {
        days.objects.lifecycles.lifecycle(&LifecycleQuestion { sets, ..question.clone() }).await.unwrap();
    }
    let stored = days.objects.buckets.bucket_document("box", DocumentKind::Lifecycle).await.unwrap();
    assert_eq!(stored, rules("<Prefix>logs/</Prefix>"));
    days.look().await;
    days.until(4, (1, 0)).await;
    assert_eq!(days.store.get("/box").await.all("Key"), ["photos/a"]);
}

#[tokio::test]
async fn rules_that_cannot_be_carried_out_are_refused() {
    let days = Days::begin().await;
    days.call(Call::new("PUT", "/box")).await.expect(200);
    let rule = |rest: &str| format!("<Rule><Status>Enabled</Status>{rest}</Rule>");
    let tag = "<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>";
    let abort =
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let expiry = "<Expiration><Days>1</Days></Expiration>";
    for (rest, status, code) in [
        (
            "<Prefix/><Transition><Days>3</Days><StorageClass>GLACIER</StorageClass></Transition>".into(),
            400,
            "InvalidArgument",
        ),
        ("<Prefix/><Expiration><Days>3</Days><Hours>1</Hours></Expiration>".into(), 400, "MalformedXML"),
        ("<Prefix/><Expiration><Days>1y</Days></Expiration>".into(), 400, "MalformedXML"),
        (format!("<Filter><ObjectSizeGreaterThan>1GiB</ObjectSizeGreaterThan></Filter>{expiry}"), 400, "MalformedXML"),
        (format!("tmp/<Filter/>{expiry}"), 400, "MalformedXML"),
        (format!(r#"<Filter Prefix="tmp/"/>{expiry}"#), 400, "MalformedXML"),
        (format!(r#"<Filter><Prefix value="tmp/"/></Filter>{expiry}"#), 400, "MalformedXML"),
        (format!("<Filter><Tag>temp</Tag></Filter>{expiry}"), 400, "MalformedXML"),
        (format!("<Filter><Tag><Value>b</Value></Tag></Filter>{expiry}"), 400, "MalformedXML"),
        (format!("<Filter><And><Prefix/><Tag><Key/></Tag></And></Filter>{expiry}"), 400, "MalformedXML"),
        ("<Prefix/><AbortIncompleteMultipartUpload>3</AbortIncompleteMultipartUpload>".into(), 400, "MalformedXML"),
        (format!("{tag}{abort}"), 400, "InvalidRequest"),
        (
            format!("{tag}<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
            400,
            "InvalidRequest",
        ),
    ] {
        days.set(&rule(&rest)).await.error(status, code);
    }
    let mistyped = days.set(&rule(&format!("<Filter><prefix>tmp/</prefix></Filter>{expiry}"))).await;
    assert!(mistyped.error(400, "MalformedXML").one("Message").ends_with("write it as Prefix."));
    let mistyped = days.set(&rule(&format!("<Filter/>{expiry}")).replace("Rule>", "rule>")).await;
    assert!(mistyped.error(400, "MalformedXML").one("Message").ends_with("write it as Rule."));
    let kept = days.call(Call::new("GET", "/box").query("lifecycle", "")).await;
    kept.error(404, "NoSuchLifecycleConfiguration");
}
