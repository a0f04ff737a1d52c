-- One statement, because some migration tools take no more.
DO $outbox$ BEGIN

-- Messages that "quorate outbox run" publishes and deletes.
CREATE TABLE IF NOT EXISTS quorate_outbox (
    queue text NOT NULL,
    key text,
    body text,
    body_bytes bytea,
    content_type text,
    id text,
    subject text,
    headers jsonb,
    priority integer,
    delay interval,
    run text,
    event text,
    namespace text,
    -- The database and the relay set the remaining columns.
    serial bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    error text,
    attempts integer NOT NULL DEFAULT 0,
    retry_at timestamptz,
    list bigint NOT NULL DEFAULT 0,
    -- PostgreSQL would silently store bytes as hexadecimal text.
    CONSTRAINT binary_data_belongs_in_body_bytes
        CHECK (left(body, 2) <> chr(92) || 'x' OR substr(body, 3) !~ '^[0-9a-f]+$'),
    -- Half a signal has no place in any order. A run is started by its id.
    CONSTRAINT a_signal_has_both_run_and_event
        CHECK ((coalesce(run, '') = '') = (coalesce(event, '') = '')),
    -- A few huge numbers could exceed what a read can return.
    CONSTRAINT headers_have_at_most_1_mib CHECK (octet_length(headers::text) <= 1048576),
    -- In other encodings, one such row would make every read fail.
    CONSTRAINT text_converts_to_utf8 CHECK (
        getdatabaseencoding() = 'UTF8' OR convert_to(
            concat_ws(' ', queue, key, body, content_type, id, subject, headers, run, event, namespace),
            'UTF8'
        ) IS NOT NULL
    )
);

CREATE INDEX IF NOT EXISTS quorate_outbox_list ON quorate_outbox (list, serial);

-- Wakes the relay. NOTIFY serialises commits, so only one of several concurrent ones sends it.
CREATE OR REPLACE FUNCTION quorate_outbox_notify() RETURNS trigger LANGUAGE plpgsql AS $notify$
BEGIN
    IF pg_try_advisory_xact_lock(31935690917966949) THEN
        NOTIFY quorate_outbox;
    END IF;
    RETURN NULL;
END
$notify$;

DROP TRIGGER IF EXISTS quorate_outbox_notify ON quorate_outbox;
CREATE CONSTRAINT TRIGGER quorate_outbox_notify AFTER INSERT ON quorate_outbox
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION quorate_outbox_notify();

-- A row with another queue or key no longer waits with its old ones.
CREATE OR REPLACE FUNCTION quorate_outbox_release() RETURNS trigger LANGUAGE plpgsql AS $release$
BEGIN
    NEW.retry_at = NULL;
    -- A signal keeps its place among those of its run.
    IF (NEW.queue = OLD.queue AND NEW.run = OLD.run AND NEW.run <> '') IS NOT TRUE THEN
        NEW.list = 0; NEW.attempts = 0; NEW.error = NULL;
    END IF;
    RETURN NEW;
END
$release$;

DROP TRIGGER IF EXISTS quorate_outbox_release ON quorate_outbox;
CREATE TRIGGER quorate_outbox_release BEFORE UPDATE OF queue, key, run ON quorate_outbox FOR EACH ROW
    WHEN ((OLD.queue, OLD.key, OLD.run) IS DISTINCT FROM (NEW.queue, NEW.key, NEW.run))
    EXECUTE FUNCTION quorate_outbox_release();

-- Rows that another transaction had locked when the relay tried to publish, delete or hold them.
CREATE TABLE IF NOT EXISTS quorate_outbox_locked (
    serial bigint,
    created_at timestamptz,
    -- Names the rows that wait with it. NULL if it is published.
    sequence bigint,
    PRIMARY KEY (serial, created_at)
);

CREATE INDEX IF NOT EXISTS quorate_outbox_locked_sequence ON quorate_outbox_locked (sequence);

-- The lease of the active relay.
CREATE TABLE IF NOT EXISTS quorate_outbox_relay (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    id uuid NOT NULL DEFAULT gen_random_uuid(),
    owner text,
    namespace text,
    expires_at timestamptz
);

-- The messages that handlers have processed.
CREATE TABLE IF NOT EXISTS quorate_inbox (
    id text PRIMARY KEY,
    created_at timestamptz NOT NULL DEFAULT now()
);

END $outbox$;
