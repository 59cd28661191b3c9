SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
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
CREATE FUNCTION public.durable_has_index() RETURNS boolean
    LANGUAGE plpgsql
    AS $$ BEGIN
    RETURN EXISTS (SELECT FROM pg_index WHERE indexrelid = to_regclass('durable_messages_by_key') AND indisvalid);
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
     JOIN public.durable_groups ON ((durable_groups.id = durable_states.group_id)));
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
INSERT INTO public.durable_format VALUES (1);
INSERT INTO public.durable_groups VALUES (1, 'copies', 4, 1795571431908034471);
INSERT INTO public.durable_groups VALUES (2, 'texts', 4, 1795571433369926754);
INSERT INTO public.durable_messages VALUES (2, 1, 33248390360106, '\x05dea285d9f7d0eb3c71c0ce704bf7d82500061568f31b64c200061568f3215531', '\x63616e63656c6c6564', 0, '\x0000000100061568f32155319181a6417070656e64a6206e65766572');
INSERT INTO public.durable_messages VALUES (2, 1, 33248390360106, '\x0554cdc68af1cdfe5fb5bd88019b1af02f00061568f31b64c200061568f3215531', '\x63616e63656c6c6564', 0, '\x0000000100061568f32155319181a6417070656e64a6206e65766572');
INSERT INTO public.durable_messages VALUES (2, 0, 33248390360274, '\x05a8e3946fda3b3f7d1d6a20caf2842d4c00061568f31b63f100061568f3227259', '\x657261736564', 0, '\x0000000100061568f32272599181a6417070656e64a6206e65766572');
INSERT INTO public.durable_messages VALUES (2, 1, 1712393960330, '\x0536f3c0052fb389f63aa5ec1bb639942100061568f31b64c200061568f3215532', '\x6e616d6564', 0, '\x0000000100061568f32155329181a6417070656e64a6206669726564');
INSERT INTO public.durable_messages VALUES (2, 3, 33248390360423, '\x05dba63c37a13a1d8a523a68e2c01a8b1600061568f31b65b800061568f320d831', '\x7265706c61636564', 0, '\x0000000100061568f320d8319181a6417070656e64a6206e65766572');
INSERT INTO public.durable_messages VALUES (1, 3, 1712390360463, '\x030000000100061568f31b64c200061568f3215533000000000002', '\x706c61696e', 0, '\x0000000100061568f32155339181a6417070656e64a131');
INSERT INTO public.durable_messages VALUES (1, 3, 1712390360463, '\x030000000100061568f31b64c200061568f3215533000100000002', '\x706c61696e', 0, '\x0000000100061568f32155339281a6417070656e64a13281a84f726967696e616c92a673656e6465729181a6417070656e64a920616e737765726564');
INSERT INTO public.durable_messages VALUES (1, 3, 1712393960457, '\x040000000100061568f31b64c200061568f3215533000200000002', '\x74696d6564', 0, '\x0000000100061568f32155339181a6417070656e64a133');
INSERT INTO public.durable_messages VALUES (2, 0, 1712390360877, '\x030000000000061568f31b63f100061568f322725a0000', '\x737475636b', 1, '\x0000000140000000661100d89281a752657175697265a66d656e64656481a6417070656e64a8206170706c696564');
INSERT INTO public.durable_messages VALUES (2, 2, 1712393960672, '\x040000000200061568f31b655100061568f32057490000', '\x756e6e616d6564', 0, '\x0000000100061568f32057499181a6417070656e64a6206669726564');
INSERT INTO public.durable_migrations VALUES (1);
INSERT INTO public.durable_migrations VALUES (2);
INSERT INTO public.durable_migrations VALUES (3);
INSERT INTO public.durable_migrations VALUES (4);
INSERT INTO public.durable_migrations VALUES (5);
INSERT INTO public.durable_nodes VALUES (8886704197542310856, 'killed', 1712390359484995, 9, '\x8aa46e616d65a66b696c6c6564a46c696665cf18eb26b48eda7c62a668616e646c6500a961646472657373657391af3132372e302e302e313a3438383730a7636c7573746572a872656c6561736564a6746f6b656e7390af70617573655f6275646765745f6d73cd07d0a969735f736572766572c3a667726f7570739102a9756e7265616368656490');
INSERT INTO public.durable_owners VALUES (1, 0, 8353347785324288731, 1712390357966774);
INSERT INTO public.durable_owners VALUES (1, 1, 8353347785324288731, 1712390357966909);
INSERT INTO public.durable_owners VALUES (1, 2, 8353347785324288731, 1712390357966965);
INSERT INTO public.durable_owners VALUES (1, 3, 8353347785324288731, 1712390357967010);
INSERT INTO public.durable_owners VALUES (2, 0, 8886704197542310856, 1712390359704561);
INSERT INTO public.durable_owners VALUES (2, 1, 8886704197542310856, 1712390359704770);
INSERT INTO public.durable_owners VALUES (2, 2, 8886704197542310856, 1712390359704913);
INSERT INTO public.durable_owners VALUES (2, 3, 8886704197542310856, 1712390359705016);
INSERT INTO public.durable_receipts VALUES (2, 1, 86400013, '\x01b5c3392d6f17c407123fc1f60b070723c7ebd60c', '\xa414108a0b60a15f0009');
INSERT INTO public.durable_receipts VALUES (2, 1, 86400013, '\xffc22cf9764b68afbf2de7fd178344561e00061568f321553101b5c3392d6f17c407123fc1f60b070723c7ebd60c', '\x');
INSERT INTO public.durable_receipts VALUES (2, 0, 86400107, '\x01435754d614174b3a648db804310fcac1ac8a4db9', '\xcc2c407fcbd4a0000006');
INSERT INTO public.durable_receipts VALUES (2, 0, 86400107, '\xff4ad19eeb48236d9c690cde1dca812b0500061568f322725901435754d614174b3a648db804310fcac1ac8a4db9', '\x');
INSERT INTO public.durable_receipts VALUES (2, 1, 86400236, '\x011fdbd05f4844b0516434ea34c16426ad66059855', '\x4395615333c4926a0005');
INSERT INTO public.durable_receipts VALUES (2, 1, 86400236, '\xff9342c3b58814f0da85ebcda5245a201600061568f3215532011fdbd05f4844b0516434ea34c16426ad66059855', '\x');
INSERT INTO public.durable_receipts VALUES (2, 3, 86400362, '\x01cdf9bdcd8aad744c2ce8cc323e31c68c4230eb77', '\xe8409040e2e67f2c0008');
INSERT INTO public.durable_receipts VALUES (2, 3, 86400362, '\xffd78896de007f1f018dda5348c43e061b00061568f320d83101cdf9bdcd8aad744c2ce8cc323e31c68c4230eb77', '\x');
INSERT INTO public.durable_receipts VALUES (2, 1, 86400372, '\x011d96cc1269910dd548e9e7fc213a37dd697fff5e', '\x558cd5e0b0e046fd0006');
INSERT INTO public.durable_receipts VALUES (2, 1, 86400372, '\xfff33a87706f8e87ee6f9277216d96271100061568f3215533011d96cc1269910dd548e9e7fc213a37dd697fff5e', '\x');
INSERT INTO public.durable_receipts VALUES (2, 0, 86400403, '\x0185abdaa98a33cdc32b137b59fce6fbd3ed010c87', '\xb5bc895e5e7578120005');
INSERT INTO public.durable_receipts VALUES (2, 0, 86400403, '\xfffb98aa6f93028b96e1e49c683125002a00061568f322725a0185abdaa98a33cdc32b137b59fce6fbd3ed010c87', '\x');
INSERT INTO public.durable_receipts VALUES (2, 2, 86400736, '\x014aebaeeea126526e28ec7f5c5a179ffcab037d2a', '\x8d63bb0d75bd97250007');
INSERT INTO public.durable_receipts VALUES (2, 2, 86400736, '\xffc13de82d03bf9843d80d9c0bef87afef00061568f3205749014aebaeeea126526e28ec7f5c5a179ffcab037d2a', '\x');
INSERT INTO public.durable_revision VALUES (1, 1712390359629844);
INSERT INTO public.durable_shards VALUES (1, 1, 1712390357966909, 1712390358003005, 171);
INSERT INTO public.durable_shards VALUES (2, 3, 1712390359705016, 1712390360062001, 362);
INSERT INTO public.durable_shards VALUES (2, 1, 1712390359704770, 1712390360094003, 372);
INSERT INTO public.durable_shards VALUES (2, 0, 1712390359704561, 1712390360167003, 505);
INSERT INTO public.durable_shards VALUES (2, 2, 1712390359704913, 1712390360029001, 737);
INSERT INTO public.durable_shards VALUES (1, 3, 1712390357967010, 1712390358083005, 61);
INSERT INTO public.durable_shards VALUES (1, 0, 1712390357966774, 1712390358048006, 107);
INSERT INTO public.durable_shards VALUES (1, 2, 1712390357966965, 1712390358119004, 41);
INSERT INTO public.durable_states VALUES (2, '\x63616e63656c6c6564', '\x0000000100061568f3215531a963616e63656c6c6564');
INSERT INTO public.durable_states VALUES (2, '\x657261736564', '\x0000000100061568f3227259a6657261736564');
INSERT INTO public.durable_states VALUES (2, '\x6e616d6564', '\x0000000100061568f3215532a56e616d6564');
INSERT INTO public.durable_states VALUES (2, '\x7265706c61636564', '\x0000000100061568f320d831a87265706c61636564');
INSERT INTO public.durable_states VALUES (2, '\x73656e646572', '\x0000000100061568f3215533a673656e646572');
INSERT INTO public.durable_states VALUES (2, '\x737475636b', '\x0000000100061568f322725aa5737475636b');
INSERT INTO public.durable_states VALUES (2, '\x756e6e616d6564', '\x0000000100061568f3205749a7756e6e616d6564');
SELECT pg_catalog.setval('public.durable_groups_id_seq', 2, true);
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
CREATE INDEX durable_receipts_by_expiry ON public.durable_receipts USING btree (shard, group_id, expires);
CREATE INDEX durable_states_by_group ON public.durable_states USING btree (group_id, key) WHERE (key >= '\x'::bytea);
CREATE TRIGGER durable_check_fence AFTER UPDATE OF token ON public.durable_shards FOR EACH ROW WHEN ((new.token <> old.token)) EXECUTE FUNCTION public.durable_check_fence();
GRANT SELECT ON TABLE public.durable_migrations TO PUBLIC;
GRANT SELECT ON TABLE public.durable_owners TO PUBLIC;
GRANT SELECT ON TABLE public.durable_versions TO PUBLIC;
