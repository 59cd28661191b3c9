-- Reads of all of a node's shards in one statement, which pass no messages that were deleted long ago.
-- Nodes of 0.7.0 and earlier do not call any of it, and the trigger changes none of their rows.
--
-- While a long transaction blocks the vacuum, the indexes keep the entries of deleted messages. So an owner keeps a *floor* for
-- each shard, which is a time before which the shard has no message, and reads a key's messages from there.
--
-- A message is dated before its commit, and nothing bounds how late that comes. The *horizon* is a second that trails the clock,
-- and no floor passes it. A message that is inserted with an earlier date changes the *epoch*, and a floor holds only in the
-- epoch in which it was found. Both are sequences, because others must see a change of either before its transaction ends.

INSERT INTO durable_migrations VALUES (7) ON CONFLICT DO NOTHING;

-- Every sender uses the sequences, also one with only the rights of an earlier version, and `pg_dump` reads them. A needless change
-- of the epoch only costs time.
CREATE SEQUENCE IF NOT EXISTS durable_horizon MINVALUE 0;
GRANT SELECT ON durable_horizon TO PUBLIC;
CREATE SEQUENCE IF NOT EXISTS durable_late_inserts;
GRANT SELECT, USAGE ON durable_late_inserts TO PUBLIC;

-- Until its transaction ends, each insert holds an advisory lock whose number has a second that none of its messages precedes.
-- The lock comes before the last look at the horizon, so whoever raises that either sees the lock or is seen.
CREATE OR REPLACE FUNCTION durable_guard_floors() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    _earliest bigint;
    _horizon oid;
    _late_inserts oid;
    _second bigint;
BEGIN
    -- The sender's search_path may lack the schema.
    SELECT (SELECT min(due) FROM inserted),
            (SELECT oid FROM pg_class WHERE relname = 'durable_horizon' AND relnamespace = messages.relnamespace),
            (SELECT oid FROM pg_class WHERE relname = 'durable_late_inserts' AND relnamespace = messages.relnamespace)
        INTO _earliest, _horizon, _late_inserts FROM pg_class messages WHERE oid = TG_RELID;
    -- Without the sequences or these rights there is no epoch, and so no floor to guard.
    IF _earliest IS NOT NULL AND has_sequence_privilege(_horizon, 'SELECT') AND has_sequence_privilege(_late_inserts, 'USAGE') THEN
        _second := coalesce(pg_sequence_last_value(_horizon), 0);
        -- The upper half of the number is "dura" in ASCII.
        PERFORM pg_advisory_xact_lock_shared(x'6475726100000000'::bigint + CASE WHEN _earliest < 1000 * _second THEN 0 ELSE _second END);
        IF _earliest < 1000 * pg_sequence_last_value(_horizon) THEN PERFORM nextval(_late_inserts); END IF;
    END IF;
    RETURN NULL;
END $$;

-- The epoch, or NULL unless the trigger works for every sender. It also changes with anything that may have hidden a late insert:
-- another server, a restart, or a change of the trigger, its function, the sequences or their rights.
CREATE OR REPLACE FUNCTION durable_floor_epoch() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN
    RETURN (
        SELECT hashtextextended(concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), guard.xmin, code.xmin, horizon.xmin,
            late.xmin, pg_sequence_last_value(late.oid)), 0)
        FROM pg_trigger guard, pg_class messages,
            LATERAL (SELECT xmin FROM pg_proc WHERE oid = tgfoid LIMIT 1) AS code,
            LATERAL (SELECT oid, xmin FROM pg_class WHERE relname = 'durable_horizon' AND relnamespace = messages.relnamespace LIMIT 1) AS horizon,
            LATERAL (SELECT oid, xmin FROM pg_class WHERE relname = 'durable_late_inserts' AND relnamespace = messages.relnamespace LIMIT 1) AS late
        WHERE messages.oid = 'durable_messages'::regclass AND tgrelid = 'durable_messages'::regclass
            AND tgname = 'durable_guard_floors' AND tgenabled IN ('O', 'A') AND has_sequence_privilege('public', horizon.oid, 'SELECT')
            AND has_sequence_privilege('public', late.oid, 'USAGE'));
END $$;

-- Raises the horizon, and returns a time that no insert under way or to come precedes without changing the epoch. It returns NULL
-- instead of waiting. It runs as its owner, so that no other user needs the right to set the horizon, and it reads no table of theirs.
CREATE OR REPLACE FUNCTION durable_floor_bound(_messages regclass) RETURNS bigint LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    _schema oid := (SELECT relnamespace FROM pg_class WHERE oid = _messages);
    _horizon oid := (SELECT oid FROM pg_class WHERE relname = 'durable_horizon' AND relnamespace = _schema);
    _second bigint;
BEGIN
    -- Only one transaction at a time changes the horizon.
    IF pg_sequence_last_value(_horizon) IS DISTINCT FROM floor(extract(epoch FROM clock_timestamp())) - 5
        AND pg_try_advisory_xact_lock(x'64757261'::int, _horizon::int)
    THEN
        -- A commit that takes longer has been given up by its sender.
        _second := floor(extract(epoch FROM clock_timestamp())) - 5;
        -- The clock has been set back, and every insert would count as late until it had caught up.
        IF pg_sequence_last_value(_horizon) > _second THEN
            PERFORM nextval(oid) FROM pg_class WHERE relname = 'durable_late_inserts' AND relnamespace = _schema;
        END IF;
    ELSIF pg_try_advisory_xact_lock_shared(x'64757261'::int, _horizon::int) THEN
        _second := coalesce(pg_sequence_last_value(_horizon), 0);
    ELSE
        RETURN NULL;
    END IF;
    -- An unchanged horizon is written too. The commit then flushes the log, so a crash takes back neither it nor the epoch.
    PERFORM setval(_horizon, _second);
    RETURN 1000 * least(_second, (
        SELECT min(objid::bigint) FROM pg_locks WHERE locktype = 'advisory' AND classid = x'64757261'::int::oid AND objsubid = 1
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())));
EXCEPTION WHEN insufficient_privilege OR read_only_sql_transaction THEN RETURN NULL;
END $$;

-- As `durable_due_within`, with a floor and its epoch for each scan. The floors of the scans in `_renewed` are raised first, and
-- returned with `_epoch` unless that is NULL. The scans of a shard ignore its floor, so they also find a row that the trigger has
-- not seen, such as one that an operator has updated.
CREATE OR REPLACE PROCEDURE durable_due_from_floors(
    _group int, _shards int[], _after_dues bigint[], _after_ids bytea[], _only_keys bytea[], _limits int[], _reaches int[],
    _earlier_from bigint[], _timers bigint, _plain bigint, _skipped bytea[], _bytes_max bigint[],
    _renewed int[], _epochs bigint[], INOUT _floors bigint[],
    INOUT _epoch bigint, INOUT _heads bigint[], INOUT _is_by_key boolean, INOUT _scans int[], INOUT _kinds int[],
    INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[], INOUT _failures int[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$
DECLARE
    _bound bigint;
    _scan int;
    _floor bigint;
BEGIN
    _heads := durable_heads(_group, _shards);
    _is_by_key := durable_has_index();
    SET LOCAL enable_sort = off;
    -- Each of the three steps must see what has happened during the one before, which a stricter isolation would hide.
    IF _is_by_key AND cardinality(_renewed) > 0 AND current_setting('transaction_isolation') = 'read committed' THEN
        _epoch := durable_floor_epoch();
        IF _epoch IS NOT NULL THEN _bound := durable_floor_bound('durable_messages'); END IF;
    END IF;
    IF _bound IS NULL THEN
        _epoch := NULL;
    ELSE
        FOREACH _scan IN ARRAY _renewed LOOP
            _floor := CASE WHEN _epochs[_scan] = _epoch THEN _floors[_scan] ELSE 0 END;
            _floors[_scan] := coalesce((
                SELECT due FROM durable_messages WHERE group_id = _group AND shard = _shards[_scan] AND due >= _floor AND due < _bound
                ORDER BY due LIMIT 1), greatest(_floor, _bound));
            _epochs[_scan] := _epoch;
        END LOOP;
    END IF;
    -- The kinds are 0 for a message, 1 for the position at which a scan has reached its bound, and 2 for an earlier message of a key.
    WITH scan AS (
        -- The epoch is read after this statement has taken its snapshot, so it has changed for each late message in that.
        SELECT *, CASE WHEN last_floor > 0 AND epoch = (SELECT durable_floor_epoch()) THEN last_floor ELSE 0 END AS floor
        FROM ROWS FROM (
            unnest(_shards), unnest(_after_dues), unnest(_after_ids), unnest(_only_keys), unnest(_limits), unnest(_reaches),
            unnest(_earlier_from), unnest(_bytes_max), unnest(_floors), unnest(_epochs)
        ) WITH ORDINALITY AS s (shard, after_due, after_id, only_key, rows_max, reach, earlier_from, bytes_max, last_floor, epoch, n)
    ), found AS (
        SELECT n, after_due, after_id, CASE WHEN earlier_from IS NOT NULL THEN greatest(earlier_from, floor) END AS earlier_from, m.*
        FROM scan, LATERAL (
            SELECT *, sum(length(body)) FILTER (WHERE is_wanted) OVER (ORDER BY due, id ROWS UNBOUNDED PRECEDING) AS bytes FROM (
                SELECT due, id, key, failures, body, row_number() OVER (ORDER BY due, id) = reach AS is_last,
                    due <= durable_now(id, _timers, _plain) AND (NOT _is_by_key OR key <> ALL (_skipped)) AS is_wanted
                FROM durable_messages
                WHERE group_id = _group AND shard = scan.shard AND (due, id) > (after_due, after_id) AND due <= greatest(_timers, _plain)
                ORDER BY due, id LIMIT reach) AS seen
            WHERE is_wanted OR is_last ORDER BY due, id LIMIT rows_max) AS m
        WHERE (only_key IS NULL OR NOT _is_by_key)
            AND (bytes_max IS NULL OR coalesce(bytes, 0) - CASE WHEN is_wanted THEN length(body) ELSE 0 END < bytes_max)
    )
    SELECT array_agg(n::int), array_agg(kind), array_agg(due), array_agg(id), array_agg(key), array_agg(failures), array_agg(body)
        INTO _scans, _kinds, _dues, _ids, _keys, _failures, _bodies
        FROM (
            SELECT n, 0, due, id, key, failures, body FROM found WHERE is_wanted
            UNION ALL SELECT n, 1, due, id, key, 0, ''::bytea FROM found WHERE is_last
            UNION ALL SELECT n, 2, e.due, e.id, k.key, 0, ''::bytea
                FROM (
                    SELECT DISTINCT n, key, earlier_from, after_due, after_id FROM found
                    WHERE _is_by_key AND is_wanted AND earlier_from IS NOT NULL
                ) AS k, LATERAL (
                    SELECT due, id FROM durable_messages
                    WHERE key = k.key AND key >= '' AND group_id = _group AND due >= earlier_from AND due <= after_due
                        AND (due < after_due OR id <= after_id) AND due <= durable_now(id, _timers, _plain)
                    ORDER BY due, id LIMIT 128) AS e
            UNION ALL SELECT n, 0, due, id, key, failures, body
                FROM scan, LATERAL (
                    SELECT due, id, key, failures, body, sum(length(body)) OVER (ORDER BY due, id ROWS UNBOUNDED PRECEDING) AS bytes
                    FROM durable_messages
                    WHERE key = only_key AND key >= '' AND group_id = _group
                        AND (due, id) > (greatest(after_due, floor - 1), CASE WHEN floor - 1 > after_due THEN '' ELSE after_id END)
                        AND due <= greatest(_timers, _plain) AND due <= durable_now(id, _timers, _plain)
                    ORDER BY due, id LIMIT rows_max) AS m
                WHERE _is_by_key AND only_key IS NOT NULL AND (bytes_max IS NULL OR bytes - length(body) < bytes_max)
        ) AS r (n, kind, due, id, key, failures, body);
    IF _epoch IS NULL THEN _floors := NULL; END IF;
    -- A former primary can hold a message whose commit never counted. This lock blocks no commit, but it is logged, so
    -- the answer waits for the synchronous standbys, and a former primary has none.
    IF 0 = ANY (_kinds) AND current_setting('synchronous_standby_names') <> '' THEN
        PERFORM FROM durable_shards WHERE group_id = _group AND shard = _shards[1] FOR KEY SHARE;
    ELSE
        -- A floor holds only on this server, so a raised horizon need not reach a standby.
        SET LOCAL synchronous_commit = local;
    END IF;
    COMMIT;
END $$;

-- Adding the trigger waits for the table's writers, and needs a right on it. Nothing but speed depends on the trigger, so neither
-- must stop an upgrade. A start that does not find it runs this block again.
DO $trigger$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'durable_messages'::regclass AND tgname = 'durable_guard_floors') THEN
        CREATE TRIGGER durable_guard_floors AFTER INSERT ON durable_messages REFERENCING NEW TABLE AS inserted
            FOR EACH STATEMENT EXECUTE FUNCTION durable_guard_floors();
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'durable_messages lacks its trigger (%): have its owner run the end of 0007_floors.sql', SQLERRM;
END $trigger$;
