-- Amends objects of earlier files in place, and keeps all that their owner can safely set. No node needs any of it, so this file records no
-- number in `durable_migrations`: a user who owns nothing can start without it, and the program `cluster-durable` of 0.9.0 refuses a
-- store with a number that it does not know. Each start runs it, and it writes only if there is something to amend.

DO $$ DECLARE
    _view oid := to_regclass(format('%I.durable_json_states', current_schema()));
    _function oid;
BEGIN
    -- `to_regclass` searches the whole path, so these took the index of another schema for their own.
    FOR _function IN SELECT p.oid FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
        WHERE nspname = current_schema() AND proname IN ('durable_has_index', 'durable_has_name_index')
            AND strpos(prosrc, ' AND indisvalid);') > 0 AND pg_has_role(proowner, 'USAGE')
    LOOP
        BEGIN
            EXECUTE replace(pg_get_functiondef(_function), ' AND indisvalid);',
                ' AND indisvalid AND indrelid = ''durable_messages''::regclass);');
        EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
            RAISE WARNING '% is not amended: have its owner run 0009_amendments.sql', _function::regproc;
        END;
    END LOOP;

    -- With `security_invoker`, the view's readers need rights on its tables. So a view that may have readers gets the option only
    -- under row security, which they would otherwise bypass. A value that the owner has set stays.
    IF current_setting('server_version_num')::int < 150000 OR _view IS NULL OR EXISTS (
        SELECT FROM pg_class, pg_options_to_table(reloptions) WHERE oid = _view AND option_name = 'security_invoker')
    THEN
        RETURN;
    END IF;
    IF current_setting('durable.is_view_new', true) = 'on'
        OR EXISTS (SELECT FROM pg_class WHERE oid IN ('durable_groups'::regclass, 'durable_states'::regclass) AND relrowsecurity)
        OR NOT EXISTS (SELECT FROM durable_groups)
    THEN
        BEGIN
            ALTER VIEW durable_json_states SET (security_invoker = on);
        EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
            RAISE WARNING 'durable_json_states still reads with its owner''s rights: have its owner run 0009_amendments.sql';
        END;
    END IF;
END $$;

-- A commit deletes its applied messages one by one, which takes three times as long as one statement for all. That statement goes
-- in front of the loop, which then runs only if a row was missed, as when an operator has updated it meanwhile. The statement
-- finds rows by `ctid`, so that no statistics change its plan. That needs a right on the whole table, and the ids keep partitions apart.
DO $$ DECLARE
    _procedure oid;
    _loop text := 'FOR n IN 1 .. cardinality(_consumed_of) LOOP';
    _all_at_once text := $new$IF cardinality(_consumed_of) > 1 AND has_table_privilege('durable_messages'::regclass, 'SELECT') THEN
        DECLARE
            _deleted_at_once int;
        BEGIN
            DELETE FROM durable_messages WHERE ctid = ANY (ARRAY (
                    SELECT (SELECT ctid FROM durable_messages WHERE group_id = _group AND shard = _shards[i] AND due = r.due AND id = r.id)
                    FROM unnest(_consumed_of, _consumed_dues, _consumed_ids) AS r (i, due, id) WHERE _applies[i]))
                AND (id IN (SELECT unnest(_consumed_ids))) IS TRUE;
            GET DIAGNOSTICS _deleted_at_once = ROW_COUNT;
            IF _deleted_at_once = cardinality(_consumed_of) THEN _consumed_of := '{}'; END IF;
        END;
    END IF;
    $new$;
BEGIN
    SELECT p.oid INTO _procedure FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
        WHERE nspname = current_schema() AND proname = 'durable_commit_ranged' AND pg_has_role(proowner, 'USAGE')
            AND strpos(prosrc, _loop) > 0 AND strpos(prosrc, '_deleted_at_once') = 0;
    IF FOUND THEN EXECUTE replace(pg_get_functiondef(_procedure), _loop, _all_at_once || _loop); END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'durable_commit_ranged is not amended: have its owner run 0009_amendments.sql';
END $$;

-- Two settings hide a late message from `durable_guard_floors`, so that it runs out of order: a sender's `session_replication_role`,
-- unless the trigger always fires, and a cache of the sequence. A disabled trigger stays so, because nodes then use no floors.
-- Commits queue behind these locks, so this comes last and waits only briefly. The next start tries again.
DO $$ BEGIN
    SET LOCAL lock_timeout = '200ms';
    IF EXISTS (SELECT FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid WHERE tgrelid = 'durable_messages'::regclass
        AND tgname = 'durable_guard_floors' AND tgenabled = 'O' AND pg_has_role(relowner, 'USAGE'))
    THEN
        ALTER TABLE durable_messages ENABLE ALWAYS TRIGGER durable_guard_floors;
    END IF;
    IF EXISTS (SELECT FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid
        WHERE seqrelid = to_regclass('durable_late_inserts') AND seqcache > 1 AND pg_has_role(relowner, 'USAGE'))
    THEN
        ALTER SEQUENCE durable_late_inserts CACHE 1;
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'a setting can still hide late messages (%): have the owner run 0009_amendments.sql', SQLERRM;
END $$;
