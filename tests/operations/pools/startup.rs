//! Tests which directories a store formats, and which it refuses.
use super::*;
use crate::harness::rewrite;
use std::os::unix::fs::{PermissionsExt, symlink};
use storage_drive::disk::Directory;
use storage_drive::entropy;
use storage_drive::superblock::Superblock;

async fn refused_start(site: &Site) -> String {
    isthmus(&site.dir, "serve --config site.yaml", 64).await
}

async fn until_active(site: &Site, id: u8) {
    let is_active = async || pools(site).await.iter().any(|pool| pool.id == id && pool.state == PoolState::Active);
    until("the pool is active", site, is_active).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn configured_pools_are_formatted_once_and_never_because_their_disks_are_missing() {
    let _core = cores::reserve().await;
    let fleet = Fleet::write(&["fra"], 18).await;
    let site = &fleet.sites[0];
    let (file, at) = (site.dir.join("site.yaml"), |path: &str| site.dir.join(path));
    let entry = "  pools: [{id: 7, drives: [new/0, new/1, new/2, new/3], parity: 1}]\n";
    rewrite(&file, "store:\n", &format!("store:\n{entry}"));
    // An interrupted format has left one whole superblock and a torn one.
    ["new/0", "new/1"].iter().for_each(|dir| fs::create_dir_all(at(dir)).unwrap());
    Superblock::new(entropy::id(), entropy::id(), entropy::id(), 0, 4, 1).store(&Directory::new(&at("new/0"))).unwrap();
    fs::write(at("new/1/superblock.b"), "").unwrap();
    site.start().await;
    until_active(site, 7).await;
    assert_eq!(Vec::from_iter(pools(site).await.iter().map(|pool| pool.sets.len())), [2, 1]);
    says(&pool(site, "list", 0).await, "3+1");
    let id = site.s3().put("kept", body(100)).await.unwrap();
    site.stop().await;

    let second_set = (9..18).map(|drive| format!("drives/{drive}")).collect();
    for dirs in [vec!["new".to_owned()], vec!["drives".to_owned()], second_set] {
        dirs.iter().for_each(|dir| fs::rename(at(dir), at(dir).with_extension("away")).unwrap());
        says(&refused_start(site).await, "mount their disks");
        assert!(!at(&dirs[0]).exists());
        dirs.iter().for_each(|dir| fs::rename(at(dir).with_extension("away"), at(dir)).unwrap());
    }
    let text = fs::read_to_string(&file).unwrap();
    for (from, to, why) in [
        (entry, "", "pool 7 is part of the store"),
        ("id: 7", "id: 8", "do not match the store's other drives in pool 1"),
        ("parity: 1", "parity: 2", "the layout cannot be changed"),
        ("new/3", "drives/3/inside", "overlaps"),
    ] {
        rewrite(&file, from, to);
        says(&refused_start(site).await, why);
        fs::write(&file, &text).unwrap();
    }
    site.start().await;
    site.s3().read("kept", &id).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn add_refuses_bad_drives_and_never_reuses_an_id() {
    let _core = cores::reserve().await;
    let fleet = Fleet::start(&["fra", "ams"], 2).await;
    let (site, file) = (&fleet.sites[0], fleet.sites[0].dir.join("site.yaml"));
    rewrite(&file, "store:\n", "store: # a comment\n");
    let text = || fs::read_to_string(&file).unwrap();
    let original = text();
    symlink("drives/0", site.dir.join("link")).unwrap();
    for (line, why) in [
        ("add --drives drives/0", "is listed for pool 1"),
        ("add --drives link/inside", "overlaps"),
        ("add --drives a a", "is listed twice"),
        ("add --drives 4", "confirm with --parity 0"),
        ("add --drives rules", "choose an empty directory"),
        ("add --drives ../ams/drives/0", "a drive of another site"),
        ("add --drives a{1...17}", "such as 16"),
        ("add --drives a b --parity 2", "half of the 2 drives"),
        ("drain 1", "the only active pool"),
        ("drain 9", "no pool 9"),
        ("remove 1", "drain it first"),
    ] {
        says(&pool(site, line, 64).await, why);
    }
    fs::set_permissions(&file, fs::Permissions::from_mode(0o440)).unwrap();
    says(&pool(site, "add --drives a b", 2).await, r#"- {id: 2, drives: ["a", "b"]}"#);
    assert_eq!(text(), original);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    for _ in 0..2 {
        says(&pool(site, "add --drives a b", 0).await, "ADDED  pool 2");
    }
    let with_entry = text();
    assert!(original.lines().all(|line| with_entry.contains(line)), "{with_entry}");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
    pool(site, "drain 2 --wait", 0).await;
    says(&pool(site, "remove 2", 0).await, "no longer lists it");
    site.stop().await;
    let added = pool(site, "add --drives c --parity 0", 0).await;
    says(&added, "lists pool 3");
    says(&added, "survives fewer drive failures");

    // The entry of a removed pool does no harm, with its drives and without them.
    rewrite(&file, "- {id: 3", "- {id: 2, drives: [a, b]}\n    - {id: 3");
    site.start().await;
    until_active(site, 3).await;
    assert!(pools(site).await[1].sets.is_empty());
    says(&pool(site, "list", 0).await, "pool 2 was removed, so the store ignores");
    says(&pool(site, "add --drives a b", 64).await, "that pool was removed, so delete it");
    site.stop().await;
    ["a", "b"].iter().for_each(|dir| fs::remove_dir_all(site.dir.join(dir)).unwrap());
    site.start().await;
    site.s3().put("after", body(100)).await.unwrap();
    assert!(!site.dir.join("a").exists());
}
