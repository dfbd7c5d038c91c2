//! Tests the errors for invalid requests, the access check and the setting that turns the API off.
use super::*;

#[tokio::test]
async fn errors_have_the_code_and_status_of_their_cause() {
    let site = Site::with_photos("").await;
    site.until_relaying().await;
    site.user("readonly").await;
    let add = |name: &str, key: Json| {
        format!("POST /accounts {}", json!({"add_user": {"user": name, "policies": [], "groups": [], "key": key}}))
    };
    for (request, status, code, text) in [
        ("GET /metrics", 404, "NoSuchRoute", "openapi.json"),
        ("GET /suspend", 405, "MethodNotAllowed", "POST"),
        ("POST /retry?rul=photos", 400, "InvalidArgument", "rule, key"),
        (r#"POST /retry {"rule":"photos"}"#, 400, "InvalidArgument", "no body"),
        ("POST /retry?version=x", 400, "InvalidArgument", "version ID"),
        ("GET /rows?limit=1&limit=2", 400, "InvalidArgument", "more than once"),
        ("GET /rows?limit=many", 400, "InvalidArgument", "limit"),
        ("GET /locks", 400, "InvalidArgument", "bucket is required"),
        ("GET /locks?bucket=none", 404, "NotFound", "none"),
        ("GET /quota?bucket=none", 404, "NotFound", "none"),
        ("POST /join?token=x", 400, "InvalidArgument", "unknown query parameter"),
        ("POST /accounts {", 400, "InvalidArgument", "invalid request body"),
        (&add("readonly", json!({})), 409, "Conflict", "already exists"),
        (&add("a/b", json!({})), 400, "InvalidArgument", "invalid user name"),
        (&add("ann", json!({"expires": 1})), 400, "InvalidArgument", "expires"),
        (r#"POST /accounts {"remove_user":{"user":"admin"}}"#, 409, "Conflict", "site.yaml"),
        (r#"POST /access-check?user=none {"action":"s3:GetObject"}"#, 404, "NotFound", "none"),
    ] {
        let (actual, error) = site.admin().call(request).await;
        assert!(actual == status && error["code"] == code && error.to_string().contains(text), "{request}: {error}");
    }
    let may_read = async |query: &str| {
        let request = format!(r#"POST /access-check{query} {{"action":"s3:GetObject","resource":"photos/cat"}}"#);
        site.admin().call(&request).await.1["allowed"].as_bool().unwrap()
    };
    assert!(may_read("?user=readonly").await && !may_read("").await);
    site.change(json!({"disable_user": {"user": "readonly", "disabled": true}})).await;
    assert!(!may_read("?user=readonly").await);
}

#[tokio::test]
async fn a_disabled_admin_api_leaves_only_the_socket() {
    let site = Site::with_photos("  disable_admin_api: true\n").await;
    for path in [&format!("{PREFIX}/store"), "/minio/admin/v3/info"] {
        let (status, error) = send(site.admin().signed("s3", "GET", path, "", SignatureLocation::Headers)).await;
        assert!(status == 403 && error.contains("AdminApiDisabled"), "{path}: {error}");
    }
    assert_eq!(isthmus(&format!("user list --site {}", site.root().display()), &[]).0, 0);
}
