-- A schema that plain `psql` cannot load completely, and text that looks like the parts of a dump.
CREATE EXTENSION unaccent; CREATE EXTENSION earthdistance CASCADE; CREATE EXTENSION hstore; CREATE EXTENSION citext;
CREATE EXTENSION intarray; CREATE EXTENSION pg_trgm;
CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT unaccent($1)';
CREATE FUNCTION is_plain(text) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN plain($1) = $1; END';
CREATE DOMAIN word AS text CHECK (is_plain(VALUE));
CREATE TABLE places (id serial PRIMARY KEY, name text, slug word CHECK (is_plain(slug)), aliases word[], x float8, y float8,
    tags hstore, mail citext UNIQUE, found text GENERATED ALWAYS AS (plain(name)) STORED);
INSERT INTO places (name, slug, aliases, x, y, tags, mail) VALUES ('Zürich', 'zurich', '{zh}', 47, 8, 'a=>b', 'A@b');
CREATE INDEX ON places USING gist (ll_to_earth(x, y)); CREATE INDEX ON places USING gin (plain(name) gin_trgm_ops);
COMMENT ON CONSTRAINT places_slug_check ON places IS 'it''s
-- Data for Name: t; Type: TABLE DATA; Schema: public; Owner: late
COPY t FROM stdin;';
CREATE FUNCTION places() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM places';
CREATE MATERIALIZED VIEW counted AS SELECT places();
CREATE VIEW "it's \ odd" AS SELECT plain(name), '
-- PostgreSQL database cluster dump complete
' AS text FROM places;

-- Its check reads a table that is loaded later. Another check has a row against it.
CREATE TABLE early (a bigint CHECK (a <= places())); INSERT INTO early VALUES (1), (-1);
ALTER TABLE early ADD CHECK (a > 0) NOT VALID;
CREATE TABLE heir (b int CHECK (b > 0)) INHERITS (early);
CREATE TABLE events (day int CHECK (day > 0), PRIMARY KEY (day)) PARTITION BY RANGE (day);
CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (9); CREATE TABLE events_2 PARTITION OF events DEFAULT;
INSERT INTO events VALUES (1), (20);

CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $body$
BEGIN /* it's $$;
COPY t FROM stdin;
-- Name: t; Type: TABLE; Schema: public; Owner: late
*/ INSERT INTO t VALUES (random()); RETURN NEW; END $body$;
CREATE TRIGGER noted AFTER INSERT ON events FOR EACH ROW EXECUTE FUNCTION note();
CREATE TRIGGER tagged AFTER UPDATE ON places FOR EACH ROW WHEN (OLD.tags IS DISTINCT FROM NEW.tags) EXECUTE FUNCTION note();
CREATE PROCEDURE nothing() LANGUAGE sql AS '';
ALTER TABLE places ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON places TO reader USING (is_plain(name));
INSERT INTO t VALUES ('\.'), ('COPY public.t (a) FROM stdin;'), ('swarmlet-end'), ('-- PostgreSQL database cluster dump complete'),
    (E'it''s\n-- Name: t; Type: TABLE; Schema: public; Owner: late\n:end_rows;\n-- swarmlet: POSTGRES_PASSWORD 1\n"'),
    ('-- Data for Name: t; Type: TABLE DATA; Schema: public; Owner: late');
SELECT lo_from_bytea(4711, decode(repeat('00ff27', 20000), 'hex')) \gset
GRANT SELECT ON LARGE OBJECT 4711 TO reader;

-- Each tenant's function reads its own table. Only the role's setting names the schema of the last one.
CREATE SCHEMA a; CREATE SCHEMA b; CREATE SCHEMA reports AUTHORIZATION late; GRANT USAGE ON SCHEMA b TO late;
CREATE TABLE a.n AS SELECT 1 AS n; CREATE TABLE b.n AS SELECT 2 AS n; GRANT SELECT ON b.n TO late;
SET search_path = b;
CREATE FUNCTION n() RETURNS int LANGUAGE sql AS 'SELECT n FROM n';
CREATE MATERIALIZED VIEW m AS SELECT n();
ALTER ROLE late IN DATABASE shop SET search_path = b;
SET ROLE late;
CREATE MATERIALIZED VIEW reports.m AS SELECT n();
