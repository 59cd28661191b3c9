-- The record of migrations, and the heads with which a read proves where it comes from. Nodes of 0.5.0 ignore all of it.

CREATE TABLE IF NOT EXISTS durable_migrations (number int PRIMARY KEY);
GRANT SELECT ON durable_migrations TO PUBLIC;
INSERT INTO durable_migrations VALUES (1), (2) ON CONFLICT DO NOTHING;

-- Three numbers for each shard. A read takes them first, so its rows are no older.
CREATE OR REPLACE FUNCTION durable_heads(_group int, _shards int[]) RETURNS bigint[] LANGUAGE plpgsql AS $$ BEGIN
    PERFORM durable_begin();
    IF pg_is_in_recovery() THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'a read has reached a standby';
    END IF;
    RETURN ARRAY (
        SELECT number FROM unnest(_shards) WITH ORDINALITY AS r (shard, n),
            LATERAL (SELECT token, sequence, clock FROM durable_shards WHERE group_id = _group AND shard = r.shard LIMIT 1) AS h,
            unnest(ARRAY[token, sequence, clock]) WITH ORDINALITY AS part (number, i)
        ORDER BY n, i);
END $$;
