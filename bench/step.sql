-- pgbench script: :batch workflow steps in one commit.
-- Each client cycles through its own :groups groups of keys, so it knows the version to require.
\set first (:client_id * :groups + :turn % :groups) * :batch
\set last :first + :batch - 1
\set version :turn / :groups
\set turn :turn + 1
WITH publish AS (
    INSERT INTO job (body) SELECT :body::text FROM generate_series(1, :batch::int)
), claim AS (
    SELECT ctid FROM job ORDER BY id LIMIT :batch FOR UPDATE SKIP LOCKED
), ack AS (
    DELETE FROM job WHERE ctid = ANY (ARRAY(TABLE claim)) RETURNING body
), put AS (
    UPDATE kv SET version = version + 1, value = :turn WHERE key BETWEEN :first AND :last AND version = :version
)
INSERT INTO follow_up (body) TABLE ack RETURNING body;
