-- The store as the arbiter of groups. Nodes of 0.5.0 ignore all of it, but cannot serve such a group.

CREATE TABLE IF NOT EXISTS durable_nodes (
    id INTEGER PRIMARY KEY, name TEXT NOT NULL, since INTEGER NOT NULL, beat INTEGER NOT NULL, body BLOB NOT NULL
) STRICT;

CREATE TABLE IF NOT EXISTS durable_revision (id INTEGER PRIMARY KEY, revision INTEGER NOT NULL) STRICT;

CREATE TABLE IF NOT EXISTS durable_owners (
    group_id INTEGER, shard INTEGER, node INTEGER, token INTEGER NOT NULL,
    PRIMARY KEY (group_id, shard)
) STRICT, WITHOUT ROWID;

CREATE TRIGGER IF NOT EXISTS durable_check_fence AFTER UPDATE OF token ON durable_shards
WHEN NEW.token <> OLD.token
    AND EXISTS (SELECT 1 FROM durable_owners WHERE group_id = NEW.group_id AND shard = NEW.shard AND token <> NEW.token)
BEGIN
    SELECT RAISE(ABORT, 'the store is the arbiter of this group, and has not given this node the shard: either this node asks voters, or another has claimed the shard since');
END;

INSERT OR IGNORE INTO durable_migrations VALUES (4);
