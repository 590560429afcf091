-- Replaces some definitions of 001_schema.sql, whose rules for functions apply here, too. README.md in this folder lists them.
--
-- This migration neither rewrites nor scans the table events. It grants nothing, and a function that is replaced keeps its privileges and
-- its signature. So relays that know only version 1 go on working.

create or replace view {{.schema}}.schema_version as select 2 as version, 1 as oldest_relay;
