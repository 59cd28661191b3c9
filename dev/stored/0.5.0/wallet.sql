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
CREATE FUNCTION public.durable_begin() RETURNS void
    LANGUAGE plpgsql
    AS $$ BEGIN
    PERFORM set_config('lock_timeout', '2s', true), set_config('plan_cache_mode', 'force_generic_plan', true),
        set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true),
        set_config('client_min_messages', 'warning', true);
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN SET LOCAL synchronous_commit = on; END IF;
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
CREATE TABLE public.durable_receipts (
    group_id integer NOT NULL,
    shard integer NOT NULL,
    expires bigint NOT NULL,
    id bytea NOT NULL,
    body bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.02', vacuum_truncate='false');
CREATE TABLE public.durable_shards (
    group_id integer NOT NULL,
    shard integer NOT NULL,
    token bigint NOT NULL,
    sequence bigint NOT NULL,
    clock bigint NOT NULL
)
WITH (fillfactor='20');
CREATE TABLE public.durable_states (
    group_id integer NOT NULL,
    key bytea NOT NULL,
    body bytea NOT NULL
)
WITH (fillfactor='80');
INSERT INTO public.durable_format VALUES
	(1);
INSERT INTO public.durable_groups VALUES
	(1, 'accounts', 32, 1885933523440364986);
INSERT INTO public.durable_messages VALUES
	(1, 6, 1, '\x0200000006000663c95d376e2d00000000000000020000', '\x736176696e6773', 0, '\x00000001000000000000000281a772656c6561736581a4686f6c6401'),
	(1, 6, 100000000000000, '\x0200000006000663c95d376e2d00000000000000030000', '\x736176696e6773', 0, '\x00000001000000000000000381a772656c6561736581a4686f6c6402');
INSERT INTO public.durable_receipts VALUES
	(1, 6, 86400009, '\x01f1edc2993c09741217bfda215b52751f797f22ec', '\x3af52447dde8ba350082a76f7574636f6d65a4646f6e65a762616c616e6365cd01f4'),
	(1, 6, 25020, '\x0092d32f929416e0c6b7161d990000000000000000', '\x499ab8360483506f0082a76f7574636f6d65a468656c64a4686f6c6401'),
	(1, 6, 25028, '\x0092d32f929416e0c6b7161d990000000000000001', '\xbe5e389acf73b9aa0082a76f7574636f6d65a468656c64a4686f6c6402');
INSERT INTO public.durable_shards VALUES
	(1, 0, 1, 0, 0),
	(1, 12, 1, 0, 0),
	(1, 10, 1, 0, 0),
	(1, 1, 1, 0, 0),
	(1, 13, 1, 0, 0),
	(1, 11, 1, 0, 0),
	(1, 14, 1, 0, 0),
	(1, 15, 1, 0, 0),
	(1, 16, 1, 0, 0),
	(1, 17, 1, 0, 0),
	(1, 18, 1, 0, 0),
	(1, 19, 1, 0, 0),
	(1, 2, 1, 0, 0),
	(1, 20, 1, 0, 0),
	(1, 22, 1, 0, 0),
	(1, 21, 1, 0, 0),
	(1, 23, 1, 0, 0),
	(1, 24, 1, 0, 0),
	(1, 25, 1, 0, 0),
	(1, 3, 1, 0, 0),
	(1, 4, 1, 0, 0),
	(1, 8, 1, 0, 0),
	(1, 7, 1, 0, 0),
	(1, 5, 1, 0, 0),
	(1, 9, 1, 0, 0),
	(1, 6, 1, 3, 28),
	(1, 26, 1, 0, 0),
	(1, 27, 1, 0, 0),
	(1, 29, 1, 0, 0),
	(1, 28, 1, 0, 0),
	(1, 30, 1, 0, 0),
	(1, 31, 1, 0, 0);
INSERT INTO public.durable_states VALUES
	(1, '\x736176696e6773', '\x00000001000000000000000383a762616c616e6365ccc8a5686f6c6473820182a6616d6f756e74ccc8a665787069727982b0736563735f73696e63655f65706f6368ce6b33f246b16e616e6f735f73696e63655f65706f6368ce056c8cc00282a6616d6f756e7464a665787069727982b0736563735f73696e63655f65706f6368ce6b33f5cab16e616e6f735f73696e63655f65706f6368ce05e69ec0a96c6173745f686f6c6402');
SELECT pg_catalog.setval('public.durable_groups_id_seq', 1, true);
ALTER TABLE ONLY public.durable_format
    ADD CONSTRAINT durable_format_pkey PRIMARY KEY (version);
ALTER TABLE ONLY public.durable_groups
    ADD CONSTRAINT durable_groups_name_key UNIQUE (name);
ALTER TABLE ONLY public.durable_groups
    ADD CONSTRAINT durable_groups_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.durable_messages
    ADD CONSTRAINT durable_messages_pkey PRIMARY KEY (group_id, shard, due, id);
ALTER TABLE ONLY public.durable_receipts
    ADD CONSTRAINT durable_receipts_pkey PRIMARY KEY (id, group_id);
ALTER TABLE ONLY public.durable_shards
    ADD CONSTRAINT durable_shards_pkey PRIMARY KEY (group_id, shard);
ALTER TABLE ONLY public.durable_states
    ADD CONSTRAINT durable_states_pkey PRIMARY KEY (key, group_id);
CREATE INDEX durable_receipts_by_expiry ON public.durable_receipts USING btree (shard, group_id, expires);
