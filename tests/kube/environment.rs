//! Reads the list of test API servers from `ISTHMUS_E2E_KUBECONFIGS`.
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

/// The kubeconfig of the first API server of the list.
pub fn kubeconfig() -> Kubeconfig {
    kubeconfigs().remove(0)
}

/// Those of all API servers of the list.
pub fn kubeconfigs() -> Vec<Kubeconfig> {
    let list = std::env::var("ISTHMUS_E2E_KUBECONFIGS").expect("ISTHMUS_E2E_KUBECONFIGS is set");
    list.split(':').map(|file| Kubeconfig::read_from(file).expect("read the kubeconfig")).collect()
}

/// A client with the rights of whoever owns the kubeconfig.
pub async fn client(kubeconfig: Kubeconfig) -> Client {
    // A second provider in the dependency tree would make rustls' own choice ambiguous.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.expect("use it");
    Client::try_from(config).expect("make a client")
}
