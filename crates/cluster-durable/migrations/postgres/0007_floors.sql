-- Reads of all of a node's shards in one statement, which pass no messages that were deleted long ago, and calls that fail if row
-- security hides their rows.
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

-- Row security hides rows without an error, so a read would take a key for new, and a delete would leave its row. This fails unless
-- the user is exempt on each of these tables, or has a permissive policy for each command that nodes need there.
CREATE OR REPLACE FUNCTION durable_check_policies(VARIADIC _tables text[]) RETURNS boolean LANGUAGE plpgsql
SET lock_timeout = '2s' AS $$
DECLARE
    _table text;
    _is_heartbeat boolean := 'durable_nodes' = ANY (_tables);
    _closed text[];
BEGIN
    FOREACH _table IN ARRAY _tables LOOP
        -- This takes a lock that a change of row security or of a policy waits for, so the answer holds for the whole transaction.
        EXECUTE format('SELECT FROM %I WHERE false', _table);
        CONTINUE WHEN NOT row_security_active(_table);
        _closed := _closed || ARRAY (
            SELECT format(
                'row-level security closes table %s to %s: add a policy for %I, as with `CREATE POLICY %I ON %I.%1$s TO %3$I USING (true)`',
                _table, string_agg(command, ', '), current_user, 'durable_' || current_user, current_schema())
            FROM (VALUES
                ('SELECT', 'r', true),
                ('INSERT', 'a', _is_heartbeat OR _table <> 'durable_owners'),
                ('UPDATE', 'w', _is_heartbeat OR _table IN ('durable_shards', 'durable_states')),
                ('DELETE', 'd', _table IN ('durable_states', 'durable_receipts', 'durable_messages', 'durable_nodes'))
            ) AS commands (command, code, is_needed)
            WHERE is_needed AND NOT EXISTS (
                SELECT FROM pg_policy, unnest(polroles) AS grantee
                WHERE polrelid = _table::regclass AND polpermissive AND polcmd::text IN (code, '*')
                    -- A policy without USING admits no row that exists.
                    AND (polqual IS NOT NULL OR code = 'a' AND polwithcheck IS NOT NULL)
                    AND CASE grantee WHEN 0 THEN true ELSE pg_has_role(grantee, 'USAGE') END)
            HAVING count(*) > 0);
    END LOOP;
    IF cardinality(_closed) > 0 THEN RAISE insufficient_privilege USING MESSAGE = array_to_string(_closed, '; '); END IF;
    RETURN true;
END $$;

-- As `durable_read_within`, but a row that row security hides is an error.
CREATE OR REPLACE PROCEDURE durable_read_checked(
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
    IF array_position(_lengths, NULL) IS NOT NULL
        AND (row_security_active('durable_states'::regclass) OR row_security_active('durable_receipts'::regclass))
    THEN
        PERFORM durable_check_policies('durable_states', 'durable_receipts');
    END IF;
    COMMIT;
END $$;

-- As `durable_commit_indexed`, but a row that row security hides from a delete is an error. An insert fails by itself.
CREATE OR REPLACE PROCEDURE durable_commit_checked(
    _group int, _shards int[], _tokens bigint[], _expected bigint[], _sequences bigint[], _clocks bigint[], _versions bigint[],
    _state_of int[], _state_keys bytea[], _state_bodies bytea[],
    _receipt_of int[], _receipt_expires bigint[], _receipt_ids bytea[], _receipt_bodies bytea[],
    _consumed_of int[], _consumed_dues bigint[], _consumed_ids bytea[],
    _withdrawn_of int[], _withdrawn_keys bytea[], _withdrawn_prefixes bytea[], _withdrawn_pointers bytea[],
    _sent_of int[], _sent_groups int[], _sent_shards int[], _sent_dues bigint[], _sent_ids bytea[], _sent_keys bytea[],
    _sent_failures int[], _sent_bodies bytea[],
    _receivers bigint[],
    INOUT _heads bigint[]
) LANGUAGE plpgsql AS $$
DECLARE
    _applies boolean[];
    _head bigint[];
    _row record;
    _version bigint := 1;
    _has_index boolean;
    -- The receipts that this call may still empty. The sweep does the rest.
    _blanks_left int := 2000;
    _may_have_missed boolean := cardinality(_withdrawn_of) > 0;
BEGIN
    PERFORM durable_begin();
    -- Each receiving group has three numbers: its id, its shards and its origin.
    FOR n IN 1 .. cardinality(_receivers) BY 3 LOOP
        PERFORM FROM durable_groups WHERE id = _receivers[n] AND shards = _receivers[n + 1] AND origin = _receivers[n + 2];
        IF NOT FOUND THEN RAISE 'the group that a message is for is no longer in the store'; END IF;
    END LOOP;
    -- In ascending order, so that two batches cannot deadlock.
    FOR i IN 1 .. cardinality(_shards) LOOP
        UPDATE durable_shards SET sequence = _sequences[i], clock = _clocks[i]
            WHERE group_id = _group AND shard = _shards[i] AND token = _tokens[i] AND sequence = _expected[i];
        _applies[i] := FOUND;
        IF FOUND THEN
            _head := ARRAY[_tokens[i], _sequences[i], _clocks[i]];
            _version := greatest(_version, _versions[i]);
        ELSE
            -- A write, so that a repeat waits for the standbys that its first attempt may not have reached.
            UPDATE durable_shards SET token = token WHERE group_id = _group AND shard = _shards[i]
                RETURNING ARRAY[token, sequence, clock] INTO STRICT _head;
        END IF;
        _heads := _heads || _head;
    END LOOP;
    FOR n IN 1 .. cardinality(_withdrawn_of) LOOP
        CONTINUE WHEN NOT _applies[_withdrawn_of[n]];
        _has_index := coalesce(_has_index, durable_has_index());
        IF _has_index THEN
            SET LOCAL enable_sort = off;
            DELETE FROM durable_messages WHERE ctid = ANY (ARRAY (
                SELECT ctid FROM durable_messages WHERE key = _withdrawn_keys[n] AND key >= '' AND group_id = _group
                    AND id >= _withdrawn_prefixes[n] AND substr(id, 1, length(_withdrawn_prefixes[n])) = _withdrawn_prefixes[n]
                ORDER BY due, id));
        ELSE
            DELETE FROM durable_messages WHERE group_id = _group AND shard = _shards[_withdrawn_of[n]] AND key = _withdrawn_keys[n]
                AND id >= _withdrawn_prefixes[n] AND substr(id, 1, length(_withdrawn_prefixes[n])) = _withdrawn_prefixes[n];
        END IF;
        CONTINUE WHEN _withdrawn_pointers[n] IS NULL;
        _blanks_left := _blanks_left - durable_blank(_group, _shards[_withdrawn_of[n]], _withdrawn_pointers[n], _blanks_left);
        IF _blanks_left = 0 THEN
            INSERT INTO durable_receipts
                VALUES (_group, _shards[_withdrawn_of[n]], 1::bigint << 62, set_byte(_withdrawn_pointers[n], 0, 254), '');
        END IF;
    END LOOP;
    INSERT INTO durable_states
        SELECT _group, key, body FROM unnest(_state_of, _state_keys, _state_bodies) AS r (i, key, body)
        WHERE _applies[i] AND body IS NOT NULL
        ON CONFLICT (key, group_id) DO UPDATE SET body = excluded.body;
    IF array_position(_state_bodies, NULL) IS NOT NULL THEN
        FOR _row IN SELECT key FROM unnest(_state_of, _state_keys, _state_bodies) AS r (i, key, body)
            WHERE _applies[i] AND body IS NULL
        LOOP
            DELETE FROM durable_states WHERE key = _row.key AND group_id = _group;
            IF NOT FOUND THEN _may_have_missed := true; END IF;
        END LOOP;
    END IF;
    INSERT INTO durable_receipts
        SELECT _group, _shards[i], expires, id, body
        FROM unnest(_receipt_of, _receipt_expires, _receipt_ids, _receipt_bodies) AS r (i, expires, id, body)
        WHERE _applies[i];
    FOR n IN 1 .. cardinality(_consumed_of) LOOP
        CONTINUE WHEN NOT _applies[_consumed_of[n]];
        DELETE FROM durable_messages
            WHERE group_id = _group AND shard = _shards[_consumed_of[n]] AND due = _consumed_dues[n] AND id = _consumed_ids[n];
        IF NOT FOUND THEN _may_have_missed := true; END IF;
    END LOOP;
    IF _may_have_missed AND (row_security_active('durable_states'::regclass) OR row_security_active('durable_receipts'::regclass)
        OR row_security_active('durable_messages'::regclass))
    THEN
        PERFORM durable_check_policies('durable_states', 'durable_receipts', 'durable_messages');
    END IF;
    IF cardinality(_sent_of) > 0 THEN
        INSERT INTO durable_messages
            SELECT group_id, shard, due, id, key, failures, body
            FROM unnest(_sent_of, _sent_groups, _sent_shards, _sent_dues, _sent_ids, _sent_keys, _sent_failures, _sent_bodies)
                AS r (i, group_id, shard, due, id, key, failures, body)
            WHERE _applies[i];
    END IF;
    IF _version > 1 THEN
        INSERT INTO durable_versions VALUES (_group, _version) ON CONFLICT DO NOTHING;
    END IF;
    IF true = ALL (_applies) THEN _heads := NULL; END IF;
    COMMIT;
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
    IF _kinds IS NULL AND row_security_active('durable_messages'::regclass) THEN
        PERFORM durable_check_policies('durable_messages');
    END IF;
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
