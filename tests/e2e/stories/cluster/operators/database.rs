//! PostgreSQL as people run it: shared schemas, proxies, dumps and TLS.
