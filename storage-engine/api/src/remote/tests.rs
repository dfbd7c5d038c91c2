//! Tests of the queue of proxied reads, with a simulated replicator.
use super::*;
use futures::TryStreamExt;
use storage_model::version::Version;
use tokio::time::Instant;

/// How long the replicator waits for a read.
const SOON: Duration = Duration::from_mins(1);

fn id() -> VersionId {
    VersionId::from_bytes([7; 16])
}

fn buckets() -> Vec<String> {
    vec!["orders".into()]
}

fn body(chunks: Vec<io::Result<&'static str>>) -> Body {
    futures::stream::iter(chunks.into_iter().map(|chunk| chunk.map(Bytes::from))).boxed()
}

/// A replicator that answers every read. It has only the key `there`, with ten bytes.
fn replicator(reads: &RemoteReads) -> tokio::task::JoinHandle<()> {
    let reads = reads.clone();
    tokio::spawn(async move {
        loop {
            let Some(read) = reads.next(&buckets(), SOON).await else { continue };
            let (found, bytes) = match (read.key.as_str(), &read.range) {
                ("there" | "cut" | "short" | "long", None) => {
                    let version = Box::new(Version::blank(&read.key, id()));
                    (RemoteAnswer::Version { place: "ams".into(), version }, vec![])
                }
                ("there", Some(range)) if *range == (2..8) => (RemoteAnswer::Bytes, vec![Ok("234"), Ok("567")]),
                ("cut", Some(_)) => (RemoteAnswer::Bytes, vec![Ok("234"), Err(io::Error::other("cut on its way"))]),
                ("short", Some(_)) => (RemoteAnswer::Bytes, vec![Ok("234")]),
                ("long", Some(_)) => (RemoteAnswer::Bytes, vec![Ok("234567"), Ok("8")]),
                ("lost", _) => (RemoteAnswer::Incomplete, vec![]),
                _ => (RemoteAnswer::Nothing, vec![]),
            };
            reads.answer(read.number, found, body(bytes)).await;
        }
    })
}

async fn read(reads: &RemoteReads, key: &str) -> Result<Vec<u8>, String> {
    let found = reads.find("orders", key, Some(id())).await.unwrap().expect("it is lent");
    assert_eq!((found.place.as_str(), found.version.id), ("ams", id()));
    let chunks: Result<Vec<Bytes>, _> = (found.read)(2..8).try_collect().await;
    chunks.map(|chunks| chunks.concat()).map_err(|e| e.to_string())
}

#[tokio::test(start_paused = true)]
async fn a_read_fails_immediately_if_no_replicator_takes_reads_of_the_bucket() {
    let reads = RemoteReads::default();
    let began = Instant::now();
    assert!(reads.find("orders", "there", None).await.unwrap().is_none());
    let _replicator = replicator(&reads);
    tokio::task::yield_now().await;
    assert!(reads.find("invoices", "there", None).await.unwrap().is_none(), "not a bucket that it takes questions of");
    assert_eq!(began.elapsed(), Duration::ZERO, "and no reader waits for it");
    reads.set_incomplete(true);
    assert!(matches!(reads.find("invoices", "there", None).await, Err(Error::Incomplete)), "it may exist");
}

#[tokio::test(start_paused = true)]
async fn remote_bytes_arrive_completely_or_the_reader_gets_an_error() {
    let reads = RemoteReads::default();
    let replicator = replicator(&reads);
    tokio::task::yield_now().await;
    assert!(reads.find("orders", "nowhere", None).await.unwrap().is_none());
    assert!(matches!(reads.find("orders", "lost", None).await, Err(Error::Incomplete)));
    assert_eq!(read(&reads, "there").await.unwrap(), b"234567");
    assert!(read(&reads, "cut").await.unwrap_err().contains("cut on its way"));
    assert!(read(&reads, "short").await.unwrap_err().contains("ended the proxied read"));
    assert!(read(&reads, "long").await.is_ok_and(|bytes| bytes == b"234567"), "what was asked for, and no more");
    // It dies: the read that waits for it ends with its time limit, later reads fail immediately.
    let found = reads.find("orders", "there", None).await.unwrap().expect("it is lent");
    replicator.abort();
    assert!(reads.find("orders", "there", None).await.unwrap().is_none());
    tokio::time::sleep(ABSENCE_MAX).await;
    let began = Instant::now();
    assert!(reads.find("orders", "there", None).await.unwrap().is_none());
    assert!((found.read)(2..8).try_collect::<Vec<_>>().await.is_err());
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_read_is_dropped_with_its_reader_and_their_number_is_limited() {
    let reads = RemoteReads::default();
    assert_eq!(reads.next(&buckets(), Duration::from_millis(1)).await, None, "it was here a moment ago");
    let readers: Vec<_> = (0..READS_MAX + 1)
        .map(|_| {
            let reads = reads.clone();
            tokio::spawn(async move { reads.find("orders", "there", None).await.unwrap().is_some() })
        })
        .collect();
    for _ in 0..READS_MAX {
        tokio::task::yield_now().await;
    }
    assert_eq!(reads.queue.counts().0, READS_MAX);
    for reader in readers {
        reader.abort();
        let _ = reader.await;
    }
    assert_eq!(reads.queue.counts(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_does_not_reuse_the_numbers_of_reads() {
    let first_number = async || {
        let (reads, buckets) = (RemoteReads::default(), buckets());
        tokio::join!(reads.next(&buckets, SOON), reads.find("orders", "there", None)).0.unwrap().number
    };
    assert_ne!(first_number().await, first_number().await);
}
