-- Finds a named timer without passing the other messages of its key. Nodes of 0.8.0 and earlier ignore it.

-- Only the id of a named timer begins with a 5, so other messages get no entry.
CREATE INDEX IF NOT EXISTS durable_messages_by_name ON durable_messages (group_id, id) WHERE substr(id, 1, 1) = x'05';
INSERT OR IGNORE INTO durable_migrations VALUES (6);
