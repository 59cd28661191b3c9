-- Finds a named timer without passing the other messages of its key. Nodes of 0.8.0 and earlier do not call any of it.

INSERT INTO durable_migrations VALUES (8) ON CONFLICT DO NOTHING;

-- Only the id of a named timer begins with a 5, so other messages get no entry. The id goes on with a hash of the key and the name.
-- Building the index stops all commits, so a large table is left to the operator, whom health tells.
DO $index$ BEGIN
    IF pg_relation_size('durable_messages') < 32 * 1024 * 1024 THEN
        CREATE INDEX IF NOT EXISTS durable_messages_by_name ON durable_messages (group_id, id) WHERE substr(id, 1, 1) = decode('05', 'hex');
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN NULL;
END $index$;

CREATE OR REPLACE FUNCTION durable_has_name_index() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    -- In the query, a sequential scan would look the name up again for each row.
    _index oid := to_regclass('durable_messages_by_name');
BEGIN
    IF _index IS NULL THEN RETURN false; END IF;
    RETURN EXISTS (SELECT FROM pg_index WHERE indexrelid = _index AND indisvalid);
END $$;

-- As `durable_due_packed` for a poll that inspects. It adds 2 to the byte for the index by key if the index by name exists.
CREATE OR REPLACE PROCEDURE durable_inspect(_arguments text, INOUT a bytea) LANGUAGE plpgsql AS $$
DECLARE
    _has_name_index boolean;
BEGIN
    -- The session's commits reuse the function's plan, so it must be made with their settings.
    PERFORM durable_begin();
    _has_name_index := durable_has_name_index();
    CALL durable_due_packed(_arguments, a);
    a := set_byte(a, 8, get_byte(a, 8) + 2 * _has_name_index::int);
END $$;

-- As `durable_commit_checked`, with a range of ids for each withdrawal of a named timer, and NULL for any other. The range can begin
-- behind the timer's deleted settings, which a long transaction keeps in the index.
CREATE OR REPLACE PROCEDURE durable_commit_ranged(
    _group int, _shards int[], _tokens bigint[], _expected bigint[], _sequences bigint[], _clocks bigint[], _versions bigint[],
    _state_of int[], _state_keys bytea[], _state_bodies bytea[],
    _receipt_of int[], _receipt_expires bigint[], _receipt_ids bytea[], _receipt_bodies bytea[],
    _consumed_of int[], _consumed_dues bigint[], _consumed_ids bytea[],
    _withdrawn_of int[], _withdrawn_keys bytea[], _withdrawn_prefixes bytea[], _withdrawn_pointers bytea[],
    _withdrawn_from bytea[], _withdrawn_before bytea[],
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
    _has_name_index boolean;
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
        IF _withdrawn_from[n] IS NOT NULL THEN
            _has_name_index := coalesce(_has_name_index, durable_has_name_index());
            IF _has_name_index THEN
                SET LOCAL enable_sort = off;
                DELETE FROM durable_messages WHERE ctid = ANY (ARRAY (
                    SELECT ctid FROM durable_messages WHERE group_id = _group AND id >= _withdrawn_from[n] AND id < _withdrawn_before[n]
                        AND substr(id, 1, 1) = decode('05', 'hex') AND key = _withdrawn_keys[n]
                    ORDER BY id));
                CONTINUE;
            END IF;
        END IF;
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
