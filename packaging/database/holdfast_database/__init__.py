"""The programs of a database machine: `command` (holdfast-database), `monitor`, `membership` and `promotion`.

They run with Patroni's Python. A package upgrade replaces them and leaves /etc/holdfast/database as it is, so they must accept
the settings of earlier releases.
"""
