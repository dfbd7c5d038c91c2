//! [`Endpoint`]: the set-up that the guides recommend, and an application that knows only its load balancer.
use super::reader::Reader;
use crate::failover::traffic::haproxy;
use crate::harness::{Process, free_ports, http};
use crate::wait;
use aws_sdk_s3::Client;
use std::time::Duration;

pub const HELLO: &str = "hello\n";
const SECRET: &str = "the-secret-of-app";
/// A resync must end, or freed space return, before a site asks for clients.
const TIMEOUT: Duration = Duration::from_mins(3);

/// HAProxy with the shipped configuration, in front of `fra` and `ams`.
pub struct Endpoint {
    _haproxy: Process,
    pub address: String,
    client: Client,
}

impl Endpoint {
    /// Starts `fra` with these options, and continues as [`Endpoint::beside_fra`].
    pub async fn with_fra(reader: &mut Reader, options: &str) -> Endpoint {
        reader.run(&format!("isthmus serve fra --bucket photos {options}")).await;
        Endpoint::beside_fra(reader).await
    }

    /// Adds `ams` to a running `fra` as the README and the guides do: with a failover group, confirmed
    /// starts and a load balancer. Afterwards `fra` is active, and both sites have `photos/cat.jpg`.
    pub async fn beside_fra(reader: &mut Reader) -> Endpoint {
        reader.run("isthmus serve ams").await;
        reader.open("README.md", "Try it");
        reader.skip_blocks(1);
        reader.finish_after(1).await;
        reader.until_recoverable(&["fra", "ams"]).await;

        reader.open("docs/guides/failover.md", "Prepare");
        reader.finish().await;
        reader.open("docs/guides/failover.md", "One endpoint for several sites");
        reader.finish_after(1).await;
        reader.run("isthmus replicate --all --with fra --read-from-peers --site ams").await;
        add_user(reader).await;

        let port_of =
            |site: &str| reader.address(site).rsplit(':').next().expect("a port").parse::<u16>().expect("a number");
        let [port] = free_ports::<1>();
        let haproxy = haproxy(&reader.machine, port, [port_of("fra"), port_of("ams")]);
        let address = format!("127.0.0.1:{port}");
        reader.run(&format!("export MC_HOST_s3=http://app:{SECRET}@{address}")).await;
        let client = http::s3_client(&format!("http://{address}"), "app", SECRET, None);
        let endpoint = Endpoint { _haproxy: haproxy, address, client };

        endpoint.write("cat.jpg").await;
        reader.until("isthmus object list photos --site ams", "cat.jpg").await;
        reader.until("isthmus user list --site ams", "app").await;
        endpoint
    }

    /// Stores [`HELLO`] under a key of `photos`, as soon as a site takes writes.
    pub async fn write(&self, key: &str) {
        let put = || self.client.put_object().bucket("photos").key(key).body(HELLO.as_bytes().to_vec().into());
        wait::within(TIMEOUT, async || Ok(put().send().await?)).await;
    }

    /// Checks that these keys of `photos` hold [`HELLO`], and that the application can write. It may have to wait, but
    /// must get no wrong answer meanwhile.
    pub async fn assert_serves(&self, keys: &[&str]) {
        for key in keys {
            let read = async || match self.client.get_object().bucket("photos").key(*key).send().await {
                Ok(object) => Ok(object.body.collect().await?.to_vec()),
                Err(error) => {
                    let status = error.raw_response().map(|response| response.status().as_u16());
                    assert_ne!(status, Some(404), "{key} is said to be missing");
                    Err(anyhow::Error::from(error))
                }
            };
            assert_eq!(wait::within(TIMEOUT, read).await, HELLO.as_bytes(), "{key}");
        }
        self.write("afterwards.jpg").await;
    }
}

/// Creates the application's user at `fra`.
pub async fn add_user(reader: &mut Reader) {
    reader.run(&format!("echo {SECRET} > app-secret")).await;
    reader
        .run("isthmus user add app --policy readwrite --access-key app --secret-key-file app-secret --site fra")
        .await;
}

/// Checks that a site asks for no clients, for longer than a resync with nothing to wait for would take.
pub async fn assert_stays_out(reader: &Reader, site: &str) {
    for _ in 0..30 {
        let response = http::send(reader.address(site), "GET /_isthmus/health/read", "").await.expect("a response");
        assert!(!response.text().contains(r#""code":"OK""#), "{site} asks for clients without its data");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
