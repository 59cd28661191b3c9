-- Plans that do not depend on statistics, pages with a limit in bytes, proof that a group is missing, and short answers.
-- Nodes of 0.6.0 and earlier ignore all of it.
--
-- After ANALYZE has seen one row or one key, the primary key looks as good for finding a key's messages as the index by key,
-- although it passes all messages of the group. Only the index by key has them in the order of `due, id`. So each such
-- statement asks for that order while sorting is off, which leaves the planner no choice.

INSERT INTO durable_migrations VALUES (6) ON CONFLICT DO NOTHING;

-- As `durable_commit_all`, except for the statement that withdraws messages through the index by key. It returns no heads
-- if all commits have applied, since the caller knows them then.
CREATE OR REPLACE PROCEDURE durable_commit_indexed(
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
    END LOOP;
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

-- As `durable_due_pages`, but a page also ends with the message at which its bodies reach the scan's `_bytes_max`, unless that
-- is NULL. A long body is stored out of line, so one that is left out is never read.
CREATE OR REPLACE PROCEDURE durable_due_within(
    _group int, _shards int[], _after_dues bigint[], _after_ids bytea[], _only_keys bytea[], _limits int[], _reaches int[],
    _earlier_from bigint[], _timers bigint, _plain bigint, _skipped bytea[], _bytes_max bigint[],
    INOUT _heads bigint[], INOUT _is_by_key boolean, INOUT _scans int[], INOUT _kinds int[], INOUT _dues bigint[],
    INOUT _ids bytea[], INOUT _keys bytea[], INOUT _failures int[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$ BEGIN
    _heads := durable_heads(_group, _shards);
    _is_by_key := durable_has_index();
    SET LOCAL enable_sort = off;
    SELECT array_agg(scan), array_agg(kind), array_agg(due), array_agg(id), array_agg(key), array_agg(failures), array_agg(body)
        INTO _scans, _kinds, _dues, _ids, _keys, _failures, _bodies
        FROM (
            SELECT *, sum(length(body)) OVER (PARTITION BY scan ORDER BY due, id ROWS UNBOUNDED PRECEDING) AS bytes
            FROM durable_due_rows(
                _group, _shards, _after_dues, _after_ids, _only_keys, _limits, _reaches, _earlier_from, _timers, _plain, _skipped,
                _is_by_key)) AS found
        WHERE _bytes_max[scan] IS NULL OR bytes - length(body) < _bytes_max[scan];
    -- A former primary can hold a message whose commit never counted. This lock blocks no commit, but it is logged, so
    -- the answer waits for the synchronous standbys, and a former primary has none.
    IF 0 = ANY (_kinds) AND current_setting('synchronous_standby_names') <> '' THEN
        PERFORM FROM durable_shards WHERE group_id = _group AND shard = _shards[1] FOR KEY SHARE;
    END IF;
    COMMIT;
END $$;

-- As `durable_find`, but a former primary cannot deny a group that its successor has created. The lock has the same effect as
-- in `durable_due_within`.
CREATE OR REPLACE PROCEDURE durable_find_proven(
    _name text, INOUT _group int, INOUT _shards int, INOUT _origin bigint, INOUT _version bigint
) LANGUAGE plpgsql AS $$ BEGIN
    PERFORM durable_heads(0, '{}');
    SELECT id, shards, origin INTO _group, _shards, _origin FROM durable_groups WHERE name = _name;
    IF NOT FOUND AND current_setting('synchronous_standby_names') <> '' THEN
        PERFORM FROM durable_shards ORDER BY group_id, shard LIMIT 1 FOR KEY SHARE;
    END IF;
    SELECT coalesce(max(version), 1) INTO _version FROM durable_versions WHERE group_id = _group;
    COMMIT;
END $$;

-- Each answer of the server describes all parameters and columns of its statement, which is most of what an idle node receives.
-- So the next two procedures wrap the calls of an idle node: they take one object of JSON, and return one column with a name of
-- one letter. Numbers in it are big-endian, and bytes follow their length. The inner call commits, which ends a local
-- search_path, so only built-in functions may follow it.

-- As `durable_due_first`. It returns the clock, the findings of an inspection, and each message's index, time, id and key.
CREATE OR REPLACE PROCEDURE durable_due_packed(_arguments text, INOUT a bytea) LANGUAGE plpgsql AS $$
DECLARE
    _call record;
    _found int[];
    _dues bigint[];
    _ids bytea[];
    _keys bytea[];
    _clock bigint;
    _has_index boolean;
    _oldest text;
    _holder bytea;
BEGIN
    SELECT * INTO _call FROM json_to_record(_arguments::json)
        AS r (inspects boolean, group_ids int[], shards int[], dues bigint[], ids bytea[], timers bigint, plain bigint);
    CALL durable_due_first(
        _call.inspects, _call.group_ids, _call.shards, _call.dues, _call.ids, _call.timers, _call.plain,
        _found, _dues, _ids, _keys, _clock, _has_index, _oldest);
    a := int8send(_clock);
    IF _call.inspects THEN
        _holder := textsend(coalesce(_oldest, ''));
        a := a || boolsend(_has_index) || int4send(length(_holder)) || _holder;
    END IF;
    IF _found IS NOT NULL THEN
        a := a || (
            SELECT string_agg(int4send(n - 1) || int8send(due) || int4send(length(id)) || id || int4send(length(key)) || key, '')
            FROM unnest(_found, _dues, _ids, _keys) AS r (n, due, id, key));
    END IF;
    COMMIT;
END $$;

-- As `durable_arbitrate`, with -1 for a missing number. It returns the previous beat, and no more if the heartbeat is ignored.
-- Then come the tokens, the arbiters, and whether the revision is new. If so, the revision and each row's id, beat, first revision
-- and body follow. Otherwise the watched beats do, in the order of the call.
CREATE OR REPLACE PROCEDURE durable_arbitrate_packed(_arguments text, INOUT a bytea) LANGUAGE plpgsql AS $$
DECLARE
    _call record;
    _revision bigint;
    _previous bigint;
    _tokens bigint[];
    _arbiters int[];
    _ids bigint[];
    _beats bigint[];
    _since bigint[];
    _bodies bytea[];
BEGIN
    SELECT * INTO _call FROM json_to_record(_arguments::json) AS r (
        id bigint, beat bigint, is_new boolean, name text, body bytea, watched bigint[], evicted bigint[], evicted_beats bigint[],
        adopted int[], asked int[], released_groups int[], released_shards int[],
        claimed_groups int[], claimed_shards int[], claimed_after bigint[], token_floor bigint, revision bigint);
    _revision := _call.revision;
    CALL durable_arbitrate(
        _call.id, _call.beat, _call.is_new, _call.name, _call.body, _call.watched, _call.evicted, _call.evicted_beats,
        _call.adopted, _call.asked, _call.released_groups, _call.released_shards,
        _call.claimed_groups, _call.claimed_shards, _call.claimed_after, _call.token_floor,
        _revision, _previous, _tokens, _arbiters, _ids, _beats, _since, _bodies);
    a := int8send(coalesce(_previous, -1));
    IF _previous < _call.beat THEN
        FOR i IN 1 .. cardinality(_call.claimed_groups) LOOP
            a := a || int8send(coalesce(_tokens[i], -1));
        END LOOP;
        FOR i IN 1 .. cardinality(_call.asked) LOOP
            a := a || int4send(_arbiters[i]);
        END LOOP;
        IF _revision = _call.revision THEN
            a := a || boolsend(false);
            FOR i IN 1 .. cardinality(_call.watched) LOOP
                a := a || int8send(coalesce(_beats[array_position(_ids, _call.watched[i])], -1));
            END LOOP;
        ELSE
            a := a || boolsend(true) || int8send(_revision) || (
                SELECT coalesce(string_agg(int8send(id) || int8send(beat) || int8send(since) || int4send(length(body)) || body, ''), '')
                FROM unnest(_ids, _beats, _since, _bodies) AS r (id, beat, since, body));
        END IF;
    END IF;
    COMMIT;
END $$;

-- Leaves out the groups without shards, which hold unfinished copies and the old rows of a move. Only the view's owner may
-- replace it, which must not stop an upgrade. The statement begins its line, so that it counts among this file's objects.
DO $$ DECLARE _options text; BEGIN
    -- Replacing a view resets its options, such as `security_invoker`, so they are set again. Resetting one that does not
    -- exist locks the view against a change in between. LOCK would also lock the tables.
    ALTER VIEW IF EXISTS durable_json_states RESET (no_such_option);
    _options := (SELECT array_to_string(reloptions, ', ') FROM pg_class WHERE oid = to_regclass('durable_json_states'));
CREATE OR REPLACE VIEW durable_json_states AS
    SELECT name AS group_name, durable_text(key) AS key, durable_json(body) AS state, key AS key_bytes
    FROM durable_states JOIN durable_groups ON id = group_id WHERE shards > 0;
    IF _options <> '' THEN EXECUTE format('ALTER VIEW durable_json_states SET (%s)', _options); END IF;
    IF EXISTS (SELECT FROM durable_migrations WHERE number = -6) THEN DELETE FROM durable_migrations WHERE number = -6; END IF;
EXCEPTION WHEN lock_not_available THEN
    -- A dump holds a lock on the view until it ends. This row makes a later start run the block again.
    IF NOT EXISTS (SELECT FROM durable_migrations WHERE number = -6) THEN INSERT INTO durable_migrations VALUES (-6); END IF;
    RAISE WARNING 'durable_json_states is locked, and still shows the old rows of moves: run the end of 0006_bounded_calls.sql again';
WHEN insufficient_privilege THEN
    RAISE WARNING 'durable_json_states still shows the old rows of moves: have its owner run the end of 0006_bounded_calls.sql';
END $$;
