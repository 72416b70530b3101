-- The history's schema migrations. Never change a released step: add a new one.
--
-- In PostgreSQL, a reader cannot migrate. Raise OLDEST_READABLE_VERSION in postgres.py with a step
-- that changes what reader.py reads. Other roles need a new GRANT for a new table, but not for a
-- new column. SQLite before 3.35 cannot drop a column.
--
-- A file without an application_id is recognized by the text of its CREATE statements, apart from
-- their comments. The header of queries.sql explains the table names.
--
-- Timestamps are POSIX seconds on the clock in the adjacent *_clock_id column (see clocks.py).
-- Cluster and member IDs are stored as hex, because SQLite has no unsigned 64-bit integers.
-- last_run_id is the last run that saw a row. Deleting that run deletes the row.

-- step: 1
CREATE TABLE clock (
    id INTEGER PRIMARY KEY,
    boot_id TEXT,
    offset_s REAL NOT NULL  -- from the boot's steady clock to POSIX seconds
);

CREATE TABLE lineage (  -- a cluster, from one restored snapshot to the next
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    cluster_id TEXT NOT NULL
);

CREATE TABLE run (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    lineage_id INTEGER NOT NULL REFERENCES lineage (id),
    command TEXT NOT NULL,
    prefixes TEXT NOT NULL,  -- a JSON list, each in hexadecimal digits
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    started_at REAL NOT NULL,
    ended_at REAL NOT NULL,
    first_revision INTEGER NOT NULL,  -- no later than when any of its prefixes was read
    revision INTEGER NOT NULL,
    raft_term INTEGER NOT NULL,
    severity INTEGER NOT NULL,
    holds INTEGER NOT NULL,
    findings INTEGER NOT NULL,
    sessions INTEGER
);

CREATE INDEX run_of_lineage ON run (lineage_id);

CREATE INDEX run_over_prefixes ON run (lineage_id, prefixes);

CREATE TABLE mark (  -- answers that told one revision: the first and the last
    lineage_id INTEGER NOT NULL,
    revision INTEGER NOT NULL,
    first_clock_id INTEGER NOT NULL REFERENCES clock (id),
    first_asked_at REAL NOT NULL,
    first_answered_at REAL NOT NULL,
    last_clock_id INTEGER NOT NULL REFERENCES clock (id),
    last_asked_at REAL NOT NULL,
    last_answered_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, revision)
) WITHOUT ROWID;

CREATE INDEX mark_last_run ON mark (last_run_id);

CREATE TABLE probe (  -- the last answer that named a raft term and its leader
    lineage_id INTEGER NOT NULL,
    raft_term INTEGER NOT NULL,
    leader_id TEXT NOT NULL,  -- empty where the answer did not name one
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    asked_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, raft_term, leader_id)
) WITHOUT ROWID;

CREATE INDEX probe_last_run ON probe (last_run_id);

CREATE TABLE hold (
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    lease_id INTEGER NOT NULL,
    recipe TEXT NOT NULL,
    lock_name BLOB NOT NULL,
    first_clock_id INTEGER NOT NULL REFERENCES clock (id),
    first_answered_at REAL NOT NULL,
    last_clock_id INTEGER NOT NULL REFERENCES clock (id),
    last_asked_at REAL NOT NULL,
    held_clock_id INTEGER REFERENCES clock (id),  -- NULL as long as it only waited
    held_first_answered_at REAL,
    runs INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX hold_last_run ON hold (last_run_id);

CREATE TABLE stretch (  -- successive readings of a lease: the first and the last
    lineage_id INTEGER NOT NULL,
    lease_id INTEGER NOT NULL,
    number INTEGER NOT NULL,
    granted_ttl_s INTEGER NOT NULL,  -- 0 where the lease was gone
    raft_term INTEGER NOT NULL,
    first_clock_id INTEGER NOT NULL REFERENCES clock (id),
    first_asked_at REAL NOT NULL,
    first_answered_at REAL NOT NULL,
    first_remaining_ttl_s INTEGER NOT NULL,
    last_clock_id INTEGER NOT NULL REFERENCES clock (id),
    last_asked_at REAL NOT NULL,
    last_answered_at REAL NOT NULL,
    last_remaining_ttl_s INTEGER NOT NULL,
    readings INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, lease_id, number)
) WITHOUT ROWID;

CREATE INDEX stretch_last_run ON stretch (last_run_id);

CREATE TABLE keyless (  -- leases on which the last look found no keys
    lineage_id INTEGER NOT NULL,
    lease_id INTEGER NOT NULL,
    since_clock_id INTEGER NOT NULL REFERENCES clock (id),
    since_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, lease_id)
) WITHOUT ROWID;

CREATE INDEX keyless_last_run ON keyless (last_run_id);

CREATE TABLE finding (  -- one finding, for as long as successive runs had it
    id INTEGER PRIMARY KEY,
    lineage_id INTEGER NOT NULL,
    kind TEXT NOT NULL,
    recipe TEXT,  -- NULL, as the name, where it is of leases without keys
    lock_name BLOB,
    since_clock_id INTEGER NOT NULL REFERENCES clock (id),
    since_at REAL NOT NULL,
    runs INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE
);

CREATE INDEX finding_last_run ON finding (last_run_id, kind, recipe, lock_name);


-- step: 2
-- The limits that the verdicts depend on, or '' if unknown. Only runs with equal limits are compared.
ALTER TABLE run ADD COLUMN judged_by TEXT NOT NULL DEFAULT '';

-- How many sessions disappeared since the previous lease list. NULL if the run stored no list.
ALTER TABLE run ADD COLUMN ended_sessions INTEGER;

CREATE TABLE listed_lease (  -- the leases of the last list, with and without keys
    lineage_id INTEGER NOT NULL REFERENCES lineage (id) ON DELETE CASCADE,
    lease_id INTEGER NOT NULL,
    first_run_id INTEGER NOT NULL,  -- the first run that listed it; it may be forgotten
    was_session INTEGER NOT NULL DEFAULT 0,  -- once seen renewed and without keys
    PRIMARY KEY (lineage_id, lease_id)
) WITHOUT ROWID;

CREATE INDEX listed_lease_first_run ON listed_lease (lineage_id, first_run_id);

-- The subject of a finding: a hold, or keyless leases (8 bytes each, big-endian).
ALTER TABLE finding ADD COLUMN key BLOB;

ALTER TABLE finding ADD COLUMN create_revision INTEGER;

ALTER TABLE finding ADD COLUMN leases BLOB;


-- step: 3
-- Identifies the write that attached the key to its lease. NULL in rows from older versions.
ALTER TABLE hold ADD COLUMN mod_revision INTEGER;


-- step: 4
CREATE TABLE usual_hold (  -- one aggregate of a lock's earlier holds: bounds, not each hold
    lineage_id INTEGER NOT NULL,
    lock_name BLOB NOT NULL,
    recipe TEXT NOT NULL,
    holds INTEGER NOT NULL,  -- those with a lower and an upper bound
    shortest_at_least_s REAL NOT NULL,
    longest_at_least_s REAL NOT NULL,
    longest_at_most_s REAL NOT NULL,  -- of those counted
    until_revision INTEGER NOT NULL,  -- the last end of a hold that a watch counted
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, lock_name, recipe)
) WITHOUT ROWID;

CREATE INDEX usual_hold_last_run ON usual_hold (last_run_id);

-- Set once a later run has found the hold gone, and has added it to usual_hold or skipped it.
ALTER TABLE hold ADD COLUMN is_ended INTEGER NOT NULL DEFAULT 0;


-- step: 5
CREATE TABLE settled_scope (  -- checks over the same prefixes, judged by the same limits
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    lineage_id INTEGER NOT NULL REFERENCES lineage (id) ON DELETE CASCADE,
    prefixes TEXT NOT NULL,
    judged_by TEXT NOT NULL,
    turn INTEGER NOT NULL,  -- the number of these checks
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    UNIQUE (lineage_id, prefixes, judged_by)
);

CREATE INDEX settled_scope_last_run ON settled_scope (last_run_id);

CREATE TABLE settled (  -- locks whose verdicts cannot change before a moment
    scope_id INTEGER NOT NULL REFERENCES settled_scope (id) ON DELETE CASCADE,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    mod_revision INTEGER NOT NULL,
    lease_id INTEGER NOT NULL,
    kind TEXT NOT NULL,
    verdict TEXT NOT NULL,
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    held_since REAL NOT NULL,
    not_before REAL,  -- NULL where it is not known
    until REAL,  -- NULL where age does not matter
    ends_by REAL NOT NULL,
    raft_term INTEGER NOT NULL,
    PRIMARY KEY (scope_id, key)
) WITHOUT ROWID;

-- For a lease with no lock under the scanned prefixes: whether its last sample showed keys.
ALTER TABLE listed_lease ADD COLUMN is_in_use INTEGER NOT NULL DEFAULT 0;


-- step: 6
CREATE TABLE progress_page (  -- pages that report progress, since when with the same content
    lineage_id INTEGER NOT NULL,
    page TEXT NOT NULL,  -- a digest of the URL, which can have a secret
    content TEXT NOT NULL,  -- a digest of the body; empty for an error
    since_clock_id INTEGER NOT NULL REFERENCES clock (id),
    since_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, page)
) WITHOUT ROWID;

CREATE INDEX progress_page_last_run ON progress_page (last_run_id);


-- step: 7
CREATE TABLE notice (  -- findings reported to a destination, until their end is reported
    scope TEXT NOT NULL,  -- a digest of the destination and the cluster
    subject TEXT NOT NULL,
    lock_name BLOB,  -- NULL where it is not about one lock
    text TEXT NOT NULL,
    severity INTEGER NOT NULL,
    since_at REAL NOT NULL,  -- this and the next two on the wall clock, which all runs share
    sent_at REAL,
    claimed_until REAL NOT NULL,
    PRIMARY KEY (scope, subject)
) WITHOUT ROWID;


-- step: 8
-- The cluster's name in lockdoctor.toml, else the member that the run read from, or '' if unknown.
ALTER TABLE run ADD COLUMN endpoint TEXT NOT NULL DEFAULT '';


-- step: 9
CREATE TABLE opener (  -- code that left sessions open, by the last profile of a process
    lineage_id INTEGER NOT NULL,
    process TEXT NOT NULL,
    function TEXT NOT NULL,
    place TEXT NOT NULL,
    sessions INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, process, function, place)
) WITHOUT ROWID;

CREATE INDEX opener_last_run ON opener (last_run_id);


-- step: 10
-- Whether lockdoctor.toml accepted the finding in the last run that reported it.
ALTER TABLE finding ADD COLUMN is_accepted INTEGER NOT NULL DEFAULT 0;


-- step: 11
-- A check also sees the locks with a cached verdict, but does not update their rows in hold. This is
-- the number of the last check that is counted there. The view seen_hold adds the later ones.
ALTER TABLE settled ADD COLUMN turn INTEGER NOT NULL DEFAULT 0;

UPDATE settled SET turn = (SELECT turn FROM settled_scope WHERE id = scope_id);

CREATE VIEW seen_hold AS  -- each hold with its last sight, by whatever run
SELECT
    hold.lineage_id, hold.key, hold.create_revision, hold.lease_id, hold.recipe,
    hold.lock_name, hold.first_clock_id, hold.first_answered_at,
    coalesce(run.clock_id, hold.last_clock_id) AS last_clock_id,
    coalesce(run.started_at, hold.last_asked_at) AS last_asked_at,
    coalesce(run.id, hold.last_run_id) AS last_run_id,
    hold.held_clock_id, hold.held_first_answered_at,
    hold.runs + (
        SELECT CAST(coalesce(sum(settled_scope.turn - settled.turn), 0) AS INTEGER)
        FROM settled_scope JOIN settled ON settled.scope_id = settled_scope.id
        WHERE settled_scope.lineage_id = hold.lineage_id AND settled.key = hold.key
            AND settled.create_revision = hold.create_revision
    ) AS runs
FROM hold
LEFT JOIN run ON run.id > hold.last_run_id AND run.id = (
    SELECT max(settled_scope.last_run_id)
    FROM settled_scope JOIN settled ON settled.scope_id = settled_scope.id
    WHERE settled_scope.lineage_id = hold.lineage_id AND settled.key = hold.key
        AND settled.create_revision = hold.create_revision
);


-- step: 12
-- Releases 0.3.0 to 1.4.0 created their new tables without a step, so a history may have any of them.
DROP TABLE IF EXISTS hold_record;

DROP TABLE IF EXISTS released_hold;

CREATE TABLE IF NOT EXISTS kept_out (  -- holds during which others wanted the lock, since when
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    since_clock_id INTEGER NOT NULL REFERENCES clock (id),
    since_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS kept_out_last_run ON kept_out (last_run_id);

CREATE TABLE IF NOT EXISTS hold_end (  -- ends that a run saw, or caused, until a later run adds them
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    is_released INTEGER,  -- 0 where the lease expired or lockdoctor freed the lock; NULL if unknown
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    ended_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS hold_end_last_run ON hold_end (last_run_id);

CREATE TABLE IF NOT EXISTS freed_lock (  -- when lockdoctor last freed a lock
    lineage_id INTEGER NOT NULL,
    lock_name BLOB NOT NULL,
    recipe TEXT NOT NULL,
    freed_at REAL NOT NULL,  -- by the clock of the machine that did so: POSIX seconds
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, lock_name, recipe)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS freed_lock_last_run ON freed_lock (last_run_id);

CREATE TABLE IF NOT EXISTS tenure (  -- keys of leaders and registrations, with POSIX seconds
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    lock_name BLOB NOT NULL,
    is_leader INTEGER NOT NULL,
    instance TEXT NOT NULL,
    role TEXT NOT NULL,
    owner TEXT NOT NULL,
    first_at REAL NOT NULL,
    last_at REAL NOT NULL,
    ended_at REAL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS tenure_last_run ON tenure (last_run_id);

CREATE TABLE IF NOT EXISTS etcd_break (  -- restores, outages and new raft terms, with POSIX seconds
    lineage_id INTEGER NOT NULL,
    kind TEXT NOT NULL,
    after_at REAL NOT NULL,
    by_at REAL NOT NULL,
    from_revision INTEGER NOT NULL,
    to_revision INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, kind, after_at)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS etcd_break_last_run ON etcd_break (last_run_id);

CREATE TABLE IF NOT EXISTS ended_hold (  -- a bounded selection of each lock family's previous holds
    lineage_id INTEGER NOT NULL,
    family BLOB NOT NULL,  -- the lock's name with # for each ID
    recipe TEXT NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    lock_name BLOB NOT NULL,
    ending TEXT NOT NULL,
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    ended_at REAL NOT NULL,
    at_least_s REAL NOT NULL,
    at_most_s REAL,
    watch_revision INTEGER NOT NULL,
    was_reported INTEGER NOT NULL,
    was_unlocked INTEGER NOT NULL,
    free_runs INTEGER NOT NULL,
    holds INTEGER NOT NULL,  -- itself, and later ones that were not kept
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, family, recipe, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS ended_hold_last_run ON ended_hold (last_run_id);

CREATE TABLE IF NOT EXISTS expiry_count (  -- since when the leader's count of expiries stands still
    lineage_id INTEGER NOT NULL,
    state TEXT NOT NULL,
    since_revision INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS expiry_count_last_run ON expiry_count (last_run_id);

CREATE TABLE IF NOT EXISTS run_facts (  -- what follow-up commands repeat of a sampling run
    lineage_id INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    facts TEXT NOT NULL,  -- JSON; a version that cannot decode it samples again
    PRIMARY KEY (last_run_id)
);

CREATE TABLE IF NOT EXISTS hold_process (  -- the process that was last found to keep a hold alive
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    lease_id INTEGER NOT NULL,
    process TEXT NOT NULL,
    host TEXT NOT NULL,
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    seen_at REAL NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS hold_process_last_run ON hold_process (last_run_id);

CREATE TABLE IF NOT EXISTS hold_process_id (  -- valid for the hold_process row of the same run
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    scope TEXT NOT NULL,  -- the boot and the namespaces
    pid INTEGER NOT NULL,
    start_ticks INTEGER NOT NULL,
    exited_at REAL,  -- when it was first found gone, on the clock of that row
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS keyless_count (  -- runs whose `sessions` counts every keyless lease
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    counted_at REAL NOT NULL,  -- on the run's clock
    PRIMARY KEY (last_run_id)
) WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS pending_finding (  -- no alert, but the next run must know of it
    lineage_id INTEGER NOT NULL,
    kind TEXT NOT NULL,
    recipe TEXT NOT NULL,
    lock_name BLOB NOT NULL,
    key BLOB,
    create_revision INTEGER,
    since_clock_id INTEGER NOT NULL REFERENCES clock (id),
    since_at REAL NOT NULL,
    ended_at REAL,  -- on the same clock
    runs INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE
);

CREATE INDEX IF NOT EXISTS pending_finding_last_run ON pending_finding (last_run_id);

CREATE TABLE IF NOT EXISTS scan_flags (  -- the limit flags of a scan, for a command that repeats it
    run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    limits TEXT NOT NULL,  -- a JSON object
    PRIMARY KEY (run_id)
) WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS reported_hold (  -- holds that reached the point at which `check` warns
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS reported_hold_last_run ON reported_hold (last_run_id);

CREATE TABLE IF NOT EXISTS alert_record (  -- what one job has told one destination
    scope TEXT NOT NULL,  -- a digest of both
    record TEXT NOT NULL,  -- JSON; a version ignores the fields that it does not know
    PRIMARY KEY (scope)
);

CREATE TABLE IF NOT EXISTS lineage_address (  -- where runs reached a lineage; IDs are not unique
    lineage_id INTEGER NOT NULL,
    address TEXT NOT NULL,
    witnesses TEXT NOT NULL,  -- REVISION:LEASE of the oldest leased keys that the last run saw
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, address)
) WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS shared_hold (  -- holds whose session a run found to be shared
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    evidence TEXT NOT NULL,  -- JSON
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE TABLE IF NOT EXISTS once_leased (  -- keys without a lease that a run saw with one
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS once_leased_last_run ON once_leased (last_run_id);

CREATE TABLE IF NOT EXISTS blocked_hold (  -- holds whose holder waited behind a stuck lock
    lineage_id INTEGER NOT NULL,
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,
    blocker_revision INTEGER NOT NULL,  -- the create revision of the hold that it waited for
    clock_id INTEGER NOT NULL REFERENCES clock (id),
    unblocked_at REAL,  -- when its grace period began; NULL while it waits
    last_run_id INTEGER NOT NULL REFERENCES run (id) ON DELETE CASCADE,
    PRIMARY KEY (lineage_id, key, create_revision)
) WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS blocked_hold_last_run ON blocked_hold (last_run_id);

-- What identifies a local process: the boot and the namespaces, the PID, and its start time.
ALTER TABLE hold_process ADD COLUMN scope TEXT;

ALTER TABLE hold_process ADD COLUMN pid INTEGER;

ALTER TABLE hold_process ADD COLUMN start_ticks INTEGER;

-- When the process was first found gone.
ALTER TABLE hold_process ADD COLUMN exited_at REAL;

UPDATE hold_process SET (scope, pid, start_ticks, exited_at) = (
    SELECT scope, pid, start_ticks, exited_at FROM hold_process_id
    WHERE lineage_id = hold_process.lineage_id AND key = hold_process.key
        AND create_revision = hold_process.create_revision AND last_run_id = hold_process.last_run_id
);

DROP TABLE hold_process_id;

-- was_reported becomes a boolean. It was 2 for a reported hold. Version 0.5.0 wrote 1 for any finding,
-- even a suspect of 40s in a scan, which counts only if it lasted long enough for `check` to warn.
UPDATE ended_hold
SET was_reported = CASE WHEN was_reported = 2 OR at_least_s >= 600 THEN 1 ELSE 0 END
WHERE was_reported <> 0;

-- A negated lineage ID marked signs of sharing that did not come from --source. No rule uses those.
DELETE FROM shared_hold WHERE lineage_id < 0;

-- The kind of a wait was a negative blocker_revision.
ALTER TABLE blocked_hold ADD COLUMN wait_kind TEXT NOT NULL DEFAULT 'stuck-hold';

UPDATE blocked_hold SET wait_kind = 'moving-queue', blocker_revision = 0 WHERE blocker_revision = -1;

UPDATE blocked_hold SET wait_kind = 'ended-in-run', blocker_revision = 0 WHERE blocker_revision = -2;

-- The last of a finding's runs, counted from 1, that found its lock in a cycle of waits. Version 1.4.0
-- started a new row for a leak instead, which had leases.
ALTER TABLE finding ADD COLUMN last_cycle_run INTEGER NOT NULL DEFAULT 0;

UPDATE finding SET last_cycle_run = runs WHERE recipe IS NOT NULL AND leases IS NOT NULL;
