-- The record of migrations, and reads that prove where they come from. Nodes of 0.5.0 ignore all of it.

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

-- The reads are procedures, because poolers send a SELECT to a standby, and a CALL to the primary.
CREATE OR REPLACE PROCEDURE durable_read_proven(
    _group int, _shards int[], _is_state boolean[], _names bytea[], INOUT _heads bigint[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$ BEGIN
    _heads := durable_heads(_group, _shards);
    _bodies := durable_read(_group, _is_state, _names);
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE durable_due_proven(
    _group int, _after_shards int[], _after_dues bigint[], _after_ids bytea[], _now bigint, _limit int,
    INOUT _heads bigint[], INOUT _shards int[], INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[],
    INOUT _failures int[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$ BEGIN
    _heads := durable_heads(_group, _after_shards);
    SELECT array_agg(shard), array_agg(due), array_agg(id), array_agg(key), array_agg(failures), array_agg(body)
        INTO _shards, _dues, _ids, _keys, _failures, _bodies
        FROM durable_due(_group, _after_shards, _after_dues, _after_ids, _now, _limit);
    -- A former primary can hold a message whose commit never counted. This lock blocks no commit, but it is logged, so
    -- the answer waits for the synchronous standbys, and a former primary has none.
    IF _shards IS NOT NULL THEN
        PERFORM FROM durable_shards WHERE group_id = _group AND shard = _shards[1] FOR KEY SHARE;
    END IF;
    COMMIT;
END $$;
