-- Finds a named timer without passing the other messages of its key. Nodes of 0.8.0 and earlier ignore it.

-- The id of a named timer begins with a 5, and that of any other message with less, so those get no entry. A comparison costs their
-- writes less than `substr` does. The `+` keeps a statement that repeats the condition from taking it for the start of its range.
CREATE INDEX IF NOT EXISTS durable_messages_by_name ON durable_messages (group_id, id) WHERE +id >= x'05';
INSERT OR IGNORE INTO durable_migrations VALUES (6);
