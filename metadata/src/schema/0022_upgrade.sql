-- A process of 0.23 compares `oldest_binary` with its release only if the schema is newer than 21.
{REFUSE_OLDER};
