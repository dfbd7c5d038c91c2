//! The soak test's mix of requests. It replaces the objects of a fixed data set, and checks every response against what
//! it wrote.
use crate::client::{Connection, Server};
use crate::load::{Content, Work, noise};
use crate::sites::BUCKET;
use anyhow::{Context, ensure};
use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

/// The bucket that is neither versioned nor replicated.
const UNVERSIONED: &str = "unversioned";
/// An operation that takes longer has failed.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The size of a part of a multipart upload. Larger objects are uploaded in parts.
const PART_BYTES: usize = 6 << 20;
/// The number of keys in a full page of a listing.
const PAGE_KEYS: usize = 1_000;
/// A versioned object moves to a new key after this many writes, which exposes state that is kept for each key.
const WRITES_PER_KEY: u64 = 4;
/// Further failures are only counted.
const FAILURES_KEPT: usize = 10;

/// A group of objects of one size.
struct Class {
    name: &'static str,
    is_versioned: bool,
    bytes: usize,
    objects: usize,
}

const SMALL: usize = 0;
const LARGE: usize = 1;
const SMALL_VERSIONED: usize = 2;
const LARGE_VERSIONED: usize = 3;
const MULTIPART: usize = 4;
/// The live data of one site's clients. With four data shards, objects above 4 MiB get shard files, and smaller ones are
/// stored in the commit log. The multipart objects are large enough to be replicated in chunks.
const CLASSES: [Class; 5] = [
    Class { name: "small", is_versioned: false, bytes: 4 << 10, objects: 2_048 },
    Class { name: "large", is_versioned: false, bytes: 4_500_000, objects: 16 },
    Class { name: "small", is_versioned: true, bytes: 4 << 10, objects: 1_024 },
    Class { name: "large", is_versioned: true, bytes: 1_100_000, objects: 16 },
    Class { name: "multipart", is_versioned: true, bytes: 17 << 20, objects: 2 },
];

#[derive(Clone, Copy, Debug)]
enum Action {
    Get,
    /// Closes the connection, and reads the object over a new one.
    Reconnect,
    /// Overwrites the object, or writes a new version and permanently deletes the previous one.
    Replace,
    /// Lists the page after an unversioned object, or the versions of a versioned one.
    List,
}

/// How often each operation occurs in [`MIX_TOTAL`] operations.
const MIX: [(Action, usize, u64); 13] = [
    (Action::Get, SMALL, 3_036),
    (Action::Get, SMALL_VERSIONED, 2_500),
    (Action::Get, LARGE, 20),
    (Action::Get, LARGE_VERSIONED, 50),
    (Action::Get, MULTIPART, 2),
    (Action::Reconnect, SMALL, 300),
    (Action::Replace, SMALL, 3_200),
    (Action::Replace, SMALL_VERSIONED, 500),
    (Action::Replace, LARGE, 4),
    (Action::Replace, LARGE_VERSIONED, 5),
    (Action::Replace, MULTIPART, 1),
    (Action::List, SMALL, 82),
    (Action::List, SMALL_VERSIONED, 300),
];
const MIX_TOTAL: u64 = 10_000;
/// This stride is coprime to [`MIX_TOTAL`], so it visits every position of the mix and spreads equal operations out.
const MIX_STRIDE: u64 = 3_821;

/// The last acknowledged state of an object.
struct Object {
    number: usize,
    writes: u64,
    version: String,
}

/// What the clients of one site have done.
#[derive(Default)]
pub struct Counts {
    pub operations: Cell<u64>,
    /// Versions that were permanently deleted, each of which leaves a tombstone at both sites.
    pub deletes: Cell<u64>,
    pub failed: Cell<u64>,
    /// The first failures.
    pub failures: RefCell<Vec<String>>,
}

/// The clients of one site. Their keys begin with the site's name, so they never conflict with those of another site.
pub struct Workload {
    pub server: Server,
    pub counts: Counts,
    /// The bytes of the objects that are not replicated.
    content: Content,
    /// Whether the versioned bucket has a recovery window.
    has_window: bool,
    /// By class, the objects that no operation is using. One whose operation failed has an unknown state and stays out.
    idle: [RefCell<Vec<Object>>; CLASSES.len()],
}

impl Workload {
    /// Creates the unversioned bucket and writes the data set.
    pub async fn prepare(server: &Server, has_window: bool) -> anyhow::Result<Workload> {
        let content = Content::new(CLASSES[LARGE].bytes);
        let workload = Workload {
            server: server.clone(),
            counts: Counts::default(),
            content,
            has_window,
            idle: Default::default(),
        };
        let mut connection = Connection::open(server).await?;
        connection.bucket = UNVERSIONED.into();
        connection.make_bucket().await?;
        for (class, idle) in CLASSES.iter().zip(&workload.idle) {
            for number in 0..class.objects {
                let mut object = Object { number, writes: 0, version: String::new() };
                connection.bucket = class.bucket().into();
                workload.write(&mut connection, class, &mut object).await?;
                idle.borrow_mut().push(object);
            }
        }
        Ok(workload)
    }

    /// Checks that `server` has the current content of these clients' objects, and none of their deleted versions.
    /// Returns the number of objects checked. A peer is only asked for the replicated ones.
    pub async fn check_at(&self, server: &Server) -> anyhow::Result<usize> {
        let mut connection = Connection::open(server).await?;
        let mut checked = 0;
        for (class, idle) in CLASSES.iter().zip(&self.idle) {
            if !class.is_versioned && server.name != self.server.name {
                continue;
            }
            let mut objects = idle.take();
            for object in &mut objects {
                self.perform(&mut connection, Action::Get, class, object).await?;
                if class.is_versioned {
                    self.perform(&mut connection, Action::List, class, object).await?;
                }
            }
            checked += objects.len();
            idle.replace(objects);
        }
        Ok(checked)
    }

    fn prefix(&self, class: &Class, object: &Object) -> String {
        format!("{}/{}/{:05}/", self.server.name, class.name, object.number)
    }

    fn key(&self, class: &Class, object: &Object) -> String {
        let generation = if class.is_versioned { object.writes / WRITES_PER_KEY } else { 0 };
        format!("{}{generation:06}", self.prefix(class, object))
    }

    fn bytes(&self, class: &Class, object: &Object) -> bytes::Bytes {
        // A replicated version must not resemble an earlier one, or only a delta would be sent.
        if class.is_versioned {
            return noise((self.prefix(class, object), object.writes), class.bytes);
        }
        self.content.of(object.number as u64 + object.writes, class.bytes)
    }

    async fn write(&self, connection: &mut Connection, class: &Class, object: &mut Object) -> anyhow::Result<()> {
        let (key, bytes) = (self.key(class, object), self.bytes(class, object));
        if !class.is_versioned {
            return connection.put(&key, bytes).await;
        }
        object.version = if class.bytes > PART_BYTES {
            connection.put_in_parts(&key, bytes, PART_BYTES).await?
        } else {
            connection.put_version(&key, bytes).await?
        };
        Ok(())
    }

    async fn perform(
        &self,
        connection: &mut Connection,
        action: Action,
        class: &Class,
        object: &mut Object,
    ) -> anyhow::Result<()> {
        let key = self.key(class, object);
        let performing = async {
            if matches!(action, Action::Reconnect) {
                *connection = Connection::open(&self.server).await?;
            }
            connection.bucket = class.bucket().into();
            match action {
                Action::Get | Action::Reconnect => connection.get(&key, &self.bytes(class, object)).await?,
                Action::Replace => {
                    let previous = std::mem::take(&mut object.version);
                    object.writes += 1;
                    self.write(connection, class, object).await?;
                    if class.is_versioned {
                        connection.delete_version(&key, &previous).await?;
                        self.counts.deletes.update(|deletes| deletes + 1);
                    }
                }
                Action::List if class.is_versioned => {
                    let listed = connection.list_versions(&self.prefix(class, object)).await?;
                    ensure!(listed == [object.version.as_str()], "expected {}, found {listed:?}", object.version);
                }
                Action::List => {
                    // The small objects are the last in their bucket.
                    let expected = PAGE_KEYS.min(class.objects - 1 - object.number);
                    let listed = connection.list(&key).await?;
                    ensure!(listed == expected, "expected {expected} keys, found {listed}");
                }
            }
            anyhow::Ok(())
        };
        let result = tokio::time::timeout(TIMEOUT, performing).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.with_context(|| format!("{action:?} {}/{key}", class.bucket()))
    }
}

impl Class {
    fn bucket(&self) -> &'static str {
        if self.is_versioned { BUCKET } else { UNVERSIONED }
    }
}

impl Work for Workload {
    /// Performs the next operation of the mix. A failure is counted, and only ends the load if the site is unreachable.
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        let (action, class) = match operation(number) {
            // The window would keep tens of gigabytes of these.
            (Action::Replace, LARGE_VERSIONED | MULTIPART) if self.has_window => (Action::Replace, LARGE),
            operation => operation,
        };
        let mut object = {
            let mut idle = self.idle[class].borrow_mut();
            let random = BuildHasherDefault::<DefaultHasher>::default().hash_one(number) as usize;
            let Some(at) = random.checked_rem(idle.len()) else { return Ok(()) };
            idle.swap_remove(at)
        };
        match self.perform(connection, action, &CLASSES[class], &mut object).await {
            Ok(()) => {
                self.idle[class].borrow_mut().push(object);
                self.counts.operations.update(|operations| operations + 1);
            }
            Err(error) => {
                self.counts.failed.update(|failed| failed + 1);
                if self.counts.failures.borrow().len() < FAILURES_KEPT {
                    self.counts.failures.borrow_mut().push(format!("site {}: {error:#}", self.server.name));
                }
                *connection = Connection::open(&self.server).await?;
            }
        }
        Ok(())
    }
}

/// Returns the action and the class of the operation with this number.
fn operation(number: u64) -> (Action, usize) {
    let mut position = number % MIX_TOTAL * MIX_STRIDE % MIX_TOTAL;
    for (action, class, weight) in MIX {
        if position < weight {
            return (action, class);
        }
        position -= weight;
    }
    unreachable!("the weights add up to MIX_TOTAL")
}
