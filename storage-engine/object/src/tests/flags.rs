//! Tests a read directly after a write, before any drive has the `acked` flag.
use super::*;
use futures::FutureExt;

#[tokio::test]
async fn the_writer_reads_its_version_from_a_read_quorum_without_waiting_for_the_flags() {
    let (set, objects) = store(Versioning::Enabled).await;
    objects.sets.settle().await;
    set.drives[3].set_offline(true);
    let written = put(&objects, b"bytes").await;
    // The flags are sent by a task of this thread, which has not run. Two holders prove nothing to anybody else.
    set.drives[2].set_offline(true);
    let opened = objects.reader.open("bucket", "k", None).now_or_never().expect("it does not wait");
    let opened = opened.expect("this process knows that three drives took it");
    assert_eq!(opened.version(), &written);
}

#[tokio::test]
async fn a_deleted_object_is_not_listed_from_a_drive_that_missed_the_flag() {
    let (set, objects) = store(Versioning::Enabled).await;
    let set_offline = |slots: &[usize]| (0..4).for_each(|slot| set.drives[slot].set_offline(slots.contains(&slot)));
    put(&objects, b"bytes").await;
    objects.sets.settle().await;
    set_offline(&[3]);
    objects.operations.delete("bucket", "k", None, Conditions::default(), false).await.unwrap();
    set_offline(&[0]);
    objects.sets.settle().await;
    set_offline(&[1, 2]);
    let page = objects.reader.list("bucket", ListQuery { limit: 10, ..ListQuery::default() }).await.unwrap();
    assert!(page.entries.is_empty());
}
