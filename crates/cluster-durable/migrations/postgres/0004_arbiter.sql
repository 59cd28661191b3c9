-- The store as the arbiter of groups. Nodes of 0.5.0 ignore all of it, but cannot serve such a group.

-- One row for each process. Free room in each page lets a heartbeat leave the index alone.
CREATE TABLE IF NOT EXISTS durable_nodes (
    id bigint PRIMARY KEY, name text NOT NULL, since bigint NOT NULL, beat bigint NOT NULL, body bytea NOT NULL
) WITH (fillfactor = 20);

-- Its one row changes with every change of the nodes but a heartbeat.
CREATE TABLE IF NOT EXISTS durable_revision (id int PRIMARY KEY, revision bigint NOT NULL);

-- A group has rows here if the store is its arbiter. A shard is free unless its node has a row.
CREATE TABLE IF NOT EXISTS durable_owners (
    group_id int, shard int, node bigint, token bigint NOT NULL,
    PRIMARY KEY (group_id, shard)
);
-- Every fence reads it, also that of a user who has only the rights of an earlier version.
GRANT SELECT ON durable_owners TO PUBLIC;

INSERT INTO durable_migrations VALUES (4) ON CONFLICT DO NOTHING;

CREATE OR REPLACE FUNCTION durable_check_fence() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF EXISTS (SELECT FROM durable_owners WHERE group_id = NEW.group_id AND shard = NEW.shard AND token <> NEW.token) THEN
        RAISE 'the store is the arbiter of this group, and has not given this node the shard: either this node asks voters, or another has claimed the shard since';
    END IF;
    RETURN NULL;
END $$;

DO $trigger$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'durable_shards'::regclass AND tgname = 'durable_check_fence') THEN
        CREATE TRIGGER durable_check_fence AFTER UPDATE OF token ON durable_shards
            FOR EACH ROW WHEN (NEW.token <> OLD.token) EXECUTE FUNCTION durable_check_fence();
    END IF;
END $trigger$;

-- A restored copy, or the successor of a primary, must not give out the same numbers again.
CREATE OR REPLACE FUNCTION durable_after(_number bigint) RETURNS bigint LANGUAGE sql AS $$
    SELECT greatest(_number + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
$$;

CREATE OR REPLACE FUNCTION durable_revise() RETURNS bigint LANGUAGE sql AS $$
    INSERT INTO durable_revision VALUES (1, durable_after(0))
        ON CONFLICT (id) DO UPDATE SET revision = durable_after(durable_revision.revision) RETURNING revision
$$;

-- It locks no row that a commit locks, so it waits for none. It skips the locked rows of other nodes, and takes the
-- revision's lock after its last wait, so two calls cannot deadlock.
CREATE OR REPLACE PROCEDURE durable_arbitrate(
    _id bigint, _beat bigint, _is_new boolean, _name text, _body bytea, _watched bigint[],
    _evicted bigint[], _evicted_beats bigint[], _adopted int[], _asked int[],
    _released_groups int[], _released_shards int[],
    _claimed_groups int[], _claimed_shards int[], _claimed_after bigint[], _token_floor bigint,
    INOUT _revision bigint, INOUT _previous bigint, INOUT _tokens bigint[], INOUT _arbiters int[],
    INOUT _ids bigint[], INOUT _beats bigint[], INOUT _since bigint[], INOUT _bodies bytea[]
) LANGUAGE plpgsql AS $$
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
