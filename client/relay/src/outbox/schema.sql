-- Messages that `quorate outbox run` publishes and deletes.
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
    -- The database and the relay set the remaining columns.
    serial bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    error text,
    attempts integer NOT NULL DEFAULT 0,
    retry_at timestamptz,
    list bigint NOT NULL DEFAULT 0,
    -- PostgreSQL would silently store bytes as hexadecimal text.
    CONSTRAINT binary_data_belongs_in_body_bytes CHECK (body !~ E'^\\\\x([0-9a-f]{2})+$')
);

CREATE INDEX IF NOT EXISTS quorate_outbox_list ON quorate_outbox (list, serial);

-- Wakes the relay. NOTIFY serialises commits, so only one of several concurrent ones sends it.
CREATE OR REPLACE FUNCTION quorate_outbox_notify() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF pg_try_advisory_xact_lock(31935690917966949) THEN
        NOTIFY quorate_outbox;
    END IF;
    RETURN NULL;
END
$$;

DROP TRIGGER IF EXISTS quorate_outbox_notify ON quorate_outbox;
CREATE CONSTRAINT TRIGGER quorate_outbox_notify AFTER INSERT ON quorate_outbox
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION quorate_outbox_notify();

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
