"""The parts of against_minio.py. A new row of S3 needs a line in `rows`, and a new kind of request a function in `loads`."""
