SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'SQL_ASCII';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE FUNCTION public.durable_after(_number bigint) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT greatest(_number + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
$$;
CREATE PROCEDURE public.durable_arbitrate(IN _id bigint, IN _beat bigint, IN _is_new boolean, IN _name text, IN _body bytea, IN _watched bigint[], IN _evicted bigint[], IN _evicted_beats bigint[], IN _adopted integer[], IN _asked integer[], IN _released_groups integer[], IN _released_shards integer[], IN _claimed_groups integer[], IN _claimed_shards integer[], IN _claimed_after bigint[], IN _token_floor bigint, INOUT _revision bigint, INOUT _previous bigint, INOUT _tokens bigint[], INOUT _arbiters integer[], INOUT _ids bigint[], INOUT _beats bigint[], INOUT _since bigint[], INOUT _bodies bytea[])
    LANGUAGE plpgsql
    AS $$
DECLARE
    _known bigint := _revision;
    _token bigint;
    _has_changed boolean := _body IS NOT NULL;
BEGIN
    PERFORM durable_begin();
    IF _is_new THEN
        INSERT INTO durable_nodes VALUES (_id, _name, 0, 0, _body) ON CONFLICT DO NOTHING;
    END IF;
    SELECT beat INTO _previous FROM durable_nodes WHERE id = _id FOR UPDATE;
    IF _previous IS NULL OR _previous >= _beat THEN
        -- A node's first call ends here. It is to find a missing right now, and not at the first eviction.
        DELETE FROM durable_nodes WHERE false;
        INSERT INTO durable_nodes SELECT * FROM durable_nodes WHERE false;
        INSERT INTO durable_owners SELECT * FROM durable_owners WHERE false ON CONFLICT (group_id, shard) DO UPDATE SET node = NULL;
        INSERT INTO durable_revision SELECT * FROM durable_revision WHERE false ON CONFLICT (id) DO UPDATE SET revision = 0;
        COMMIT;
        RETURN;
    END IF;
    UPDATE durable_nodes SET beat = _beat, body = coalesce(_body, body) WHERE id = _id;
    FOR i IN 1 .. cardinality(_released_groups) LOOP
        UPDATE durable_owners SET node = NULL
            WHERE group_id = _released_groups[i] AND shard = _released_shards[i] AND node = _id;
    END LOOP;
    FOR i IN 1 .. cardinality(_adopted) LOOP
        INSERT INTO durable_owners SELECT group_id, shard, NULL, token FROM durable_shards
            WHERE group_id = _adopted[i] ORDER BY shard ON CONFLICT DO NOTHING;
    END LOOP;
    FOR i IN 1 .. cardinality(_evicted) LOOP
        DELETE FROM durable_nodes WHERE id = (
            SELECT id FROM durable_nodes WHERE id = _evicted[i] AND beat <= _evicted_beats[i] FOR UPDATE SKIP LOCKED);
        _has_changed := _has_changed OR FOUND;
    END LOOP;
    IF _has_changed THEN
        _revision := durable_revise();
        UPDATE durable_nodes SET since = _revision WHERE id = _id AND since = 0;
    END IF;
    FOR i IN 1 .. cardinality(_claimed_groups) LOOP
        _token := NULL;
        PERFORM FROM durable_owners o WHERE group_id = _claimed_groups[i] AND shard = _claimed_shards[i]
            AND (node = _id OR token = _claimed_after[i] OR NOT EXISTS (SELECT FROM durable_nodes WHERE id = o.node))
            FOR UPDATE SKIP LOCKED;
        IF FOUND THEN
            UPDATE durable_owners o SET node = _id, token = durable_after(greatest(token, _token_floor,
                    (SELECT s.token FROM durable_shards s WHERE s.group_id = o.group_id AND s.shard = o.shard)))
                WHERE group_id = _claimed_groups[i] AND shard = _claimed_shards[i] RETURNING token INTO _token;
        END IF;
        _tokens[i] := _token;
    END LOOP;
    FOR i IN 1 .. cardinality(_asked) LOOP
        _arbiters[i] := CASE
            WHEN EXISTS (SELECT FROM durable_owners WHERE group_id = _asked[i]) THEN 2
            WHEN EXISTS (SELECT FROM durable_shards WHERE group_id = _asked[i] AND token > 0) THEN 1
            ELSE 0 END;
    END LOOP;
    -- Before the rows, so that they are no older.
    _revision := coalesce((SELECT revision FROM durable_revision WHERE id = 1), 0);
    IF _revision = _known THEN
        SELECT array_agg(id), array_agg(beat) INTO _ids, _beats FROM durable_nodes WHERE id = ANY (_watched);
    ELSE
        SELECT array_agg(id), array_agg(beat), array_agg(since), array_agg(body) INTO _ids, _beats, _since, _bodies
            FROM durable_nodes;
    END IF;
    COMMIT;
END $$;
CREATE PROCEDURE public.durable_arbitrate_packed(IN _arguments text, INOUT a bytea)
    LANGUAGE plpgsql
    AS $$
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
CREATE FUNCTION public.durable_begin() RETURNS void
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM set_config('lock_timeout', '2s', true), set_config('plan_cache_mode', 'force_generic_plan', true),
        set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true),
        set_config('client_min_messages', 'warning', true);
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN SET LOCAL synchronous_commit = on; END IF;
END $$;
CREATE FUNCTION public.durable_blank(_group integer, _shard integer, _before bytea, _limit integer) RETURNS integer
    LANGUAGE plpgsql
    AS $$
DECLARE
    _clock bigint := (SELECT clock FROM durable_shards WHERE group_id = _group AND shard = _shard);
    _pointer bytea;
    _count int := 0;
BEGIN
    FOR _pointer IN SELECT id FROM durable_receipts
        WHERE id > substr(_before, 1, 17) AND id < _before AND group_id + 0 = _group AND expires + 0 >= _clock
        ORDER BY id LIMIT _limit
    LOOP
        DELETE FROM durable_receipts WHERE id = _pointer AND group_id + 0 = _group;
        WITH gone AS (DELETE FROM durable_receipts WHERE id = substr(_pointer, 26) AND group_id + 0 = _group RETURNING *)
            INSERT INTO durable_receipts SELECT group_id, shard, expires, id, '' FROM gone;
        _count := _count + 1;
    END LOOP;
    RETURN _count;
END $$;
CREATE FUNCTION public.durable_check_fence() RETURNS trigger
    LANGUAGE plpgsql
    AS $$ BEGIN
    IF EXISTS (SELECT FROM durable_owners WHERE group_id = NEW.group_id AND shard = NEW.shard AND token <> NEW.token) THEN
        RAISE 'the store is the arbiter of this group, and has not given this node the shard: either this node asks voters, or another has claimed the shard since';
    END IF;
    RETURN NULL;
END $$;
CREATE FUNCTION public.durable_check_policies(VARIADIC _tables text[]) RETURNS boolean
    LANGUAGE plpgsql
    SET lock_timeout TO '2s'
    AS $_$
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
END $_$;
CREATE PROCEDURE public.durable_commit(IN _group integer, IN _shards integer[], IN _tokens bigint[], IN _expected bigint[], IN _sequences bigint[], IN _clocks bigint[], IN _state_of integer[], IN _state_keys bytea[], IN _state_bodies bytea[], IN _receipt_of integer[], IN _receipt_expires bigint[], IN _receipt_ids bytea[], IN _receipt_bodies bytea[], IN _consumed_of integer[], IN _consumed_dues bigint[], IN _consumed_ids bytea[], IN _sent_of integer[], IN _sent_shards integer[], IN _sent_dues bigint[], IN _sent_ids bytea[], IN _sent_keys bytea[], IN _sent_failures integer[], IN _sent_bodies bytea[], INOUT _heads bigint[])
    LANGUAGE plpgsql
    AS $$
DECLARE
    _applies boolean[];
    _head bigint[];
    _row record;
BEGIN
    PERFORM durable_begin();
    -- In ascending order, so that two batches cannot deadlock.
    FOR i IN 1 .. cardinality(_shards) LOOP
        UPDATE durable_shards SET sequence = _sequences[i], clock = _clocks[i]
            WHERE group_id = _group AND shard = _shards[i] AND token = _tokens[i] AND sequence = _expected[i];
        _applies[i] := FOUND;
        IF FOUND THEN
            _head := ARRAY[_tokens[i], _sequences[i], _clocks[i]];
        ELSE
            -- A write, so that a repeat waits for the standbys that its first attempt may not have reached.
            UPDATE durable_shards SET token = token WHERE group_id = _group AND shard = _shards[i]
                RETURNING ARRAY[token, sequence, clock] INTO STRICT _head;
        END IF;
        _heads := _heads || _head;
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
            SELECT _group, shard, due, id, key, failures, body
            FROM unnest(_sent_of, _sent_shards, _sent_dues, _sent_ids, _sent_keys, _sent_failures, _sent_bodies)
                AS r (i, shard, due, id, key, failures, body)
            WHERE _applies[i];
    END IF;
    COMMIT;
END $$;
CREATE PROCEDURE public.durable_commit_all(IN _group integer, IN _shards integer[], IN _tokens bigint[], IN _expected bigint[], IN _sequences bigint[], IN _clocks bigint[], IN _versions bigint[], IN _state_of integer[], IN _state_keys bytea[], IN _state_bodies bytea[], IN _receipt_of integer[], IN _receipt_expires bigint[], IN _receipt_ids bytea[], IN _receipt_bodies bytea[], IN _consumed_of integer[], IN _consumed_dues bigint[], IN _consumed_ids bytea[], IN _withdrawn_of integer[], IN _withdrawn_keys bytea[], IN _withdrawn_prefixes bytea[], IN _withdrawn_pointers bytea[], IN _sent_of integer[], IN _sent_groups integer[], IN _sent_shards integer[], IN _sent_dues bigint[], IN _sent_ids bytea[], IN _sent_keys bytea[], IN _sent_failures integer[], IN _sent_bodies bytea[], IN _receivers bigint[], INOUT _heads bigint[])
    LANGUAGE plpgsql
    AS $$
DECLARE
    _applies boolean[];
    _head bigint[];
    _row record;
    _version bigint := 1;
    _has_index boolean;
    -- The receipts that this call may still empty. The sweep does the rest.
    _room int := 2000;
BEGIN
    PERFORM durable_begin();
    -- Three numbers for each.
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
            DELETE FROM durable_messages WHERE key = _withdrawn_keys[n] AND key >= '' AND group_id = _group
                AND id >= _withdrawn_prefixes[n] AND substr(id, 1, length(_withdrawn_prefixes[n])) = _withdrawn_prefixes[n];
        ELSE
            DELETE FROM durable_messages WHERE group_id = _group AND shard = _shards[_withdrawn_of[n]] AND key = _withdrawn_keys[n]
                AND id >= _withdrawn_prefixes[n] AND substr(id, 1, length(_withdrawn_prefixes[n])) = _withdrawn_prefixes[n];
        END IF;
        CONTINUE WHEN _withdrawn_pointers[n] IS NULL;
        _room := _room - durable_blank(_group, _shards[_withdrawn_of[n]], _withdrawn_pointers[n], _room);
        IF _room = 0 THEN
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
    COMMIT;
END $$;
CREATE PROCEDURE public.durable_commit_checked(IN _group integer, IN _shards integer[], IN _tokens bigint[], IN _expected bigint[], IN _sequences bigint[], IN _clocks bigint[], IN _versions bigint[], IN _state_of integer[], IN _state_keys bytea[], IN _state_bodies bytea[], IN _receipt_of integer[], IN _receipt_expires bigint[], IN _receipt_ids bytea[], IN _receipt_bodies bytea[], IN _consumed_of integer[], IN _consumed_dues bigint[], IN _consumed_ids bytea[], IN _withdrawn_of integer[], IN _withdrawn_keys bytea[], IN _withdrawn_prefixes bytea[], IN _withdrawn_pointers bytea[], IN _sent_of integer[], IN _sent_groups integer[], IN _sent_shards integer[], IN _sent_dues bigint[], IN _sent_ids bytea[], IN _sent_keys bytea[], IN _sent_failures integer[], IN _sent_bodies bytea[], IN _receivers bigint[], INOUT _heads bigint[])
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE public.durable_commit_indexed(IN _group integer, IN _shards integer[], IN _tokens bigint[], IN _expected bigint[], IN _sequences bigint[], IN _clocks bigint[], IN _versions bigint[], IN _state_of integer[], IN _state_keys bytea[], IN _state_bodies bytea[], IN _receipt_of integer[], IN _receipt_expires bigint[], IN _receipt_ids bytea[], IN _receipt_bodies bytea[], IN _consumed_of integer[], IN _consumed_dues bigint[], IN _consumed_ids bytea[], IN _withdrawn_of integer[], IN _withdrawn_keys bytea[], IN _withdrawn_prefixes bytea[], IN _withdrawn_pointers bytea[], IN _sent_of integer[], IN _sent_groups integer[], IN _sent_shards integer[], IN _sent_dues bigint[], IN _sent_ids bytea[], IN _sent_keys bytea[], IN _sent_failures integer[], IN _sent_bodies bytea[], IN _receivers bigint[], INOUT _heads bigint[])
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE public.durable_commit_ranged(IN _group integer, IN _shards integer[], IN _tokens bigint[], IN _expected bigint[], IN _sequences bigint[], IN _clocks bigint[], IN _versions bigint[], IN _state_of integer[], IN _state_keys bytea[], IN _state_bodies bytea[], IN _receipt_of integer[], IN _receipt_expires bigint[], IN _receipt_ids bytea[], IN _receipt_bodies bytea[], IN _consumed_of integer[], IN _consumed_dues bigint[], IN _consumed_ids bytea[], IN _withdrawn_of integer[], IN _withdrawn_keys bytea[], IN _withdrawn_prefixes bytea[], IN _withdrawn_pointers bytea[], IN _withdrawn_from bytea[], IN _withdrawn_before bytea[], IN _sent_of integer[], IN _sent_groups integer[], IN _sent_shards integer[], IN _sent_dues bigint[], IN _sent_ids bytea[], IN _sent_keys bytea[], IN _sent_failures integer[], IN _sent_bodies bytea[], IN _receivers bigint[], INOUT _heads bigint[])
    LANGUAGE plpgsql
    AS $$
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
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.durable_messages (
    group_id integer NOT NULL,
    shard integer NOT NULL,
    due bigint NOT NULL,
    id bytea NOT NULL,
    key bytea NOT NULL,
    failures integer NOT NULL,
    body bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.02', vacuum_truncate='false');
CREATE FUNCTION public.durable_due(_group integer, _shards integer[], _dues bigint[], _ids bytea[], _now bigint, _limit integer) RETURNS SETOF public.durable_messages
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM durable_begin();
    RETURN QUERY SELECT m.* FROM unnest(_shards, _dues, _ids) AS r (shard, due, id), LATERAL (
        SELECT * FROM durable_messages
        WHERE group_id = _group AND shard = r.shard AND (due, id) > (r.due, r.id) AND due <= _now
        ORDER BY due, id LIMIT _limit) AS m;
END $$;
CREATE PROCEDURE public.durable_due_first(IN _inspects boolean, IN _groups integer[], IN _shards integer[], IN _after_dues bigint[], IN _after_ids bytea[], IN _timers bigint, IN _plain bigint, INOUT _found integer[], INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[], INOUT _clock bigint, INOUT _has_index boolean, INOUT _oldest text)
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE PROCEDURE public.durable_due_from_floors(IN _group integer, IN _shards integer[], IN _after_dues bigint[], IN _after_ids bytea[], IN _only_keys bytea[], IN _limits integer[], IN _reaches integer[], IN _earlier_from bigint[], IN _timers bigint, IN _plain bigint, IN _skipped bytea[], IN _bytes_max bigint[], IN _renewed integer[], IN _epochs bigint[], INOUT _floors bigint[], INOUT _epoch bigint, INOUT _heads bigint[], INOUT _is_by_key boolean, INOUT _scans integer[], INOUT _kinds integer[], INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[], INOUT _failures integer[], INOUT _bodies bytea[])
    LANGUAGE plpgsql
    AS $$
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
CREATE FUNCTION public.durable_due_in_shard(_group integer, _shard integer, _due bigint, _id bytea, _limit integer, _reach integer, _earlier_from bigint, _timers bigint, _plain bigint, _skipped bytea[]) RETURNS TABLE(kind integer, due bigint, id bytea, key bytea, failures integer, body bytea)
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE public.durable_due_packed(IN _arguments text, INOUT a bytea)
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE public.durable_due_pages(IN _group integer, IN _shards integer[], IN _after_dues bigint[], IN _after_ids bytea[], IN _only_keys bytea[], IN _limits integer[], IN _reaches integer[], IN _earlier_from bigint[], IN _timers bigint, IN _plain bigint, IN _skipped bytea[], INOUT _heads bigint[], INOUT _is_by_key boolean, INOUT _scans integer[], INOUT _kinds integer[], INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[], INOUT _failures integer[], INOUT _bodies bytea[])
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE FUNCTION public.durable_due_rows(_group integer, _shards integer[], _dues bigint[], _ids bytea[], _keys bytea[], _limits integer[], _reaches integer[], _earlier_from bigint[], _timers bigint, _plain bigint, _skipped bytea[], _is_by_key boolean) RETURNS TABLE(scan integer, kind integer, due bigint, id bytea, key bytea, failures integer, body bytea)
    LANGUAGE plpgsql
    AS $$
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
CREATE PROCEDURE public.durable_due_within(IN _group integer, IN _shards integer[], IN _after_dues bigint[], IN _after_ids bytea[], IN _only_keys bytea[], IN _limits integer[], IN _reaches integer[], IN _earlier_from bigint[], IN _timers bigint, IN _plain bigint, IN _skipped bytea[], IN _bytes_max bigint[], INOUT _heads bigint[], INOUT _is_by_key boolean, INOUT _scans integer[], INOUT _kinds integer[], INOUT _dues bigint[], INOUT _ids bytea[], INOUT _keys bytea[], INOUT _failures integer[], INOUT _bodies bytea[])
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE PROCEDURE public.durable_expire(IN _group integer, IN _shards integer[], IN _limit integer, INOUT _count integer)
    LANGUAGE plpgsql
    AS $$
DECLARE
    _shard int;
    _deleted int;
BEGIN
    PERFORM durable_begin();
    _count := 0;
    FOREACH _shard IN ARRAY _shards LOOP
        DELETE FROM durable_receipts WHERE ctid = ANY (ARRAY (
            SELECT ctid FROM durable_receipts
            WHERE shard = _shard AND group_id = _group
                AND expires < (SELECT clock FROM durable_shards WHERE group_id = _group AND shard = _shard)
            ORDER BY expires LIMIT _limit - _count));
        GET DIAGNOSTICS _deleted = ROW_COUNT;
        _count := _count + _deleted;
        EXIT WHEN _count = _limit;
    END LOOP;
    COMMIT;
END $$;
CREATE PROCEDURE public.durable_fence(IN _group integer, IN _shard integer, IN _token bigint, INOUT _head bigint[])
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM durable_begin();
    SELECT ARRAY[token, sequence, clock] INTO STRICT _head FROM durable_shards
        WHERE group_id = _group AND shard = _shard FOR UPDATE;
    UPDATE durable_shards SET token = _token WHERE group_id = _group AND shard = _shard AND token < _token;
    COMMIT;
END $$;
CREATE PROCEDURE public.durable_find(IN _name text, INOUT _group integer, INOUT _shards integer, INOUT _origin bigint, INOUT _version bigint)
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM durable_heads(0, '{}');
    SELECT id, shards, origin INTO _group, _shards, _origin FROM durable_groups WHERE name = _name;
    SELECT coalesce(max(version), 1) INTO _version FROM durable_versions WHERE group_id = _group;
    COMMIT;
END $$;
CREATE PROCEDURE public.durable_find_proven(IN _name text, INOUT _group integer, INOUT _shards integer, INOUT _origin bigint, INOUT _version bigint)
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM durable_heads(0, '{}');
    SELECT id, shards, origin INTO _group, _shards, _origin FROM durable_groups WHERE name = _name;
    IF NOT FOUND AND current_setting('synchronous_standby_names') <> '' THEN
        PERFORM FROM durable_shards ORDER BY group_id, shard LIMIT 1 FOR KEY SHARE;
    END IF;
    SELECT coalesce(max(version), 1) INTO _version FROM durable_versions WHERE group_id = _group;
    COMMIT;
END $$;
CREATE FUNCTION public.durable_floor_bound(_messages regclass) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION public.durable_floor_epoch() RETURNS bigint
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE FUNCTION public.durable_guard_floors() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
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
CREATE FUNCTION public.durable_has_index() RETURNS boolean
    LANGUAGE plpgsql
    AS $$ BEGIN
    RETURN EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('durable_messages_by_key') AND indisvalid);
END $$;
CREATE FUNCTION public.durable_has_name_index() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    -- In the query, a sequential scan would look the name up again for each row.
    _index oid := to_regclass('durable_messages_by_name');
BEGIN
    IF _index IS NULL THEN RETURN false; END IF;
    RETURN EXISTS (SELECT FROM pg_index WHERE indexrelid = _index AND indisvalid);
END $$;
CREATE FUNCTION public.durable_heads(_group integer, _shards integer[]) RETURNS bigint[]
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE PROCEDURE public.durable_inspect(IN _arguments text, INOUT a bytea)
    LANGUAGE plpgsql
    AS $$
DECLARE
    _has_name_index boolean;
BEGIN
    -- The session's commits reuse the function's plan, so it must be made with their settings.
    PERFORM durable_begin();
    _has_name_index := durable_has_name_index();
    CALL durable_due_packed(_arguments, a);
    a := set_byte(a, 8, get_byte(a, 8) + 2 * _has_name_index::int);
END $$;
CREATE FUNCTION public.durable_json(_record bytea) RETURNS jsonb
    LANGUAGE plpgsql STABLE STRICT
    AS $$
DECLARE
    _bytes bytea := substr(_record, 13);
    _at int := 0;
    _tag int;
    _width int;
    _number bigint;
    _exponent int;
    _float float8;
    _text bytea;
    _parts text[];
    _count int := 0;
    -- For each open list or map: its closing bracket, the values that it still lacks, and the first part of the current one.
    _depth int := 0;
    _closers text[];
    _lacking bigint[];
    _starts int[];
BEGIN
    LOOP
        _tag := get_byte(_bytes, _at);
        _width := CASE
            WHEN _tag BETWEEN 196 AND 198 THEN 1 << (_tag - 196) WHEN _tag BETWEEN 202 AND 211 THEN 1 << (_tag & 3)
            WHEN _tag BETWEEN 217 AND 219 THEN 1 << (_tag - 217) WHEN _tag BETWEEN 220 AND 223 THEN 2 << (_tag & 1) ELSE 0 END;
        _number := CASE WHEN _width = 0 THEN _tag & CASE WHEN _tag >= 160 THEN 31 ELSE 15 END
            ELSE ('x' || lpad(encode(substr(_bytes, _at + 2, _width), 'hex'), 16, '0'))::bit(64)::bigint END;
        _at := _at + 1 + _width;
        _count := _count + 1;
        _starts[_depth + 1] := _count;
        IF _tag < 128 OR _tag >= 224 THEN
            _parts[_count] := CASE WHEN _tag < 128 THEN _tag ELSE _tag - 256 END;
        ELSIF _tag BETWEEN 160 AND 191 OR _tag BETWEEN 217 AND 219 THEN
            _text := substr(_bytes, _at + 1, _number::int);
            IF position(decode('00', 'hex') IN _text) > 0 THEN
                _text := decode(replace(replace(encode(_text, 'escape'), E'\\\\', E'\\134'), E'\\000', E'\\357\\277\\275'), 'escape');
            END IF;
            _parts[_count] := to_json(convert_from(_text, 'UTF8'));
            _at := _at + _number;
        ELSIF _tag < 160 OR _tag >= 220 THEN
            _parts[_count] := CASE WHEN _tag < 144 OR _tag >= 222 THEN '{}' ELSE '[]' END;
            IF _number > 0 THEN
                IF _depth = 128 THEN RETURN NULL; END IF;
                _depth := _depth + 1;
                _closers[_depth] := right(_parts[_count], 1);
                _lacking[_depth] := CASE WHEN _closers[_depth] = '}' THEN 2 * _number ELSE _number END;
                _parts[_count] := left(_parts[_count], 1);
                CONTINUE;
            END IF;
        ELSIF _tag IN (192, 194, 195) THEN
            _parts[_count] := CASE _tag WHEN 192 THEN 'null' WHEN 194 THEN 'false' ELSE 'true' END;
        ELSIF _tag BETWEEN 204 AND 207 THEN
            _parts[_count] := _number + CASE WHEN _number < 0 THEN 18446744073709551616 ELSE 0 END;
        ELSIF _tag BETWEEN 208 AND 211 THEN
            _parts[_count] := (_number << (64 - 8 * _width)) >> (64 - 8 * _width);
        ELSIF _tag = 202 THEN
            _exponent := (_number >> 23) & 255;
            _float := ((_number & 8388607) + least(_exponent, 1) * 8388608) * 2::float8 ^ (greatest(_exponent, 1) - 150);
            _parts[_count] := CASE WHEN _exponent = 255 THEN 'null' ELSE (_float * (1 - 2 * (_number >> 31)))::float4::text END;
        ELSIF _tag = 203 THEN
            _exponent := (_number >> 52) & 2047;
            _float := (_number & 4503599627370495) + least(_exponent, 1) * 4503599627370496;
            _parts[_count] := CASE WHEN _exponent = 2047 THEN 'null'
                ELSE ((_number >> 63 | 1) * _float * 2::float8 ^ (greatest(_exponent, 1) - 1075))::text END;
        ELSIF _tag BETWEEN 196 AND 198 THEN
            _parts[_count] := to_json(encode(substr(_bytes, _at + 1, _number::int), 'hex'));
            _at := _at + _number;
        ELSE
            RETURN NULL;
        END IF;
        WHILE _depth > 0 LOOP
            _lacking[_depth] := _lacking[_depth] - 1;
            IF _closers[_depth] = '}' AND _lacking[_depth] % 2 = 1 THEN
                IF left(_parts[_starts[_depth + 1]], 1) <> '"' THEN
                    _parts[_starts[_depth + 1]] := to_json(array_to_string(_parts[_starts[_depth + 1] : _count], ''));
                    _count := _starts[_depth + 1];
                END IF;
                _parts[_count + 1] := ':';
            ELSE
                _parts[_count + 1] := CASE WHEN _lacking[_depth] > 0 THEN ',' ELSE _closers[_depth] END;
            END IF;
            _count := _count + 1;
            EXIT WHEN _lacking[_depth] > 0;
            _depth := _depth - 1;
        END LOOP;
        EXIT WHEN _depth = 0;
    END LOOP;
    RETURN CASE WHEN _at = length(_bytes) THEN array_to_string(_parts[1 : _count], '')::jsonb END;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN RETURN NULL;
END $$;
CREATE PROCEDURE public.durable_list(IN _group integer, IN _shard integer, IN _from bytea, IN _limit integer, INOUT _heads bigint[], INOUT _keys bytea[])
    LANGUAGE plpgsql
    AS $$ BEGIN
    _heads := durable_heads(_group, ARRAY[_shard]);
    IF EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('durable_states_by_group') AND indisvalid) THEN
        -- With `group_id = _group`, the primary key would have the right order too.
        _keys := ARRAY (
            SELECT key FROM durable_states WHERE (group_id, key) >= (_group, _from) AND group_id <= _group AND key >= ''
            ORDER BY group_id, key LIMIT _limit);
    ELSE
        _keys := ARRAY (SELECT key FROM durable_states WHERE key >= _from AND group_id = _group ORDER BY key LIMIT _limit);
    END IF;
    COMMIT;
END $$;
CREATE FUNCTION public.durable_now(_id bytea, _timers bigint, _plain bigint) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN substr(_id, 1, 1) = decode('03', 'hex') THEN _plain ELSE _timers END
$$;
CREATE FUNCTION public.durable_oldest_snapshot() RETURNS text
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE PROCEDURE public.durable_open(IN _name text, INOUT _shards integer, INOUT _origin bigint, INOUT _group integer)
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM durable_begin();
    INSERT INTO durable_groups (name, shards, origin) VALUES (_name, _shards, _origin)
        ON CONFLICT DO NOTHING RETURNING id INTO _group;
    IF FOUND THEN
        INSERT INTO durable_shards SELECT _group, generate_series(0, _shards - 1), 0, 0, 0;
    END IF;
    SELECT id, shards, origin INTO STRICT _group, _shards, _origin FROM durable_groups WHERE name = _name;
    COMMIT;
END $$;
CREATE FUNCTION public.durable_read(_group integer, _is_state boolean[], _names bytea[]) RETURNS bytea[]
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM durable_begin();
    RETURN ARRAY (
        SELECT CASE WHEN is_state
            THEN (SELECT body FROM durable_states WHERE key = name AND group_id = _group)
            -- `+ 0` rules out the index by expiry, which looks as cheap while the table is empty.
            ELSE (SELECT body FROM durable_receipts WHERE id = name AND group_id + 0 = _group) END
        FROM unnest(_is_state, _names) WITH ORDINALITY AS r (is_state, name, n) ORDER BY n);
END $$;
CREATE PROCEDURE public.durable_read_checked(IN _group integer, IN _shards integer[], IN _is_state boolean[], IN _names bytea[], IN _len_max integer, INOUT _heads bigint[], INOUT _lengths integer[], INOUT _bodies bytea[])
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE PROCEDURE public.durable_read_within(IN _group integer, IN _shards integer[], IN _is_state boolean[], IN _names bytea[], IN _len_max integer, INOUT _heads bigint[], INOUT _lengths integer[], INOUT _bodies bytea[])
    LANGUAGE plpgsql
    AS $$ BEGIN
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
CREATE FUNCTION public.durable_revise() RETURNS bigint
    LANGUAGE sql
    AS $$
    INSERT INTO durable_revision VALUES (1, durable_after(0))
        ON CONFLICT (id) DO UPDATE SET revision = durable_after(durable_revision.revision) RETURNING revision
$$;
CREATE PROCEDURE public.durable_sweep(IN _group integer, IN _shards integer[], IN _limit integer, INOUT _count integer)
    LANGUAGE plpgsql
    AS $$
DECLARE
    _rest record;
    _expired int;
BEGIN
    PERFORM durable_begin();
    _count := 0;
    FOR _rest IN SELECT id, shard FROM durable_receipts
        WHERE id > decode('fe', 'hex') AND id < decode('ff', 'hex') AND group_id + 0 = _group AND shard + 0 = ANY (_shards)
            AND expires + 0 = 1::bigint << 62
        ORDER BY id LIMIT _limit
    LOOP
        _count := _count + durable_blank(_group, _rest.shard, set_byte(_rest.id, 0, 255), _limit - _count);
        EXIT WHEN _count = _limit;
        DELETE FROM durable_receipts WHERE id = _rest.id AND group_id + 0 = _group;
    END LOOP;
    CALL durable_expire(_group, _shards, _limit - _count, _expired);
    _count := _count + _expired;
END $$;
CREATE FUNCTION public.durable_text(_utf8 bytea) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    AS $$ BEGIN
    IF position(decode('00', 'hex') IN _utf8) > 0 THEN
        _utf8 := decode(replace(replace(encode(_utf8, 'escape'), E'\\\\', E'\\134'), E'\\000', E'\\357\\277\\275'), 'escape');
    END IF;
    RETURN convert_from(_utf8, 'UTF8');
EXCEPTION WHEN data_exception THEN RETURN encode(_utf8, 'escape');
END $$;
CREATE TABLE public.durable_format (
    version integer NOT NULL
);
CREATE TABLE public.durable_groups (
    id integer NOT NULL,
    name text NOT NULL,
    shards integer NOT NULL,
    origin bigint NOT NULL
);
ALTER TABLE public.durable_groups ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME public.durable_groups_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE SEQUENCE public.durable_horizon
    START WITH 0
    INCREMENT BY 1
    MINVALUE 0
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.durable_states (
    group_id integer NOT NULL,
    key bytea NOT NULL,
    body bytea NOT NULL
)
WITH (fillfactor='80');
CREATE VIEW public.durable_json_states AS
 SELECT durable_groups.name AS group_name,
    public.durable_text(durable_states.key) AS key,
    public.durable_json(durable_states.body) AS state,
    durable_states.key AS key_bytes
   FROM (public.durable_states
     JOIN public.durable_groups ON ((durable_groups.id = durable_states.group_id)))
  WHERE (durable_groups.shards > 0);
CREATE SEQUENCE public.durable_late_inserts
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.durable_migrations (
    number integer NOT NULL
);
CREATE TABLE public.durable_nodes (
    id bigint NOT NULL,
    name text NOT NULL,
    since bigint NOT NULL,
    beat bigint NOT NULL,
    body bytea NOT NULL
)
WITH (fillfactor='20');
CREATE TABLE public.durable_owners (
    group_id integer NOT NULL,
    shard integer NOT NULL,
    node bigint,
    token bigint NOT NULL
);
CREATE TABLE public.durable_receipts (
    group_id integer NOT NULL,
    shard integer NOT NULL,
    expires bigint NOT NULL,
    id bytea NOT NULL,
    body bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.02', vacuum_truncate='false');
CREATE TABLE public.durable_revision (
    id integer NOT NULL,
    revision bigint NOT NULL
);
CREATE TABLE public.durable_shards (
    group_id integer NOT NULL,
    shard integer NOT NULL,
    token bigint NOT NULL,
    sequence bigint NOT NULL,
    clock bigint NOT NULL
)
WITH (fillfactor='20');
CREATE TABLE public.durable_versions (
    group_id integer NOT NULL,
    version bigint NOT NULL
);
ALTER TABLE ONLY public.durable_format
    ADD CONSTRAINT durable_format_pkey PRIMARY KEY (version);
ALTER TABLE ONLY public.durable_groups
    ADD CONSTRAINT durable_groups_name_key UNIQUE (name);
ALTER TABLE ONLY public.durable_groups
    ADD CONSTRAINT durable_groups_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.durable_messages
    ADD CONSTRAINT durable_messages_pkey PRIMARY KEY (group_id, shard, due, id);
ALTER TABLE ONLY public.durable_migrations
    ADD CONSTRAINT durable_migrations_pkey PRIMARY KEY (number);
ALTER TABLE ONLY public.durable_nodes
    ADD CONSTRAINT durable_nodes_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.durable_owners
    ADD CONSTRAINT durable_owners_pkey PRIMARY KEY (group_id, shard);
ALTER TABLE ONLY public.durable_receipts
    ADD CONSTRAINT durable_receipts_pkey PRIMARY KEY (id, group_id);
ALTER TABLE ONLY public.durable_revision
    ADD CONSTRAINT durable_revision_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.durable_shards
    ADD CONSTRAINT durable_shards_pkey PRIMARY KEY (group_id, shard);
ALTER TABLE ONLY public.durable_states
    ADD CONSTRAINT durable_states_pkey PRIMARY KEY (key, group_id);
ALTER TABLE ONLY public.durable_versions
    ADD CONSTRAINT durable_versions_pkey PRIMARY KEY (group_id, version);
CREATE INDEX durable_messages_by_key ON public.durable_messages USING btree (key, group_id, due, id) WHERE (key >= '\x'::bytea);
CREATE INDEX durable_messages_by_name ON public.durable_messages USING btree (group_id, id) WHERE (substr(id, 1, 1) = decode('05'::text, 'hex'::text));
CREATE INDEX durable_receipts_by_expiry ON public.durable_receipts USING btree (shard, group_id, expires);
CREATE INDEX durable_states_by_group ON public.durable_states USING btree (group_id, key) WHERE (key >= '\x'::bytea);
CREATE TRIGGER durable_check_fence AFTER UPDATE OF token ON public.durable_shards FOR EACH ROW WHEN ((new.token <> old.token)) EXECUTE FUNCTION public.durable_check_fence();
CREATE TRIGGER durable_guard_floors AFTER INSERT ON public.durable_messages REFERENCING NEW TABLE AS inserted FOR EACH STATEMENT EXECUTE FUNCTION public.durable_guard_floors();
GRANT SELECT ON SEQUENCE public.durable_horizon TO PUBLIC;
GRANT SELECT,USAGE ON SEQUENCE public.durable_late_inserts TO PUBLIC;
GRANT SELECT ON TABLE public.durable_migrations TO PUBLIC;
GRANT SELECT ON TABLE public.durable_owners TO PUBLIC;
GRANT SELECT ON TABLE public.durable_versions TO PUBLIC;
