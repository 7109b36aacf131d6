-- The writes of atomic groups. A group is a row of `uploads` with an empty key, and the bytes of each write are a
-- part of it until the commit. `uid` is that part's, and then the version's. `detail` is JSON. The rows stay as long
-- as the upload's, so that a repeated commit gets the same answer.
CREATE TABLE group_writes (
    write_number {IDENTITY},
    group_id {BYTES} NOT NULL,
    key {BYTES} NOT NULL,
    uid {BYTES} NOT NULL,
    detail TEXT NOT NULL,
    UNIQUE (group_id, key)
);
CREATE INDEX group_writes_by_uid ON group_writes (uid);
