//! Runs the flows that handle secrets at the most detailed log level, and searches the logs and audit files for them.
use super::browser::{Browser, between};
use super::*;
use crate::harness::pair::{last_command, put};
use crate::harness::servers::Minio;
use crate::mc::Mc;
use std::path::Path;

/// Naming a library must not lift its limit.
const LEVEL: &str = "trace,s3s::service=trace,aws_sigv4=trace";

/// Starts a site in the directory `fra`, and restarts it with an empty log, because the first start prints its keys.
async fn traced(name: &str) -> Site {
    let dir = Scratch::create();
    let mut site = Site::serve(dir.path(), &["fra", "--name", name, "--listen", "127.0.0.1:0", "--bucket", name]).await;
    site.kill().await;
    harness::rewrite(&dir.path().join("fra/site.yaml"), "\nstore:\n", "\nstore:\n  audit_dir: audit\n");
    site.processes[0] = harness::Process::new(dir.path(), &["serve", "--config", "fra/site.yaml"]);
    site.set("ISTHMUS_LOG", LEVEL);
    site.clear_log();
    crate::harness::servers::until("the site runs", async || {
        // Another test may have one of the site's ports for a while.
        if !site.is_running() {
            site.spawn();
        }
        isthmus(&format!("user list --site {}/fra", dir.path().display()), &[]).0 == 0
    })
    .await;
    site.alone_in(dir)
}

/// Runs a command in a site's directory and returns its standard output. Its log is added to that of the site.
fn run(dir: &Path, line: &str, environment: &[(&str, &str)]) -> String {
    let mut command = harness::command();
    command.stderr(fs::OpenOptions::new().append(true).open(dir.join("log")).unwrap());
    command.args(line.split(' ')).current_dir(dir).env("ISTHMUS_LOG", LEVEL).envs(environment.iter().copied());
    let output = command.stdout(std::process::Stdio::piped()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{line}: {text}\n{}", harness::tail(&dir.join("log")));
    text
}

fn assert_absent(site: &Site, secrets: &[&str]) {
    let log = fs::read_to_string(site.root().join("log")).unwrap() + &site.audit_log();
    for secret in secrets.iter().chain([&site.secret_key.as_str()]) {
        assert!(secret.len() >= 12, "{secret:?} is not a secret");
        let bytes = format!("{:?}", secret.as_bytes()).replace(['[', ']'], "");
        for form in [secret.to_string(), encode_component(secret).to_string(), bytes.replace(' ', ""), bytes] {
            assert_eq!(log.lines().find(|line| line.contains(&form)), None, "{secret}");
        }
    }
    assert!(log.contains("DEBUG") && log.contains("ISTHMUS_LOG cannot enable"), "{log}");
}

#[tokio::test]
async fn accounts_joining_sessions_and_the_console_log_no_secret() {
    let (fra, ams) = tokio::join!(traced("fra"), traced("ams"));
    let user = fra.user("consoleAdmin").await;
    let (_, by_api) = user.call(r#"POST /accounts {"add_key":{"user":"consoleAdmin","key":{}}}"#).await;
    run(fra.root(), "user add ann", &[]);
    run(fra.root(), &format!("user add bob --site {}", user.endpoint), &keys_of(&fra));

    let (_, invited) = user.call("POST /invite?site=ams").await;
    let invitation = run(fra.root(), "peer invite ams", &[]);
    let join = last_command(&invitation);
    run(ams.root(), join, &[]);
    assert!(ams.audit_log().contains(r#""operation":"JoinSite","target":"peer=fra""#));
    for (site, peer, switch) in [(&fra, "ams", "giveUsers"), (&ams, "fra", "takeUsers")] {
        let file = site.root().join(format!("fra/rules/peer-{peer}.yaml"));
        harness::rewrite(&file, "    offers:", &format!("    {switch}: Enabled\n    offers:"));
    }
    until("the users arrive", async || ams.admin().call("GET /accounts").await.1.to_string().contains("\"ann\"")).await;

    let sts = |query: &str| {
        send(user.signed("sts", "POST", &format!("/?Version=2011-06-15&{query}"), "", SignatureLocation::Headers))
    };
    let (_, xml) = sts("Action=AssumeRole").await;
    let [id, secret, token] =
        ["<AccessKeyId>", "<SecretAccessKey>", "<SessionToken>"].map(|tag| between(&xml, tag, "<"));
    assert_eq!(user.with_keys(id, secret, Some(token)).call("GET /store").await.0, 200);
    assert_eq!(user.with_keys(id, SECRET, Some(token)).call("GET /store").await.0, 403);
    let web_token = "the.token-of-another.issuer";
    assert_ne!(sts(&format!("Action=AssumeRoleWithWebIdentity&WebIdentityToken={web_token}")).await.0, 200);

    put(&fra.s3, "fra", "cat").await;
    assert!(Browser::log_in(&fra, SECRET, "consoleAdmin").await.is_none());
    let mut browser = Browser::log_in(&fra, "consoleAdmin", SECRET).await.unwrap();
    assert_eq!(browser.post("/accounts?change=add-user", "name=carol").await.0, 200);
    let (_, page) = browser.post("/object/share?bucket=fra&key=cat", "seconds=600").await;
    let query = between(&page, "cat?", "X-Amz-Signature=").replace("&amp;", "&");
    let signature = &page.split_once("X-Amz-Signature=").unwrap().1[..64];
    let link = Request::get(format!("{}/fra/cat?{query}X-Amz-Signature={signature}", user.endpoint));
    assert_eq!(send(link.body(String::new()).unwrap()).await, (200, "cat".into()));

    let export = user.call(r#"POST /accounts "export""#).await.1.to_string();
    let mut secrets = Vec::from_iter(export.split("\"secret_key\":").skip(1).map(|rest| between(rest, "\"", "\"")));
    assert!(secrets.len() == 5 && secrets.contains(&by_api["key"]["secret_key"].as_str().unwrap()), "{export}");
    secrets.extend([
        invited["token"].as_str().unwrap(),
        join.rsplit(' ').next().unwrap(),
        secret,
        token,
        web_token,
        signature,
    ]);
    secrets.extend(browser.cookies.values().map(String::as_str));
    assert_absent(&fra, &secrets);
    assert_absent(&ams, &secrets);
}

#[tokio::test]
#[ignore = "needs mc and MinIO"]
async fn a_migration_and_mc_log_no_secret() {
    let (site, minio) = tokio::join!(traced("fra"), Minio::start());
    let minio = minio.expect("MinIO is installed");
    let (dir, old) = (site.root(), &minio.endpoint);
    let mc = Mc::new(dir, &old.url, &format!("{}:{}", old.access_key, old.secret_key)).unwrap();
    mc.expect(&[("mb s/old", 0, ""), ("admin user add s ann the-imported-secret", 0, "")]).await;
    put(&old.client().await, "old", "copied").await;
    let keys = [("AWS_ACCESS_KEY_ID", &*old.access_key), ("AWS_SECRET_ACCESS_KEY", &*old.secret_key)];
    let migrate = |step: &str| run(dir, &format!("migrate {step} --from {}", old.url), &keys);
    migrate("plan");
    migrate("start");
    put(&site.s3, "old", "forwarded").await;
    migrate("cutover");
    assert!(site.admin().call(r#"POST /accounts "export""#).await.1.to_string().contains("the-imported-secret"));

    site.user("consoleAdmin").await;
    let mc = Mc::new(dir, &site.endpoint, &format!("consoleAdmin:{SECRET}")).unwrap();
    mc.expect(&[("admin user add s bob the-secret-from-mc", 0, "")]).await;
    assert!(site.audit_log().contains("ChangeMigration"));
    assert_absent(&site, &[&old.secret_key, "the-imported-secret", "the-secret-from-mc", SECRET]);
}
