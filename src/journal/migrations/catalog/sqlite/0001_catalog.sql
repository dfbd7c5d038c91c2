-- One catalog per bucket of an external store. store is NULL while the catalog is being removed.
-- head: the last change feed position. revision: the number of changes so far.
CREATE TABLE catalog (
    id                INTEGER PRIMARY KEY,
    store             TEXT,
    bucket            TEXT NOT NULL,
    created_millis    INTEGER NOT NULL,
    head              INTEGER NOT NULL DEFAULT 0,
    revision          INTEGER NOT NULL DEFAULT 0,
    UNIQUE (store, bucket)
) STRICT, WITHOUT ROWID;

-- One row per version. sequence: its change feed position, or 0 if it has none.
CREATE TABLE catalog_row (
    catalog           INTEGER NOT NULL,
    key               BLOB NOT NULL,
    version_id        BLOB NOT NULL,
    sequence          INTEGER NOT NULL,
    revision          INTEGER NOT NULL,
    data              BLOB NOT NULL,
    PRIMARY KEY (catalog, key, version_id)
) STRICT, WITHOUT ROWID;
CREATE INDEX catalog_feed ON catalog_row (catalog, sequence) WHERE sequence > 0;

-- The state of scans and of change feed consumers, as JSON.
CREATE TABLE catalog_note (
    catalog           INTEGER NOT NULL REFERENCES catalog (id) ON DELETE CASCADE,
    name              TEXT NOT NULL,
    value             TEXT NOT NULL,
    PRIMARY KEY (catalog, name)
) STRICT, WITHOUT ROWID;

-- Which process may change a key. The empty key is the lease of the bucket's scanner.
CREATE TABLE catalog_lease (
    catalog           INTEGER NOT NULL REFERENCES catalog (id) ON DELETE CASCADE,
    key               BLOB NOT NULL,
    holder            TEXT NOT NULL,
    until_millis      INTEGER NOT NULL,
    PRIMARY KEY (catalog, key)
) STRICT, WITHOUT ROWID;
