-- The tables of 0.5.0.

CREATE TABLE IF NOT EXISTS durable_format (version INTEGER NOT NULL) STRICT;
INSERT INTO durable_format SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM durable_format);

CREATE TABLE IF NOT EXISTS durable_groups (
    id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, shards INTEGER NOT NULL, origin INTEGER NOT NULL
) STRICT;

CREATE TABLE IF NOT EXISTS durable_shards (
    group_id INTEGER, shard INTEGER,
    token INTEGER NOT NULL, sequence INTEGER NOT NULL, clock INTEGER NOT NULL,
    PRIMARY KEY (group_id, shard)
) STRICT, WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS durable_states (
    group_id INTEGER, key TEXT, body BLOB NOT NULL,
    PRIMARY KEY (group_id, key)
) STRICT;

CREATE TABLE IF NOT EXISTS durable_receipts (
    group_id INTEGER, id BLOB, shard INTEGER NOT NULL, expires INTEGER NOT NULL, body BLOB NOT NULL,
    PRIMARY KEY (group_id, id)
) STRICT;
CREATE INDEX IF NOT EXISTS durable_receipts_by_expiry ON durable_receipts (group_id, shard, expires);

CREATE TABLE IF NOT EXISTS durable_messages (
    group_id INTEGER, shard INTEGER, due INTEGER, id BLOB,
    key TEXT NOT NULL, failures INTEGER NOT NULL, body BLOB NOT NULL,
    PRIMARY KEY (group_id, shard, due, id)
) STRICT;
