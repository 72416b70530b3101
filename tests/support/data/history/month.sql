-- What runs every five minutes on :clusters clusters store in :days days, made from the first one's last run.
-- The runs of three machines have numbers below 1, so that those that are there stay the last ones.
SET search_path TO lockdoctor;
INSERT INTO lineage (cluster_id) SELECT 'other ' || g FROM generate_series(2, :clusters) AS g;
INSERT INTO clock (boot_id, offset_s) VALUES ('b', 0), ('c', 0);
INSERT INTO run (
    id, lineage_id, command, prefixes, clock_id, started_at, ended_at, first_revision, revision,
    raft_term, severity, holds, findings, sessions, judged_by, ended_sessions, stored_at
)
SELECT
    lineage.id - (number + 1) * :clusters, lineage.id, command, prefixes, clock.id,
    started_at - 300 * number, ended_at - 300 * number, first_revision, revision - number,
    raft_term, severity, holds, findings, sessions, judged_by, 0, stored_at - 300 * number
FROM run
CROSS JOIN generate_series(1, :days * 288) AS number
CROSS JOIN lineage
JOIN clock ON clock.id = 1 + number % 3
WHERE run.id = (SELECT max(id) FROM run);
INSERT INTO mark
SELECT lineage_id, id, clock_id, started_at, started_at, clock_id, ended_at, ended_at, id
FROM run WHERE id < 1;
INSERT INTO hold
SELECT
    lineage.id, key, create_revision, lease_id, recipe, lock_name, 1 + create_revision % 3, first_answered_at,
    last_clock_id, last_asked_at, held_clock_id, held_first_answered_at, runs, lineage.id - 2 * :clusters
FROM hold CROSS JOIN lineage WHERE lineage.id > 1;
INSERT INTO stretch
SELECT
    lineage.id, lease_id, number + more, granted_ttl_s, raft_term, 1 + more % 3, first_asked_at,
    first_answered_at, first_remaining_ttl_s, last_clock_id, last_asked_at, last_answered_at,
    last_remaining_ttl_s, readings, lineage.id - 2 * :clusters
FROM stretch CROSS JOIN lineage CROSS JOIN generate_series(0, 7) AS more WHERE lineage.id > 1;
INSERT INTO listed_lease
SELECT lineage.id, lease_id, first_run_id, was_session, is_in_use
FROM listed_lease CROSS JOIN lineage WHERE lineage.id > 1;
ANALYZE;
