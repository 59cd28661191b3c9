-- The record of migrations. Nodes of 0.5.0 ignore it.

CREATE TABLE IF NOT EXISTS durable_migrations (number INTEGER PRIMARY KEY) STRICT;
INSERT OR IGNORE INTO durable_migrations VALUES (1), (2);
