-- One catalog per bucket of an external store. store is NULL while the catalog is being removed.
-- head: the last change feed position. revision: the number of changes so far.
CREATE TABLE catalog (
    id                BIGINT PRIMARY KEY,
    store             TEXT,
    bucket            TEXT NOT NULL,
    created_millis    BIGINT NOT NULL,
    head              BIGINT NOT NULL DEFAULT 0,
    revision          BIGINT NOT NULL DEFAULT 0,
    UNIQUE (store, bucket)
);

-- One row per version. sequence: its change feed position, or 0 if it has none.
CREATE TABLE catalog_row (
    catalog           BIGINT NOT NULL,
    key               BYTEA NOT NULL,
    version_id        BYTEA NOT NULL,
    sequence          BIGINT NOT NULL,
    revision          BIGINT NOT NULL,
    data              BYTEA NOT NULL,
    PRIMARY KEY (catalog, key, version_id)
);
CREATE INDEX catalog_feed ON catalog_row (catalog, sequence) WHERE sequence > 0;

-- The state of scans and of change feed consumers, as JSON.
CREATE TABLE catalog_note (
    catalog           BIGINT NOT NULL REFERENCES catalog (id) ON DELETE CASCADE,
    name              TEXT NOT NULL,
    value             TEXT NOT NULL,
    PRIMARY KEY (catalog, name)
);

-- Which process may change a key. The empty key is the lease of the bucket's scanner.
CREATE TABLE catalog_lease (
    catalog           BIGINT NOT NULL REFERENCES catalog (id) ON DELETE CASCADE,
    key               BYTEA NOT NULL,
    holder            TEXT NOT NULL,
    until_millis      BIGINT NOT NULL,
    PRIMARY KEY (catalog, key)
);
