-- Queries for PostgreSQL only. One with the same name as a query in queries.sql overrides it.

-- name: set_up_transaction
-- Set the search path, the lock timeout, and enough memory to join long lists quickly.
-- The first two settings make keys and times round-trip exactly, whatever the database's defaults.
SELECT
    set_config('standard_conforming_strings', 'on', true),
    set_config('extra_float_digits', '3', true),
    set_config('search_path', 'lockdoctor', true),
    set_config('lock_timeout', :wait, true),
    set_config('work_mem', '64MB', true);

-- name: ask_of_hold
-- Add requested holds in bulk. Each parameter is an array with one column's values.
INSERT INTO asked_hold (place, key, create_revision, mod_revision, lease_id)
SELECT * FROM unnest(?::bigint[], ?::bytea[], ?::bigint[], ?::bigint[], ?::bigint[]);

-- name: ask_of_lease
-- Add requested leases in bulk. Each parameter is an array with one column's values.
INSERT INTO asked_lease (place, lease_id)
SELECT * FROM unnest(?::bigint[], ?::bigint[]) ON CONFLICT DO NOTHING;

-- name: drop_asked
-- Drop the temporary tables of requested holds and leases.
DROP TABLE IF EXISTS asked_hold, asked_lease;

-- name: lock
-- Take the advisory lock named :what, such as a cluster ID, until the transaction ends.
SELECT pg_advisory_xact_lock(hashtextextended('lockdoctor ' || :what, 0));

-- name: try_lock
-- Take the advisory lock named :what if it is free, without waiting.
SELECT pg_try_advisory_xact_lock(hashtextextended('lockdoctor ' || :what, 0)) AS is_free;

-- name: has_schema
-- Check whether the schema and the history exist.
-- This reads the catalog, because to_regclass() can miss what a concurrent run has just created.
SELECT count(*) > 0 AS has_schema, count(pg_class.oid) > 0 AS has_history
FROM pg_namespace
LEFT JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = 'layout'
WHERE nspname = 'lockdoctor';

-- name: layout
-- Get the schema version: the number of migrations applied.
SELECT coalesce(max(step), 0) AS steps FROM lockdoctor.layout;

-- name: add_schema
-- Create the schema that contains the history.
CREATE SCHEMA lockdoctor;

-- name: add_layout
-- Create the table of applied migrations.
CREATE TABLE IF NOT EXISTS lockdoctor.layout (step BIGINT PRIMARY KEY);

-- name: take_step
-- Record that a migration was applied.
INSERT INTO lockdoctor.layout (step) VALUES (:step);

-- name: lacks_replica_identity
-- Return a row if a publication has the one table without a primary key. Every DELETE on it fails.
SELECT 1 FROM pg_class
WHERE oid = 'pending_finding'::regclass AND relreplident = 'd'
    AND NOT EXISTS (SELECT 1 FROM pg_index WHERE indrelid = pg_class.oid AND indisprimary)
    AND EXISTS (
        SELECT 1 FROM pg_publication JOIN pg_publication_tables USING (pubname)
        WHERE pubdelete AND schemaname = 'lockdoctor' AND tablename = relname
    );

-- name: set_replica_identity
-- Let logical replication identify that table's rows by all of their columns.
ALTER TABLE pending_finding REPLICA IDENTITY FULL;

-- name: last_runs
-- Get the ID of each lineage's latest run.
SELECT id, (SELECT max(run.id) FROM run WHERE lineage_id = lineage.id) AS run_id FROM lineage;

-- name: last_ends_before_clock
-- Get each clock's latest run end, among the runs stored before :clock_id was first used.
SELECT clock.id AS clock_id, before.ended_at
FROM clock
CROSS JOIN LATERAL (
    SELECT ended_at FROM run
    WHERE clock_id = clock.id AND id < (SELECT min(id) FROM run WHERE clock_id = :clock_id)
    ORDER BY id DESC
    LIMIT 1
) AS before;

-- name: first_run
-- Get the cluster of the oldest run, and whether that run has expired.
SELECT cluster_id, stored_at < extract(epoch FROM clock_timestamp()) - :keep_s AS is_old
FROM run JOIN lineage ON lineage.id = run.lineage_id
ORDER BY run.id
LIMIT 1;

-- name: old_runs
-- List a cluster's expired runs, oldest first.
SELECT run.id
FROM run JOIN lineage ON lineage.id = run.lineage_id
WHERE cluster_id = :cluster_id
    AND stored_at < extract(epoch FROM clock_timestamp()) - :keep_s
ORDER BY run.id
LIMIT :runs;

-- name: keep_readings_of_settled
-- Move the samples of locks with a cached verdict to the latest run, before old runs are deleted.
UPDATE stretch SET last_run_id = (SELECT max(id) FROM run WHERE lineage_id = stretch.lineage_id)
WHERE last_run_id <= :run_id
    AND lineage_id IN (SELECT id FROM lineage WHERE cluster_id = :cluster_id)
    AND (lineage_id, lease_id) IN (
        SELECT settled_scope.lineage_id, lease_id
        FROM settled JOIN settled_scope ON settled_scope.id = scope_id
    );

-- name: keep_holds_of_settled
-- Move the holds of locks with a cached verdict to the last check that saw them.
UPDATE hold SET (last_clock_id, last_asked_at, last_run_id) = (
    SELECT last_clock_id, last_asked_at, last_run_id FROM seen_hold
    WHERE lineage_id = hold.lineage_id AND key = hold.key AND create_revision = hold.create_revision
)
WHERE last_run_id <= :run_id
    AND lineage_id IN (SELECT id FROM lineage WHERE cluster_id = :cluster_id)
    AND (lineage_id, key, create_revision) IN (
        SELECT settled_scope.lineage_id, key, create_revision
        FROM settled JOIN settled_scope ON settled_scope.id = scope_id
    );

-- name: forget_runs_of_cluster
-- Delete a cluster's runs up to :run_id. This cascades to the rows that they were the last to see.
DELETE FROM run
WHERE id <= :run_id AND lineage_id IN (SELECT id FROM lineage WHERE cluster_id = :cluster_id);

-- name: forget_empty_lineages
-- Delete a cluster's lineages that have no runs left.
DELETE FROM lineage
WHERE cluster_id = :cluster_id AND NOT EXISTS (SELECT 1 FROM run WHERE lineage_id = lineage.id);

-- name: used_bytes
-- Get the total size of the history's tables and indexes.
SELECT coalesce(sum(pg_total_relation_size(oid)), 0)
FROM pg_class
WHERE relnamespace = 'lockdoctor'::regnamespace AND relkind = 'r';
