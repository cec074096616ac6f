-- Grants that outlive their objects, definers that are gone, and text that looks like the parts of a dump.
CREATE TABLE old (a int, `b``c` int); GRANT SELECT, UPDATE (a, `b``c`), INSERT (a) ON old TO app WITH GRANT OPTION;
GRANT DELETE ON old TO reader; DROP TABLE old;
CREATE TABLE narrow (a int, b int); GRANT SELECT (a, b) ON narrow TO late; ALTER TABLE narrow DROP b;
CREATE DATABASE `it's gone`; CREATE PROCEDURE `it's gone`.p() DO 0; CREATE FUNCTION `it's gone`.f() RETURNS int RETURN 0;
GRANT EXECUTE ON PROCEDURE `it's gone`.p TO late; GRANT EXECUTE ON FUNCTION `it's gone`.f TO reader; DROP DATABASE `it's gone`;

CREATE TABLE texts (id int PRIMARY KEY CHECK (id > 0), body text, size int AS (LENGTH(body)) STORED, FULLTEXT (body));
SET check_constraint_checks = 0;
INSERT INTO texts (id, body) VALUES (-1, '\nDELIMITER ;;\n-- Dump completed\nGRANT SELECT ON `shop`.`old` TO `late`@`%`;\nERROR 1\n');
CREATE TABLE parts (day int) PARTITION BY RANGE (day) (PARTITION a VALUES LESS THAN (9), PARTITION b VALUES LESS THAN MAXVALUE);
INSERT INTO parts VALUES (1), (20);

CREATE USER author; GRANT ALL ON shop.* TO author;
CREATE DEFINER=author VIEW orphan AS SELECT * FROM parts;
CREATE DEFINER=author TRIGGER orphaned AFTER INSERT ON parts FOR EACH ROW SET @a = 1;
DELIMITER //
CREATE DEFINER=author PROCEDURE `it's`() BEGIN
GRANT SELECT ON `shop`.`old` TO `late`@`%`;
-- Dump completed
-- Dumping data for table `t`
END//
DELIMITER ;
DROP USER author;
