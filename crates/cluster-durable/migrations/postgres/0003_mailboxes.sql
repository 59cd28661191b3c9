-- Reads with bounds, messages by their key, and one poll for all groups. Nodes of 0.5.0 ignore all of it.

INSERT INTO durable_migrations VALUES (3) ON CONFLICT DO NOTHING;

-- Building the index stops all commits, so a large table is left to the operator, whom health tells. Its condition is
-- always true, and keeps the planner from choosing it for any statement that does not repeat the condition.
DO $index$ BEGIN
    IF pg_relation_size('durable_messages') < 32 * 1024 * 1024 THEN
        CREATE INDEX IF NOT EXISTS durable_messages_by_key ON durable_messages (key, group_id, due, id) WHERE key >= '';
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN NULL;
END $index$;

CREATE OR REPLACE FUNCTION durable_has_index() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN
    RETURN EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('durable_messages_by_key') AND indisvalid);
END $$;

-- The time for a message with this id. That of a plain message begins with a 3.
CREATE OR REPLACE FUNCTION durable_now(_id bytea, _timers bigint, _plain bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN substr(_id, 1, 1) = decode('03', 'hex') THEN _plain ELSE _timers END
$$;

-- The reads are procedures, because poolers send a SELECT to a standby, and a CALL to the primary.
CREATE OR REPLACE PROCEDURE durable_read_within(
    _group int, _shards int[], _is_state boolean[], _names bytea[], _len_max int,
    INOUT _heads bigint[], INOUT _lengths int[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$ BEGIN
    _heads := durable_heads(_group, _shards);
    SELECT array_agg(octet_length(body)), array_agg(CASE WHEN octet_length(body) <= _len_max THEN body END)
        INTO _lengths, _bodies
        FROM (
            SELECT CASE WHEN is_state
                THEN (SELECT body FROM durable_states WHERE key = name AND group_id = _group)
                -- `+ 0` rules out the index by expiry, which looks as cheap while the table is empty.
                ELSE (SELECT body FROM durable_receipts WHERE id = name AND group_id + 0 = _group) END AS body
            FROM unnest(_is_state, _names) WITH ORDINALITY AS r (is_state, name, n) ORDER BY n OFFSET 0) AS found;
    COMMIT;
END $$;

-- The rows of one scan of a shard. Their kinds are 0 for a message, 1 for the place at which the scan has reached its
-- bound, and 2 for an earlier message of one of its keys.
CREATE OR REPLACE FUNCTION durable_due_in_shard(
    _group int, _shard int, _due bigint, _id bytea, _limit int, _reach int, _earlier_from bigint,
    _timers bigint, _plain bigint, _skipped bytea[]
) RETURNS TABLE (kind int, due bigint, id bytea, key bytea, failures int, body bytea) LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
    RETURN QUERY WITH found AS (
        SELECT * FROM (
            SELECT due, id, key, failures, body, row_number() OVER (ORDER BY due, id) = _reach AS is_last,
                due <= durable_now(id, _timers, _plain) AND key <> ALL (_skipped) AS is_wanted
            FROM durable_messages
            WHERE group_id = _group AND shard = _shard AND (due, id) > (_due, _id) AND due <= greatest(_timers, _plain)
            ORDER BY due, id LIMIT _reach) AS seen
        WHERE is_wanted OR is_last ORDER BY due, id LIMIT _limit)
    SELECT 0, due, id, key, failures, body FROM found WHERE is_wanted
    UNION ALL SELECT 1, due, id, key, 0, ''::bytea FROM found WHERE is_last
    UNION ALL SELECT 2, e.due, e.id, k.key, 0, ''::bytea
        FROM (SELECT DISTINCT key FROM found WHERE is_wanted AND _earlier_from IS NOT NULL) AS k, LATERAL (
            SELECT due, id FROM durable_messages
            WHERE key = k.key AND key >= '' AND group_id = _group AND due >= _earlier_from AND due <= _due
                AND (due < _due OR id <= _id) AND due <= durable_now(id, _timers, _plain)
            ORDER BY due, id LIMIT 128) AS e;
END $$;

CREATE OR REPLACE FUNCTION durable_due_rows(
    _group int, _shards int[], _dues bigint[], _ids bytea[], _keys bytea[], _limits int[], _reaches int[],
    _earlier_from bigint[], _timers bigint, _plain bigint, _skipped bytea[], _is_by_key boolean
) RETURNS TABLE (scan int, kind int, due bigint, id bytea, key bytea, failures int, body bytea) LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
    FOR i IN 1 .. cardinality(_shards) LOOP
        IF _is_by_key AND _keys[i] IS NOT NULL THEN
            RETURN QUERY SELECT i, 0, due, id, key, failures, body FROM durable_messages
                WHERE key = _keys[i] AND key >= '' AND group_id = _group AND (due, id) > (_dues[i], _ids[i])
                    AND due <= greatest(_timers, _plain) AND due <= durable_now(id, _timers, _plain)
                ORDER BY due, id LIMIT _limits[i];
        ELSE
            RETURN QUERY SELECT i, * FROM durable_due_in_shard(
                _group, _shards[i], _dues[i], _ids[i], _limits[i], _reaches[i], CASE WHEN _is_by_key THEN _earlier_from[i] END,
                _timers, _plain, CASE WHEN _is_by_key THEN _skipped ELSE '{}' END);
        END IF;
    END LOOP;
END $$;

CREATE OR REPLACE PROCEDURE durable_due_pages(
    _group int, _shards int[], _after_dues bigint[], _after_ids bytea[], _only_keys bytea[], _limits int[], _reaches int[],
    _earlier_from bigint[], _timers bigint, _plain bigint, _skipped bytea[],
    INOUT _heads bigint[], INOUT _is_by_key boolean, INOUT _scans int[], INOUT _kinds int[], INOUT _dues bigint[],
    INOUT _ids bytea[], INOUT _keys bytea[], INOUT _failures int[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$ BEGIN
    _heads := durable_heads(_group, _shards);
    _is_by_key := durable_has_index();
    SELECT array_agg(scan), array_agg(kind), array_agg(due), array_agg(id), array_agg(key), array_agg(failures), array_agg(body)
        INTO _scans, _kinds, _dues, _ids, _keys, _failures, _bodies
        FROM durable_due_rows(
            _group, _shards, _after_dues, _after_ids, _only_keys, _limits, _reaches, _earlier_from, _timers, _plain, _skipped,
            _is_by_key);
    -- A former primary can hold a message whose commit never counted. This lock blocks no commit, but it is logged, so
    -- the answer waits for the synchronous standbys, and a former primary has none.
    IF 0 = ANY (_kinds) AND current_setting('synchronous_standby_names') <> '' THEN
        PERFORM FROM durable_shards WHERE group_id = _group AND shard = _shards[1] FOR KEY SHARE;
    END IF;
    COMMIT;
END $$;

-- What keeps the vacuum from removing deleted messages, if there are many of those.
CREATE OR REPLACE FUNCTION durable_oldest_snapshot() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
    IF pg_stat_get_dead_tuples('durable_messages'::regclass) < 100000 THEN RETURN NULL; END IF;
    RETURN (
        SELECT format('%s, since transaction %s', holder, since) FROM (
            SELECT 'the process ' || pid, unnest(ARRAY[backend_xmin, backend_xid]) FROM pg_stat_activity
                WHERE usesysid IS NOT NULL AND pid <> pg_backend_pid() AND coalesce(datname = current_database(), true)
            UNION ALL SELECT 'the replication slot ' || slot_name, xmin FROM pg_replication_slots
            UNION ALL SELECT 'a prepared transaction', transaction FROM pg_prepared_xacts WHERE database = current_database()
        ) AS holders (holder, since)
        WHERE since IS NOT NULL ORDER BY age(since) DESC, holder LIMIT 1);
EXCEPTION WHEN insufficient_privilege THEN RETURN NULL;
END $$;

CREATE OR REPLACE PROCEDURE durable_due_first(
    _inspects boolean, _groups int[], _shards int[], _after_dues bigint[], _after_ids bytea[], _timers bigint, _plain bigint,
    INOUT _found int[], INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[], INOUT _clock bigint,
    INOUT _has_index boolean, INOUT _oldest text
) LANGUAGE plpgsql AS $$ BEGIN
    PERFORM durable_heads(0, '{}');
    SELECT array_agg(n::int), array_agg(m.due), array_agg(m.id), array_agg(m.key) INTO _found, _dues, _ids, _keys
        FROM unnest(_groups, _shards, _after_dues, _after_ids) WITH ORDINALITY AS r (group_id, shard, due, id, n), LATERAL (
            SELECT due, id, key FROM durable_messages
            WHERE group_id = r.group_id AND shard = r.shard AND (due, id) > (r.due, r.id)
                AND due <= greatest(_timers, _plain) AND due <= durable_now(id, _timers, _plain)
            ORDER BY due, id LIMIT 1) AS m;
    IF _inspects THEN
        _has_index := durable_has_index();
        _oldest := durable_oldest_snapshot();
    END IF;
    _clock := floor(extract(epoch FROM clock_timestamp()) * 1000);
    COMMIT;
END $$;
