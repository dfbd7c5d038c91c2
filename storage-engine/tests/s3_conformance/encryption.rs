//! Tests of server-side encryption through the S3 API, including that no plaintext reaches the drives.
use crate::client::{Answer, Call, Store};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::path::Path;
use storage_model::wire::Fields;

const HEADER: &str = "x-amz-server-side-encryption";

async fn store() -> Store {
    Store::with(|settings| {
        let file = settings.drives[0].with_file_name("keys");
        let [old, new] = [3, 4].map(|byte| BASE64_STANDARD.encode([byte; 32]));
        std::fs::write(&file, format!("2026:{old}\n2027:{new}\n")).unwrap();
        settings.encryption_keys_file = Some(file);
    })
    .await
}

/// Whether any file below the directory contains these bytes.
fn holds(folder: &Path, bytes: &[u8]) -> bool {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).any(|path| match path.is_dir() {
        true => holds(&path, bytes),
        false => std::fs::read(&path).unwrap().windows(bytes.len()).any(|window| window == bytes),
    })
}

async fn set_default(store: &Store, algorithm: &str) -> Answer {
    let rule = format!(
        "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>{algorithm}</SSEAlgorithm>\
         </ApplyServerSideEncryptionByDefault><BucketKeyEnabled>true</BucketKeyEnabled></Rule>"
    );
    let xml = format!("<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>");
    store.call(Call::new("PUT", "/box").query("encryption", "").body(xml.as_bytes()).with_md5()).await
}

#[tokio::test]
async fn what_is_asked_to_be_encrypted_is_and_says_so() {
    let store = store().await;
    let text = b"a word that must not be on any drive";
    let put = store.call(Call::new("PUT", "/box/k").header(HEADER, "AES256").body(text)).await.expect(200);
    assert_eq!(put.header(HEADER), "AES256");
    let plain = store.put("/box/plain", b"a word that may be on every drive").await;
    assert!(!plain.headers.contains_key(HEADER));
    let got = store.get("/box/k").await.expect(200);
    assert_eq!((got.header(HEADER), &got.body[..]), ("AES256", &text[..]));
    assert_eq!(got.header("etag"), put.header("etag"));
    assert_eq!(store.call(Call::new("HEAD", "/box/k")).await.expect(200).header(HEADER), "AES256");
    let range = store.call(Call::new("GET", "/box/k").header("range", "bytes=2-5")).await.expect(206);
    assert_eq!(range.body, b"word");

    // A copy is encrypted by what it asks for, not by what its source is.
    store.call(Call::new("PUT", "/box/source").header(HEADER, "AES256").body(b"for everybody")).await.expect(200);
    let copy = |to: &str| Call::new("PUT", to).header("x-amz-copy-source", "/box/source");
    assert!(!store.call(copy("/box/copy")).await.expect(200).headers.contains_key(HEADER));
    let copied = store.call(copy("/box/source").header(HEADER, "AES256")).await.expect(200);
    assert_eq!(copied.header(HEADER), "AES256", "onto itself, to change its encryption");

    let large: Vec<u8> = text.iter().copied().cycle().take(9 << 20).collect();
    store.call(Call::new("PUT", "/box/large").header(HEADER, "AES256").body(&large)).await.expect(200);
    assert!(store.get("/box/large").await.expect(200).body == large);
    let dir = store.stop().await;
    let is_on_drives = |bytes: &[u8]| (0..4).any(|drive| holds(&dir.path().join(format!("drive{drive}")), bytes));
    // Each of two drives has half of a small object.
    assert!(is_on_drives(b"a word that may"), "what is plain is found");
    assert!(!is_on_drives(b"a word that must"));
}

#[tokio::test]
async fn a_bucket_encrypts_what_its_clients_do_not() {
    let store = store().await;
    let get = || Call::new("GET", "/box").query("encryption", "");
    let none = "ServerSideEncryptionConfigurationNotFoundError";
    store.call(get()).await.error(404, none);
    set_default(&store, "AES256").await.expect(200);
    let held = store.call(get()).await.expect(200);
    assert_eq!((held.one("SSEAlgorithm"), held.one("BucketKeyEnabled")), ("AES256".into(), "true".into()));
    assert_eq!(store.put("/box/k", b"x").await.header(HEADER), "AES256");
    let upload = store.call(Call::new("POST", "/box/parts").query("uploads", "")).await.expect(200);
    assert_eq!(upload.header(HEADER), "AES256");
    store.call(Call::new("DELETE", "/box").query("encryption", "")).await.expect(204);
    store.call(get()).await.error(404, none);
    assert!(!store.put("/box/k", b"x").await.headers.contains_key(HEADER));
}

#[tokio::test]
async fn what_cannot_be_encrypted_is_refused_with_the_setting_to_make() {
    let store = store().await;
    store.call(Call::new("PUT", "/box/k").header(HEADER, "aes:kms")).await.error(400, "InvalidArgument");
    store.call(Call::new("GET", "/box/k").header(HEADER, "AES256")).await.error(400, "InvalidArgument");
    set_default(&store, "AES128").await.error(400, "InvalidArgument");
    let bare = Store::with_bucket().await;
    for refused in [
        bare.call(Call::new("PUT", "/box/k").header(HEADER, "AES256").body(b"x")).await,
        bare.call(Call::new("POST", "/box/k").query("uploads", "").header(HEADER, "AES256")).await,
        set_default(&bare, "AES256").await,
    ] {
        let why = refused.error(501, "NotImplemented").one("Message");
        assert!(why.contains("store.encryption_keys_file"), "{why}");
    }
    bare.get("/box/k").await.error(404, "NoSuchKey");
}

#[tokio::test]
async fn a_client_may_choose_the_master_key() {
    const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
    let store = store().await;
    let put = |path: &str| Call::new("PUT", path).header(HEADER, "aws:kms").body(b"text");
    let old = store.call(put("/box/k").header(KEY, "2026")).await.expect(200);
    assert_eq!((old.header(HEADER), old.header(KEY)), ("aws:kms", "2026"));
    let got = store.get("/box/k").await.expect(200);
    assert_eq!((got.header(KEY), &got.body[..]), ("2026", &b"text"[..]));
    assert_eq!(store.call(put("/box/new")).await.expect(200).header(KEY), "2027", "the newest, where none is named");
    store.call(put("/box/no").header(KEY, "1999")).await.error(400, "KMS.NotFoundException");
    store.call(Call::new("PUT", "/box/no").header(KEY, "2026")).await.error(400, "InvalidArgument");
    let both = Call::new("PUT", "/box/no").header(KEY, "2026").header(HEADER, "AES256");
    store.call(both).await.error(400, "InvalidArgument");
    store.get("/box/no").await.error(404, "NoSuchKey");
}

/// The format version in the newer superblock of a drive.
fn format_version(drive: &Path) -> u32 {
    let read = |name: &str| {
        let block = std::fs::read(drive.join(name)).ok()?;
        let length = u32::from_le_bytes(block[8..12].try_into().unwrap()) as usize;
        let mut fields = Fields::parse(&block[16..16 + length]).unwrap();
        Some((fields.need::<u64>(10).unwrap(), fields.need::<u32>(7).unwrap()))
    };
    ["superblock.a", "superblock.b"].into_iter().filter_map(read).max().unwrap().1
}

#[tokio::test]
async fn earlier_programs_refuse_the_drives_once_something_is_encrypted() {
    let store = store().await;
    let drive = store.dir.path().join("drive0");
    // Without bytes, so that its record has no short form, which raises the format further.
    store.put("/box/plain", b"").await;
    assert_eq!(format_version(&drive), 1, "as the first programs know it");
    store.call(Call::new("PUT", "/box/k").header(HEADER, "AES256").body(b"x")).await.expect(200);
    let dir = store.stop().await;
    assert_eq!(format_version(&dir.path().join("drive0")), 4, "programs that know at most 3 open no such drive");
}
