//! Tests the container image without a cluster. Each role must start as an unprivileged user on a read-only root file
//! system, with the configuration, Secrets and volumes from `isthmus install`.
use super::{list, parse, root};
use crate::harness::{self, ISTHMUS, Process, free_ports};
use anyhow::ensure;
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde_json::Value as Json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(90);

fn shell(script: &str) -> Command {
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "--propagation", "private", "sh", "-euc", script]);
    shell
}

/// An image that was unpacked as a runtime does it.
pub(super) struct Image {
    pub dir: PathBuf,
    config: Json,
}

impl Image {
    pub fn unpack(dir: &Path) -> Image {
        let may = shell("mount --bind /tmp /tmp; id -u").output();
        assert!(
            may.as_ref().is_ok_and(|may| may.stdout == b"0\n" && may.status.success()),
            "this test needs root, unshare and mount"
        );
        // The image's user must be able to enter the directory.
        let open = Command::new("chmod").arg("755").arg(dir).status();
        assert!(open.expect("run chmod").success());

        let archive = dir.join("image.tar");
        let mut pack = Command::new(root().join("bin/image"));
        let made = pack.arg(ISTHMUS).arg(&archive).arg("isthmus:test").env("GZIP_LEVEL", "1").output();
        let made = made.expect("run bin/image");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let untar = |archive: &Path, to: &Path| {
            fs::create_dir_all(to).expect("make a folder");
            let done = Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(to).status();
            assert!(done.expect("run tar").success());
        };
        let layout = dir.join("layout");
        untar(&archive, &layout);
        let blob = |named: &Json| {
            let digest = named["digest"].as_str().expect("a digest").replace(':', "/");
            let path = layout.join("blobs").join(digest);
            assert_eq!(named["size"], path.metadata().expect("the blob is there").len(), "{named}");
            path
        };
        let read =
            |path: PathBuf| -> Json { serde_json::from_slice(&fs::read(path).expect("read it")).expect("it is JSON") };
        let manifest = read(blob(&read(layout.join("index.json"))["manifests"][0]));
        untar(&blob(&manifest["layers"][0]), &dir.join("root"));
        Image { dir: dir.into(), config: read(blob(&manifest["config"]))["config"].clone() }
    }

    /// Starts a container with these folders at these paths.
    fn start(&self, name: &str, mounts: &[(String, PathBuf)], args: &[&str]) -> Process {
        let mut command = self.command(mounts, None);
        command.args(self.entrypoint()).args(args);
        self.spawn(name, command)
    }

    pub fn entrypoint(&self) -> impl Iterator<Item = &str> {
        list(&self.config["Entrypoint"]).filter_map(Json::as_str)
    }

    /// Runs a [`Image::command`] in the background.
    pub fn spawn(&self, name: &str, command: Command) -> Process {
        let own = self.dir.join(name);
        let container = Process::new(&own, &[name]).logging_to(own.with_extension("log")).with_deadline(DEADLINE);
        container.spawn_as(command);
        container
    }

    /// Prepares a command that runs its arguments in a container. `network` is a process whose network namespace it joins.
    pub fn command(&self, mounts: &[(String, PathBuf)], network: Option<u32>) -> Command {
        let root = self.dir.join("root").display().to_string();
        let mut script = format!("mount --bind {root} {root}\n");
        for (at, folder) in mounts {
            // The files of a running site come and go, which would make `chown` fail.
            if !folder.join("admin.sock").exists() {
                fs::create_dir_all(folder).expect("make a volume");
                let chown = Command::new("chown").arg("-R").arg("65532:65532").arg(folder).status();
                assert!(chown.expect("run chown").success());
            }
            // A runtime makes the places of volumes before it closes the root.
            script += &format!("mkdir -p {root}{at}\nmount --bind {} {root}{at}\n", folder.display());
        }
        script += &format!("mount -o remount,bind,ro {root}\n");

        let (user, group) = self.config["User"].as_str().and_then(|it| it.split_once(':')).expect("a user and a group");
        let working_dir = self.config["WorkingDir"].as_str().expect("a working directory");
        let enter = network.map(|process| format!("nsenter --target {process} --net")).unwrap_or_default();
        script += &format!("exec {enter} unshare --root {root} --wd {working_dir} -S {user} -G {group} -- \"$@\"");
        let variables =
            list(&self.config["Env"]).map(|v| v.as_str().expect("a text").split_once('=').expect("a value"));
        let mut command = shell(&script);
        command.arg("sh").env_clear().env("PATH", "/usr/bin:/usr/sbin:/bin:/sbin").envs(variables);
        command.stdin(Stdio::null());
        command
    }
}

/// Waits until `isthmus status` finds a healthy site at this socket, whose store it has heard of.
async fn until_healthy(container: &Process, socket: &Path) {
    let is_healthy = async || {
        let status = harness::command().arg("status").arg("--site").arg(socket).output()?;
        ensure!(
            status.status.success() && String::from_utf8_lossy(&status.stdout).contains("4/4 drives"),
            "{status:?}"
        );
        Ok(())
    };
    container.eventually(is_healthy).await;
}

/// The volumes of a pod, as folders below `dir` with what the objects of the cluster hold, and where the pod has them.
fn volumes(pod: &Json, all: &[Json], dir: &Path) -> Vec<(String, PathBuf)> {
    let spec = &pod["spec"]["template"]["spec"];
    let object = |kind: &str, name: &Json| all.iter().find(|o| o["kind"] == kind && o["metadata"]["name"] == *name);
    let mut mounts = Vec::new();
    for mount in list(&spec["containers"][0]["volumeMounts"]) {
        let folder = dir.join(mount["name"].as_str().expect("a name"));
        let folder = folder.join(mount["subPath"].as_str().unwrap_or_default());
        fs::create_dir_all(&folder).expect("make a volume");
        let volume = list(&spec["volumes"]).find(|volume| volume["name"] == mount["name"]).unwrap_or(&Json::Null);
        let config = object("ConfigMap", &volume["configMap"]["name"]);
        let secret = object("Secret", &volume["secret"]["secretName"]);
        for (key, value) in config.iter().flat_map(|config| config["data"].as_object().expect("data")) {
            fs::write(folder.join(key), value.as_str().expect("a text")).expect("write a file");
        }
        for (key, value) in secret.iter().flat_map(|secret| secret["data"].as_object().expect("data")) {
            let bytes = BASE64.decode(value.as_str().expect("a text")).expect("it is base64");
            fs::write(folder.join(key), bytes).expect("write a file");
        }
        mounts.push((mount["mountPath"].as_str().expect("a path").to_string(), folder));
    }
    // A runtime mounts a directory before those inside it.
    mounts.sort();
    mounts
}

/// Changes a file of a volume where it must say something else without a cluster.
fn adapt(file: PathBuf, changes: &[(&str, String)]) {
    changes.iter().for_each(|(from, to)| harness::rewrite(&file, from, to));
}

#[tokio::test]
#[ignore = "needs root"]
async fn every_role_starts_from_the_image_as_its_pod_does() {
    let dir = tempfile::tempdir().expect("make a directory");
    let dir = dir.path();
    let image = Image::unpack(dir);
    assert_eq!((&image.config["User"], &image.config["WorkingDir"]), (&"65532:65532".into(), &"/data".into()));
    let owner =
        std::os::unix::fs::MetadataExt::uid(&fs::metadata(dir.join("root/data")).expect("a folder for volumes"));
    assert_eq!(owner, 65532, "a fresh volume of Docker takes this owner");

    let line = ["install", "--site", "fra", "--bucket", "photos"];
    let installed = harness::isthmus(dir, &line);
    let all = parse(&String::from_utf8_lossy(&installed.stdout), "the output");
    let pod = |name: &str| {
        let pod = all.iter().find(|o| o["kind"] == "StatefulSet" && o["metadata"]["name"] == name).expect("a pod");
        let args = list(&pod["spec"]["template"]["spec"]["containers"][0]["args"]).filter_map(Json::as_str);
        (volumes(pod, &all, &dir.join(name)), args.collect::<Vec<_>>())
    };
    // The replicator must know where the private API is; the other listeners take any port.
    let api = format!("127.0.0.1:{}", free_ports::<1>()[0]);
    let any = || "127.0.0.1:0".to_string();

    let (mounts, args) = pod("isthmus-store");
    let addresses = [("[::]:9000", any()), ("[::]:9001", api.clone()), ("[::]:9090", any())];
    adapt(dir.join("isthmus-store/config/store.yaml"), &addresses);
    let store = image.start("store", &mounts, &args);

    // Without an API server its documents come from a folder.
    let (mounts, args) = pod("isthmus-replicator");
    let config = dir.join("isthmus-replicator/config");
    let folder = "rules_dir: /etc/isthmus/rules".into();
    let addresses = [("[::]:8443", any()), ("[::]:9090", any())];
    let documents = ("kubernetes: {secrets: watched, site_file: site.yaml}", folder);
    adapt(config.join("replicator.yaml"), &[&addresses[..], &[documents]].concat());
    fs::create_dir(config.join("rules")).expect("make the folder");
    fs::rename(config.join("site.yaml"), config.join("rules/site.yaml")).expect("move the Site");
    adapt(config.join("rules/site.yaml"), &[("isthmus-store.isthmus.svc:9001", api)]);
    let replicator = image.start("replicator", &mounts, &args);
    until_healthy(&replicator, &dir.join("isthmus-replicator/run/admin.sock")).await;
    assert!(replicator.stop().await.success());
    assert!(store.stop().await.success());

    let data = dir.join("data");
    let mounts = [("/data".to_string(), data.clone())];
    let site = image.start("site", &mounts, &["serve", "/data", "--listen", "127.0.0.1:0"]);
    until_healthy(&site, &data.join("admin.sock")).await;
    assert!(site.stop().await.success());
}
