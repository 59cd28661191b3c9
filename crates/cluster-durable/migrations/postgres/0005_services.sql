-- Messages for other groups, named timers, erasure, lists of keys, and states as JSON. Nodes of 0.5.0 ignore all of it.

-- The versions above 1 in which a group has been written. Rows are only added, so commits share no lock here.
CREATE TABLE IF NOT EXISTS durable_versions (group_id int, version bigint, PRIMARY KEY (group_id, version));
GRANT SELECT ON durable_versions TO PUBLIC;

-- Whoever may write states by now may record their version. A table without any grant lists not even its owner.
DO $grants$ DECLARE _role text; BEGIN
    FOR _role IN SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = 'durable_states'::regclass AND privilege_type = 'INSERT'
    LOOP
        EXECUTE format('GRANT INSERT ON durable_versions TO %s', _role);
    END LOOP;
END $grants$;

INSERT INTO durable_migrations VALUES (5) ON CONFLICT DO NOTHING;

-- Without it, a list also passes the keys of other groups. It is left out of a large table, as the index of messages is.
DO $index$ BEGIN
    IF pg_relation_size('durable_states') < 32 * 1024 * 1024 THEN
        CREATE INDEX IF NOT EXISTS durable_states_by_group ON durable_states (group_id, key) WHERE key >= '';
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN NULL;
END $index$;

CREATE OR REPLACE PROCEDURE durable_find(
    _name text, INOUT _group int, INOUT _shards int, INOUT _origin bigint, INOUT _version bigint
) LANGUAGE plpgsql AS $$ BEGIN
    PERFORM durable_heads(0, '{}');
    SELECT id, shards, origin INTO _group, _shards, _origin FROM durable_groups WHERE name = _name;
    SELECT coalesce(max(version), 1) INTO _version FROM durable_versions WHERE group_id = _group;
    COMMIT;
END $$;

CREATE OR REPLACE PROCEDURE durable_list(
    _group int, _shard int, _from bytea, _limit int, INOUT _heads bigint[], INOUT _keys bytea[]
) LANGUAGE plpgsql AS $$ BEGIN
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

-- Empties up to `_limit` receipts of a key, and returns how many. A pointer's id is 255, the key's hash (16), the sequence of
-- its commit (8), and the receipt's id. `_before` has the first three. Rows that have expired are the sweep's.
CREATE OR REPLACE FUNCTION durable_blank(_group int, _shard int, _before bytea, _limit int) RETURNS int LANGUAGE plpgsql AS $$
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

-- As `durable_commit`, with the rest of a commit's fields. A withdrawal without a prefix is an erasure.
CREATE OR REPLACE PROCEDURE durable_commit_all(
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

-- Goes on with the erasures whose commits have left a row for that, and then deletes what has expired.
CREATE OR REPLACE PROCEDURE durable_sweep(_group int, _shards int[], _limit int, INOUT _count int) LANGUAGE plpgsql AS $$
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

-- Text cannot hold a NUL, which becomes U+FFFD.
CREATE OR REPLACE FUNCTION durable_text(_utf8 bytea) RETURNS text LANGUAGE plpgsql STABLE STRICT AS $$ BEGIN
    IF position(decode('00', 'hex') IN _utf8) > 0 THEN
        _utf8 := decode(replace(replace(encode(_utf8, 'escape'), E'\\\\', E'\\134'), E'\\000', E'\\357\\277\\275'), 'escape');
    END IF;
    RETURN convert_from(_utf8, 'UTF8');
EXCEPTION WHEN data_exception THEN RETURN encode(_utf8, 'escape');
END $$;

-- The MessagePack of a stored state or message as JSON, or NULL if that is damaged. It calls no function of ours, so it works
-- with any search_path.
CREATE OR REPLACE FUNCTION durable_json(_record bytea) RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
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

-- A view that exists is left alone, since replacing it would reset its options, and undo a later migration.
DO $view$ BEGIN IF to_regclass(format('%I.durable_json_states', current_schema())) IS NULL THEN
CREATE OR REPLACE VIEW durable_json_states AS
    SELECT name AS group_name, durable_text(key) AS key, durable_json(body) AS state, key AS key_bytes
    FROM durable_states JOIN durable_groups ON id = group_id;
END IF; END $view$;
