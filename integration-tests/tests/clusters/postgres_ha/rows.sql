CREATE FUNCTION member() RETURNS text SECURITY DEFINER RETURN left(pg_read_file('/etc/hostname'), 3);
SET ROLE app;
CREATE TABLE rows (client text, number bigint, id bigserial, member text DEFAULT member());
