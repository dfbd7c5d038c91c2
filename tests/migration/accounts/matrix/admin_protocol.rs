//! Compares the two stores under policies that both received through MinIO's admin protocol.
use super::{Case, cases, differences, fill};
use crate::harness::Site;
use crate::harness::servers::{Endpoint, Minio};
use crate::migration::accounts::fixture::{SECRET, add_accounts, ok, rest, send};
use isthmus_backend::s3::rest::Rest;
use isthmus_backend::{AccountAnswer, AccountRequest, Administration, Error};
use serde_json::{Value, json};
use storage_services::account::sharing;
use tempfile::TempDir;
use tokio::process::Command;

/// The case whose conditions have no equivalent here.
const UNSUPPORTED: &str = "unsupported";
/// The cases that `mc` does not send as the policy of a key, because its validation is stricter than the server's.
const REFUSED_BY_MC: [&str; 4] = ["deny-not-action", "deny-tag", "existing-tag", "not-action"];

/// MinIO, with a user and a policy for each case, and a site. Both have the objects of the matrix.
struct Stores {
    minio: Minio,
    site: Site,
    admin: Rest,
    cases: Vec<(String, Case)>,
    _dir: TempDir,
}

impl Stores {
    async fn start() -> Stores {
        let minio = Minio::start().await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let site = Site::with_buckets(dir.path(), "fra", "");
        site.start().await;
        fill([&minio.endpoint, &site.access()]).await;
        let cases = Vec::from_iter(cases().into_iter().filter(|(_, case)| !case.is_of_bucket()));
        add_accounts(&rest(&minio.endpoint).await, super::accounts_of(&cases)).await;
        Stores { admin: rest(&site.access()).await, minio, site, cases, _dir: dir }
    }

    async fn create(&self, name: &str, case: &Case) -> (u16, String) {
        send(&self.admin, &format!("PUT /minio/admin/v3/add-canned-policy?name={name}"), case.policy().to_string())
            .await
    }

    async fn read_back(&self, name: &str) -> Value {
        ok(&self.admin, &format!("GET /minio/admin/v3/info-canned-policy?name={name}"), "").await.parse().unwrap()
    }

    async fn differences(&self, name: &str, case: &Case, key: &str) -> Vec<String> {
        differences(name, &case.narrower, [&self.minio.endpoint, &self.site.access()], Some(key)).await
    }

    /// Runs `mc admin` with [`SECRET`] as its last argument.
    async fn mc_admin(&self, store: &Endpoint, args: &str) {
        let url = store.url.replace("://", &format!("://{}:{}@", store.access_key, store.secret_key));
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/target/everyday/bin/mc"));
        command.args(["--config-dir", "mc", "admin"]).args(args.split(' ')).arg(SECRET);
        let output = command.env("MC_HOST_s", url).current_dir(&self.site.dir).output().await.expect("mc");
        assert!(output.status.success(), "{args}: {output:?}");
    }
}

#[async_trait::async_trait]
impl Administration for Stores {
    async fn administer(&self, request: AccountRequest) -> Result<AccountAnswer, Error> {
        let post = self.admin.path(hyper::Method::POST, "/_isthmus/admin/v1/accounts");
        let response = post.bytes(json!(request).to_string().into()).send().await.unwrap();
        Ok(serde_json::from_slice(&response.bytes(1 << 20).await.unwrap()).unwrap())
    }

    async fn share(&self, _: sharing::Request) -> Result<Option<sharing::Response>, Error> {
        Ok(None)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: a large matrix, and needs mc and MinIO"]
async fn users_and_service_accounts_may_send_the_same_requests_as_at_minio() {
    let stores = Stores::start().await;
    let site = stores.site.access();
    let mut wrong = Vec::new();
    for (name, case) in &stores.cases {
        let (status, text) = stores.create(name, case).await;
        assert_eq!(status, if name == UNSUPPORTED { 400 } else { 200 }, "{name}: {text}");
        if name != UNSUPPORTED {
            assert_eq!(stores.read_back(name).await, case.policy());
            let user = json!({"user": name, "policies": [name], "groups": [], "key": {"access_key": name, "secret_key": SECRET}});
            stores.administer(serde_json::from_value(json!({"add_user": user})).unwrap()).await.unwrap();
            wrong.extend(stores.differences(name, case, name).await);
        }
    }
    let of_keys =
        stores.cases.iter().filter(|(name, _)| name != UNSUPPORTED && !REFUSED_BY_MC.contains(&name.as_str()));
    for (index, (name, case)) in of_keys.enumerate() {
        std::fs::write(stores.site.dir.join("policy.json"), case.policy().to_string()).unwrap();
        let key = format!("key-{index}");
        // That policy allows requests only to the user of its name.
        let parent = if name == "home" { "home" } else { "everything" };
        let add = format!("user svcacct add s {parent} --policy policy.json --access-key {key} --secret-key");
        tokio::join!(stores.mc_admin(&stores.minio.endpoint, &add), stores.mc_admin(&site, &add));
        wrong.extend(stores.differences(name, case, &key).await);
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn imported_policies_read_back_as_written_and_creating_them_again_changes_nothing() {
    let stores = Stores::start().await;
    isthmus_backend::migration::accounts::import(&rest(&stores.minio.endpoint).await, None, &stores).await.unwrap();
    isthmus_backend::migration::accounts::release(&stores.minio.endpoint.url, &stores).await.unwrap();
    let imported = stores.administer(AccountRequest::List).await.unwrap();
    for (name, case) in &stores.cases {
        let mut written = case.policy();
        let statements = written["Statement"].as_array_mut().unwrap().iter_mut();
        let lists = statements.flat_map(|it| it.as_object_mut().unwrap().values_mut()).filter_map(Value::as_array_mut);
        lists.for_each(|list| list.sort_by_key(Value::to_string));
        assert_eq!(stores.read_back(name).await, written);
        assert_eq!(stores.create(name, case).await, (200, String::new()), "{name}");
    }
    assert_eq!(stores.administer(AccountRequest::List).await.unwrap(), imported);
}
