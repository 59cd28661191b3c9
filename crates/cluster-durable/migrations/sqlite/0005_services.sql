-- The versions above 1 in which a group has been written. Nodes of 0.5.0 ignore them.

CREATE TABLE IF NOT EXISTS durable_versions (
    group_id INTEGER, version INTEGER,
    PRIMARY KEY (group_id, version)
) STRICT, WITHOUT ROWID;

INSERT OR IGNORE INTO durable_migrations VALUES (5);
