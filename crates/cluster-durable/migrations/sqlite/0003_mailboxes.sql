-- Finds the messages of a key. Nodes of 0.5.0 ignore it.

CREATE INDEX IF NOT EXISTS durable_messages_by_key ON durable_messages (key, group_id, due, id);
INSERT OR IGNORE INTO durable_migrations VALUES (3);
