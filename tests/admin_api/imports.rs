//! Tests `isthmus user import` with files that are not complete exports.
use super::*;

#[tokio::test]
async fn another_file_removes_nobody_and_a_key_without_a_secret_never_works() {
    let site = Site::with_photos("").await;
    let import = |content: Json| {
        let file = site.root().join("import.json");
        fs::write(&file, content.to_string()).unwrap();
        isthmus(&format!("user import {} --from ams --site {}/fra", file.display(), site.root().display()), &[])
    };
    let export = |key: Json| json!({"users": {"ann": {"policies": ["diagnostics"], "keys": [key]}}});
    let status = async |secret: &str| site.admin().with_keys("ann", secret, None).call("GET /store").await.0;
    assert_eq!(import(export(json!({"access_key": "ann", "secret_key": SECRET}))).0, 0);
    for other in [json!({}), json!([]), policy(json!([]))] {
        assert_eq!((import(other).0, status(SECRET).await), (64, 200));
    }
    let (code, text) = import(export(json!({"access_key": "ann"})));
    assert!(code == 64 && text.contains("has no secret key"), "{text}");
    assert_eq!(status("").await, 403);
}
