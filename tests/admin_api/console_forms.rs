//! Tests that the console's forms follow the rules of the admin API, and are audited like its requests.
use super::audit::Audit;
use super::browser::Browser;
use super::*;

#[tokio::test]
async fn a_new_key_is_offered_exactly_where_it_is_allowed() {
    let site = Site::start("").await;
    let actions = ["admin:ListUsers", "admin:CreateUser", "admin:CreateServiceAccount"];
    site.set_policy("helpdesk", json!([{"Effect": "Allow", "Action": actions}])).await;
    site.user("helpdesk").await;
    site.user("consoleAdmin").await;
    site.change(json!({"replace": {"from": "site ams", "accounts": {"users": {"guest": {}}}}})).await;
    for (visitor, secret, for_admin) in
        [("admin", site.started.said("secret key"), true), ("consoleAdmin", SECRET, true), ("helpdesk", SECRET, false)]
    {
        let mut browser = Browser::log_in(&site, visitor, secret).await.unwrap();
        for (user, expected) in [("admin", for_admin), ("consoleAdmin", true), ("guest", false)] {
            let mut page = browser.form(&format!("/user?name={user}"), "").map(|_| String::new());
            *page.method_mut() = hyper::Method::GET;
            let is_offered = send(page).await.1.contains("New access key");
            let is_created = browser.post(&format!("/accounts?name={user}&change=add-key"), "").await.0 == 200;
            assert_eq!([is_offered, is_created], [expected; 2], "{visitor} for {user}");
        }
    }
}

#[tokio::test]
async fn a_large_form_that_the_console_refuses_is_audited() {
    let site = Site::start("  audit_dir: audit\n").await;
    let audit = Audit(vec![site.dir.path().join("fra/audit")]);
    for (user, bytes, status) in [("readonly", 20_000, 403), ("consoleAdmin", 1 << 20, 413)] {
        site.user(user).await;
        let mut browser = Browser::log_in(&site, user, SECRET).await.unwrap();
        assert_eq!(browser.post("/accounts", &format!("document={}", "x".repeat(bytes))).await.0, status);
        audit.only(json!({"operation": "ConsoleForm", "user": user, "target": "/accounts", "status": status})).await;
    }
}
