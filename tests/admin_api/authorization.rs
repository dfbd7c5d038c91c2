//! Tests who may use each route. `cases.txt` states the expected actions independently of the route table.
use super::*;
use crate::harness::pair::put;
use futures::future::join_all;
use std::collections::BTreeSet;
use storage_core::access::action::ADMIN;

struct Case {
    actions: Vec<String>,
    status: u16,
    request: &'static str,
}

fn cases() -> Vec<Case> {
    let case = |line: &'static str| {
        let [actions, status, request] = Vec::from_iter(line.splitn(3, ' '))[..] else { panic!("{line}") };
        let actions = if actions == "*" { ADMIN.join(",") } else { actions.to_owned() };
        let actions = actions.split(',').map(|it| if it.contains(':') { it.into() } else { format!("admin:{it}") });
        Case { actions: actions.collect(), status: status.parse().unwrap(), request }
    };
    include_str!("cases.txt").lines().filter(|line| !line.starts_with('#')).map(case).collect()
}

#[tokio::test]
async fn the_openapi_document_is_current_and_every_route_has_a_case() {
    let site = Site::with_photos("").await;
    let (_, document) = site.admin().call("GET /openapi.json").await;
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/openapi.json");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(file, format!("{document:#}\n")).unwrap();
    }
    assert!(
        serde_json::from_slice::<Json>(&fs::read(file).unwrap()).unwrap() == document,
        "{file} is outdated: run `just docs`"
    );

    let mut routes = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        routes.extend(methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())));
    }
    let route_of = |case: &Case| Vec::from_iter(case.request.split([' ', '?']).take(2)).join(" ");
    assert_eq!(routes, cases().iter().map(route_of).collect());
    for variant in document["components"]["schemas"]["AccountRequest"]["oneOf"].as_array().unwrap() {
        let name = variant.get("const").unwrap_or(&variant["required"][0]).to_string();
        let mut bodies = cases().into_iter().filter_map(|case| case.request.strip_prefix("POST /accounts "));
        assert!(bodies.any(|body| body.trim_start_matches('{').starts_with(&name)), "no case for {variant}");
    }
}

#[tokio::test]
async fn without_admin_actions_every_route_is_denied() {
    let site = Site::with_photos("").await;
    site.set_policy("all-buckets", json!([{"Effect": "Allow", "Action": "*", "Resource": "arn:aws:s3:::*"}])).await;
    let anonymous = Client { endpoint: site.endpoint.clone(), keys: None };
    let clients = [anonymous, site.user("readwrite").await, site.user("all-buckets").await];
    let before = site.admin().call("GET /accounts").await;
    for Case { request, .. } in cases() {
        for client in &clients {
            let (status, error) = client.call(request).await;
            assert_eq!((status, error["code"].as_str()), (403, Some("AccessDenied")), "{request}: {error}");
        }
        assert_eq!(
            send(site.admin().request(request, SignatureLocation::QueryParams)).await.0,
            403,
            "presigned {request}"
        );
    }
    // Repeated failures are delayed, so these are sent together.
    let wrong_secret = site.admin().with_keys("admin", SECRET, None);
    for (_, error) in join_all(cases().iter().map(|case| wrong_secret.call(case.request))).await {
        assert!(error["code"] == "SignatureDoesNotMatch" || error["code"] == "SlowDown", "{error}");
    }
    let mut altered =
        site.admin().request(r#"POST /accounts {"remove_user":{"user":"123456789"}}"#, SignatureLocation::Headers);
    *altered.body_mut() = altered.body().replace("123456789", "readwrite");
    let (status, error) = send(altered).await;
    assert!(status == 400 && error.contains("x-amz-content-sha256"), "{error}");
    assert_eq!(site.admin().call("GET /accounts").await, before);
}

#[tokio::test]
#[ignore = "slow"]
async fn every_request_needs_exactly_its_actions_and_is_audited() {
    let site = Site::with_photos("  audit_dir: audit\n").await;
    site.until_relaying().await;
    put(&site.s3, "photos", "cat").await;
    site.set_policy("probe", allow(&["s3:*"])).await;
    let probe = site.user("probe").await;
    let mut statuses = Vec::new();
    for Case { actions, status, request } in cases() {
        for missing in &actions {
            let suffices = |action: &str| request == "GET /accounts" && action.starts_with("admin:List");
            let of_s3 = [
                "s3:PutLifecycleConfiguration",
                "s3:ListBucketVersions",
                "s3:GetObjectVersion",
                "s3:PutObject",
                "s3:DeleteObject",
            ];
            let others = ADMIN.iter().chain(&of_s3).filter(|it| *it != missing && !suffices(it));
            site.set_policy("probe", allow(&Vec::from_iter(others))).await;
            let (status, error) = probe.call(request).await;
            assert!(status == 403 && error.to_string().contains(missing), "{request} without {missing}: {error}");
            statuses.push(403);
        }
        site.set_policy("probe", allow(&actions)).await;
        let answer = probe.call(request).await;
        assert_eq!(answer.0, status, "{request}: {}", answer.1);
        statuses.push(status);
    }
    let log = site.audit_log();
    assert!(!log.contains(SECRET) && !log.contains("isthmus1-"));
    let lines = log.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let lines = Vec::from_iter(lines.filter(|line| line["user"] == "probe"));
    assert_eq!(Vec::from_iter(lines.iter().map(|line| line["status"].clone())), statuses);
    for line in &lines {
        assert!(line["operation"] != "none" && line["operation"] != "AdminUnknown", "{line}");
        assert_eq!(line["status"] == 403, line["decided"].to_string().contains("denied"), "{line}");
    }
    for (operation, target) in [("AddUser", "user=bob&policy=readonly&group=team"), ("InviteSite", "site=ams")] {
        let is_it = |line: &&Json| line["operation"] == operation && line["target"] == target;
        assert!(lines.iter().filter(is_it).any(|line| line["status"] == 200), "{operation}");
        assert!(lines.iter().filter(is_it).any(|line| line["error"] == "AccessDenied"), "{operation}");
    }
}

#[tokio::test]
async fn denials_conditions_sessions_and_key_policies_limit_an_administrator() {
    let site = Site::with_photos("").await;
    let statuses = async |client: &Client| [client.call("GET /store").await.0, client.call("GET /accounts").await.0];
    assert_eq!(statuses(&site.user("consoleAdmin").await).await, [200, 200]);
    assert_eq!(statuses(&site.user("diagnostics").await).await, [200, 403]);

    site.set_policy("probe", allow(&["admin:*"])).await;
    let probe = site.user("probe").await;
    let only_if = |condition: Json| json!({"Effect": "Allow", "Action": "admin:*", "Condition": condition});
    for (statements, expected) in [
        (json!([allow(&["*"]), {"Effect": "Deny", "Action": "admin:List*"}]), [200, 403]),
        (json!([allow(&["admin:*"]), {"Effect": "Deny", "Action": "*", "Resource": "arn:aws:s3:::*"}]), [403, 403]),
        (only_if(json!({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}})), [200, 200]),
        (only_if(json!({"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}})), [403, 403]),
        (only_if(json!({"Bool": {"aws:SecureTransport": "true"}})), [403, 403]),
    ] {
        site.set_policy("probe", statements.clone()).await;
        assert_eq!(statuses(&probe).await, expected, "{statements}");
    }

    for (parent, action, expected) in [
        (&site.admin(), "admin:ServerInfo", [200, 403]),
        (&site.admin(), "s3:*", [403, 403]),
        (&probe, "admin:*", [403, 403]),
    ] {
        let limit = policy(allow(&[action])).to_string();
        let form = format!("Action=AssumeRole&Version=2011-06-15&Policy={}", encode_component(&limit));
        let mut request = parent.signed("sts", "POST", "/", &form, SignatureLocation::Headers);
        request.headers_mut().insert("content-type", "application/x-www-form-urlencoded".parse().unwrap());
        let (_, xml) = send(request).await;
        let field =
            |name: &str| xml.split(&format!("<{name}>")).nth(1).and_then(|rest| rest.split('<').next()).expect(&xml);
        let session = parent.with_keys(field("AccessKeyId"), field("SecretAccessKey"), Some(field("SessionToken")));
        assert_eq!(statuses(&session).await, expected, "a session with {action}");
    }

    let key =
        json!({"access_key": "limited", "secret_key": SECRET, "disabled": true, "restriction": {"policy": "limit"}});
    let users = json!({"boss": {"policies": ["consoleAdmin"], "keys": [key]}});
    let policies = json!({"limit": {"document": policy(allow(&["admin:ListUsers"]))}});
    site.change(json!({"replace": {"from": "test", "accounts": {"users": users, "policies": policies}}})).await;
    site.change(json!({"adopt": {"from": "test"}})).await;
    let limited = site.admin().with_keys("limited", SECRET, None);
    assert_eq!(statuses(&limited).await, [403, 200]);
    let (_, list) = limited.call("GET /accounts").await;
    assert_eq!([&list["policies"], &list["users"][0]["keys"]], [&json!([]); 2], "{list}");

    // The right to create keys yields no key with more permissions than the one in use.
    for name in ["probe", "limit"] {
        site.set_policy(name, allow(&["admin:CreateServiceAccount"])).await;
    }
    for (client, owner, status) in [(&limited, "boss", 403), (&probe, "boss", 403), (&probe, "probe", 200)] {
        let request = format!("POST /accounts {}", json!({"add_key": {"user": owner, "key": {}}}));
        assert_eq!(client.call(&request).await.0, status, "{owner}");
    }

    site.set_policy("probe", allow(&["admin:DeleteUser"])).await;
    let (status, error) = probe.call(r#"POST /accounts {"remove_user":{"user":"none"}}"#).await;
    assert!(status == 404 && !error.to_string().contains("boss"), "{error}");
}
